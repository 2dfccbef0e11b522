//! One node. It is stored packed, usually in a single allocation, and never changed in place, so snapshots can share it.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::sync::Arc;

use state_machine::varint::put_unsigned;

use super::acl::{SharedAcl, acl_bytes};
use super::path;
use crate::protocol::{Acl, SessionId, Stat, Zxid};

/// Larger data gets an allocation of its own, so that a change of the metadata does not copy it.
const INLINE_BYTES_MAX: usize = 256;

/// What a node counts against the quota besides its path, data and ACL.
const OVERHEAD_BYTES: usize = 128;

/// When a node goes away by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lifetime {
    /// Never.
    #[default]
    Persistent,
    /// With this session.
    Ephemeral(SessionId),
    /// Once it has had a child and has none.
    Container,
    /// Once it has no child and its data has not been set for this many milliseconds.
    Ttl(i64),
}

impl Lifetime {
    pub(crate) fn to_parts(self) -> (u8, i64) {
        match self {
            Lifetime::Persistent => (0, 0),
            Lifetime::Ephemeral(session) => (1, session),
            Lifetime::Container => (2, 0),
            Lifetime::Ttl(ttl_ms) => (3, ttl_ms),
        }
    }

    pub(crate) fn from_parts(tag: u8, value: i64) -> Option<Lifetime> {
        let all =
            [Lifetime::Persistent, Lifetime::Ephemeral(value), Lifetime::Container, Lifetime::Ttl(value)];
        all.get(usize::from(tag)).copied()
    }
}

/// The numbers of a node. Most are those of [`Stat`].
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Metadata {
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    pub(crate) ctime: i64,
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    pub(crate) aversion: i32,
    /// The suffix of the next sequential child.
    pub(crate) children_created: i32,
    pub(crate) num_children: i32,
    pub(crate) lifetime: Lifetime,
}

/// A node, unpacked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Node<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) data: Data<'a>,
    pub(crate) acl: &'a SharedAcl,
    pub(crate) metadata: Metadata,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Data<'a> {
    /// `None` is null, which is not the same as empty.
    Borrowed(Option<&'a [u8]>),
    Shared(&'a Arc<Vec<u8>>),
}

/// The key's length, the key, the metadata as varints, whether inline data follows, and that data. It compares as its key.
#[derive(Clone, Debug)]
pub(crate) struct Packed(Arc<[u8]>);

/// The parts of a node that may be large.
#[derive(Clone, Debug)]
pub(crate) struct Attachments {
    acl: SharedAcl,
    large_data: Option<Arc<Vec<u8>>>,
}

/// A node as the tree stores it.
pub(crate) type Entry = (Packed, Attachments);

impl<'a> Node<'a> {
    pub(crate) fn unpack(packed: &'a Packed, attachments: &'a Attachments) -> Node<'a> {
        let (key, mut rest) = packed.split();
        let mut next = || take_varint(&mut rest);
        let metadata = Metadata {
            czxid: next(),
            mzxid: next(),
            pzxid: next(),
            ctime: next(),
            mtime: next(),
            version: next() as i32,
            aversion: next() as i32,
            children_created: next() as i32,
            num_children: next() as i32,
            lifetime: Lifetime::from_parts(next() as u8, next()).expect("`pack` wrote it"),
        };
        let is_inline = next() == 1;
        let data =
            attachments.large_data.as_ref().map_or(Data::Borrowed(is_inline.then_some(rest)), Data::Shared);
        Node { key, data, acl: &attachments.acl, metadata }
    }

    pub(crate) fn pack(&self) -> Entry {
        let (inline, large_data) = match self.data {
            Data::Borrowed(Some(data)) if data.len() > INLINE_BYTES_MAX => {
                (None, Some(Arc::new(data.to_vec())))
            }
            Data::Borrowed(data) => (data, None),
            Data::Shared(data) => (None, Some(data.clone())),
        };
        let (metadata, (tag, value)) = (&self.metadata, self.metadata.lifetime.to_parts());
        let longs = [metadata.czxid, metadata.mzxid, metadata.pzxid, metadata.ctime, metadata.mtime];
        let ints = [metadata.version, metadata.aversion, metadata.children_created, metadata.num_children];
        let last = [tag.into(), value, inline.is_some().into()];

        let mut out = Vec::with_capacity(OVERHEAD_BYTES + self.key.len() + inline.map_or(0, <[u8]>::len));
        out.extend_from_slice(&(self.key.len() as u32).to_le_bytes());
        out.extend_from_slice(self.key);
        for number in longs.into_iter().chain(ints.map(i64::from)).chain(last) {
            put_unsigned(&mut out, number.cast_unsigned());
        }
        out.extend_from_slice(inline.unwrap_or_default());
        (Packed(out.into()), Attachments { acl: self.acl.clone(), large_data })
    }

    pub(crate) fn data(&self) -> Option<&'a [u8]> {
        match self.data {
            Data::Borrowed(data) => data,
            Data::Shared(data) => Some(data),
        }
    }

    pub(crate) fn path(&self) -> String {
        path::path_of(self.key)
    }

    pub(crate) fn name(&self) -> &'a [u8] {
        path::name_of(self.key)
    }

    pub(crate) fn stat(&self) -> Stat {
        let metadata = &self.metadata;
        Stat {
            czxid: metadata.czxid,
            mzxid: metadata.mzxid,
            ctime: metadata.ctime,
            mtime: metadata.mtime,
            version: metadata.version,
            cversion: metadata.children_created.wrapping_mul(2).wrapping_sub(metadata.num_children),
            aversion: metadata.aversion,
            ephemeral_owner: if let Lifetime::Ephemeral(session) = metadata.lifetime { session } else { 0 },
            data_length: self.data().map_or(0, |data| data.len() as i32),
            num_children: metadata.num_children,
            pzxid: metadata.pzxid,
        }
    }

    /// What it counts against the quota. A shared ACL counts for every node.
    pub(crate) fn size_bytes(&self) -> u64 {
        node_bytes(self.key.len() + self.data().map_or(0, <[u8]>::len), self.acl)
    }
}

/// What a node counts against the quota, if its path and data have `content_bytes` together.
pub fn node_bytes(content_bytes: usize, acl: &[Acl]) -> u64 {
    (OVERHEAD_BYTES + content_bytes + acl_bytes(acl)) as u64
}

impl Packed {
    /// The key, and what follows it.
    fn split(&self) -> (&[u8], &[u8]) {
        let (length, rest) = self.0.split_first_chunk().expect("`pack` wrote it");
        rest.split_at(u32::from_le_bytes(*length) as usize)
    }

    pub(crate) fn key(&self) -> &[u8] {
        self.split().0
    }
}

impl Borrow<[u8]> for Packed {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl Ord for Packed {
    fn cmp(&self, other: &Packed) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for Packed {
    fn partial_cmp(&self, other: &Packed) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Packed {
    fn eq(&self, other: &Packed) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Packed {}

/// Reads what [`put_unsigned`] wrote.
fn take_varint(input: &mut &[u8]) -> i64 {
    let (mut value, mut shift) = (0, 0);
    while let Some(byte) = input.split_off_first() {
        value |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if *byte < 0x80 {
            break;
        }
    }
    value.cast_signed()
}
