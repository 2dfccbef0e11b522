//! The contents of a keyspace as plain values, for backups and imports. Checkpoints store nodes in the same form.

use bytes::Bytes;

use super::node::{Data, Lifetime, Metadata, Node};
use super::path::{self, is_valid_path};
use super::tree::Tree;
use crate::protocol::{Acl, Decoder, Encode, Malformed, Password, SessionId, Zxid};

/// A whole keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Image {
    /// The last write that it holds. A keyspace that imports it continues above this.
    pub zxid: Zxid,
    /// Parents first, starting with `/`. ZooKeeper's own nodes below that are added if they are missing.
    pub nodes: Vec<ImageNode>,
    /// Each gets a full timeout for its client to come back. An ephemeral node whose session is not listed is left out.
    pub sessions: Vec<ImageSession>,
}

/// One node. The fields without a description are those of [`Stat`](crate::protocol::Stat).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "see above")]
pub struct ImageNode {
    pub path: String,
    /// `None` is null.
    pub data: Option<Bytes>,
    pub acl: Vec<Acl>,
    pub czxid: Zxid,
    pub mzxid: Zxid,
    pub pzxid: Zxid,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub aversion: i32,
    /// The suffix of its next sequential child: the `cversion` in ZooKeeper's files.
    pub children_created: i32,
    pub lifetime: Lifetime,
}

/// One session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ImageSession {
    /// Its id.
    pub id: SessionId,
    /// Its timeout.
    pub timeout_ms: u32,
    /// What its client must show to continue it.
    pub password: Password,
}

/// Why an image cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageError {
    /// The file starts with something else.
    #[error("it is not a backup of a ZooKeeper keyspace, or is from a newer version")]
    Unknown,
    /// The file is cut off, or a record cannot be read.
    #[error("it is damaged: {0}")]
    Malformed(#[from] Malformed),
    /// The file's bytes are not those that were written.
    #[error("it is damaged: its checksum does not match")]
    Checksum,
    /// Clients have seen a zxid that no keyspace can continue from.
    #[error("its zxid {0:#x} is out of range")]
    Zxid(Zxid),
    /// The nodes do not form a tree.
    #[error("the node {path:?} {fault}")]
    Node {
        /// Which node.
        path: String,
        /// What is wrong with it.
        fault: &'static str,
    },
}

impl ImageNode {
    pub(crate) fn of(node: &Node<'_>) -> ImageNode {
        let Metadata {
            czxid, mzxid, pzxid, ctime, mtime, version, aversion, children_created, lifetime, ..
        } = node.metadata;
        let (path, data, acl) = (node.path(), node.data().map(Bytes::copy_from_slice), node.acl.to_vec());
        ImageNode {
            path,
            data,
            acl,
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version,
            aversion,
            children_created,
            lifetime,
        }
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.string(&self.path);
        out.buffer(self.data.as_deref());
        Acl::encode_list(&self.acl, out);
        for long in [self.czxid, self.mzxid, self.pzxid, self.ctime, self.mtime] {
            out.long(long);
        }
        for int in [self.version, self.aversion, self.children_created] {
            out.int(int);
        }
        let (tag, value) = self.lifetime.to_parts();
        out.push(tag);
        out.long(value);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<ImageNode, Malformed> {
        Ok(ImageNode {
            path: input.string()?.into(),
            data: input.buffer()?.map(Bytes::copy_from_slice),
            acl: Acl::decode_list(input)?,
            czxid: input.long()?,
            mzxid: input.long()?,
            pzxid: input.long()?,
            ctime: input.long()?,
            mtime: input.long()?,
            version: input.int()?,
            aversion: input.int()?,
            children_created: input.int()?,
            lifetime: {
                let [tag] = input.array()?;
                let invalid = Malformed::Invalid { field: "a node's lifetime", value: tag.into() };
                Lifetime::from_parts(tag, input.long()?).ok_or(invalid)?
            },
        })
    }

    /// Adds it to a tree that has its parent.
    pub(crate) fn load_into(self, tree: &mut Tree) -> Result<(), ImageError> {
        let key = self.key_in(tree).map_err(|fault| ImageError::Node { path: self.path.clone(), fault })?;
        let ImageNode {
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version,
            aversion,
            children_created,
            lifetime,
            ..
        } = self;
        let metadata = Metadata {
            czxid,
            mzxid,
            pzxid,
            ctime,
            mtime,
            version,
            aversion,
            children_created,
            num_children: 0,
            lifetime,
        };
        let node = Node {
            key: &key,
            data: Data::Borrowed(self.data.as_deref()),
            acl: &tree.acls.share(self.acl),
            metadata,
        };
        tree.put(node.pack());
        tree.count_as_child(&self.path);
        Ok(())
    }

    fn key_in(&self, tree: &Tree) -> Result<Vec<u8>, &'static str> {
        let key = path::key(&self.path).filter(|_| is_valid_path(&self.path)).ok_or("has an invalid path")?;
        if tree.nodes().by_key(&key).is_some() {
            return Err("is listed twice");
        }
        if self.lifetime != Lifetime::Persistent && path::BUILT_IN.contains(&self.path.as_str()) {
            return Err("must be persistent");
        }
        match path::ancestors(&self.path).next().map(|parent| tree.nodes().get(parent)) {
            Some(None) => Err("has no parent"),
            Some(Some(parent)) if matches!(parent.metadata.lifetime, Lifetime::Ephemeral(_)) => {
                Err("has an ephemeral parent")
            }
            _ => Ok(key),
        }
    }
}

impl ImageSession {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.long(self.id);
        out.int(self.timeout_ms.cast_signed());
        out.extend_from_slice(&self.password);
    }

    pub(crate) fn decode(input: &mut Decoder<'_>) -> Result<ImageSession, Malformed> {
        Ok(ImageSession {
            id: input.long()?,
            timeout_ms: input.int()?.cast_unsigned(),
            password: input.array()?,
        })
    }
}
