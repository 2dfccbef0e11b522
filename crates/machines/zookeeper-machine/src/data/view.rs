//! Reading a node under a client's rights.

use super::acl::visible_acl;
use super::credentials::Credentials;
use super::node::{Lifetime, Node};
use super::path::{ROOT, ancestors, is_valid_path};
use super::tree::Nodes;
use crate::protocol::{Acl, ErrorCode, SessionId, Stat, permission};

/// Enough for a name or an address.
const DATA_START_BYTES: usize = 64;

/// A node with some of its children, for browsing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeView {
    /// `None` is null.
    pub data: Option<Vec<u8>>,
    /// Its metadata.
    pub stat: Stat,
    /// When it goes away by itself.
    pub lifetime: Lifetime,
    /// As `getACL` would show it.
    pub acl: Vec<Acl>,
    /// Ascending by name.
    pub children: Vec<Child>,
    /// Whether further children follow.
    pub has_more: bool,
}

/// A child in a [`NodeView`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Child {
    /// Its name.
    pub name: String,
    /// How many children it has itself; 0 if the client's roles do not cover it.
    pub num_children: i32,
}

/// An ephemeral node, for a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ephemeral {
    /// Its path.
    pub path: String,
    /// The session that owns it.
    pub session: SessionId,
    /// When it was created, in milliseconds since 1970.
    pub ctime: i64,
    /// The start of its data; empty if the client may not read it.
    pub data_start: Vec<u8>,
}

impl Node<'_> {
    /// Whether its ACL lets everybody read it.
    pub(crate) fn is_public(&self) -> bool {
        self.acl.is_empty()
            || self
                .acl
                .iter()
                .any(|entry| entry.scheme == "world" && entry.permissions & permission::READ != 0)
    }
}

impl Nodes {
    /// The node at `path`, if the client's roles let it read there and the ACL gives it one of `permissions`.
    pub(crate) fn read(
        &self,
        credentials: &Credentials,
        path: &str,
        permissions: i32,
    ) -> Result<Node<'_>, ErrorCode> {
        credentials.rights.check_read(path)?;
        let node = self.get(path).ok_or(ErrorCode::NoNode)?;
        credentials.check_acl(node.acl, permissions)?;
        Ok(node)
    }

    /// Whether the ACL of its nearest existing ancestor lets everybody list the name of `path`.
    pub(crate) fn is_public(&self, path: &str) -> bool {
        // A watched path can be invalid, and each step up copies it.
        const MISSING_ANCESTORS_MAX: usize = 8;
        let parent = is_valid_path(path)
            .then(|| ancestors(path).take(MISSING_ANCESTORS_MAX).find_map(|above| self.get(above)));
        path == ROOT || parent.flatten().is_some_and(|parent| parent.is_public())
    }

    /// `None` unless the client may list it among its parent's children, and its roles cover it.
    pub(crate) fn ephemeral(
        &self,
        credentials: &Credentials,
        session: SessionId,
        path: String,
    ) -> Option<Ephemeral> {
        self.read(credentials, ancestors(&path).next()?, permission::READ).ok()?;
        credentials.rights.check_read(&path).ok()?;
        let node = self.get(&path)?;
        let data = node.data().filter(|_| credentials.check_acl(node.acl, permission::READ).is_ok());
        let data_start = data.unwrap_or_default().iter().copied().take(DATA_START_BYTES).collect();
        Some(Ephemeral { session, ctime: node.metadata.ctime, data_start, path })
    }

    pub(crate) fn view(
        &self,
        credentials: &Credentials,
        path: &str,
        after: &str,
        limit: usize,
    ) -> Result<NodeView, ErrorCode> {
        let node = self.read(credentials, path, permission::READ)?;
        let describe = |child: Node<'_>| Child {
            name: String::from_utf8_lossy(child.name()).into(),
            num_children: credentials
                .rights
                .check_exists(&child.path())
                .map_or(0, |()| child.metadata.num_children),
        };
        let mut children = self.children(&node, after);
        Ok(NodeView {
            data: node.data().map(<[u8]>::to_vec),
            stat: node.stat(),
            lifetime: node.metadata.lifetime,
            acl: visible_acl(node.acl, credentials).into(),
            children: children.by_ref().take(limit).map(describe).collect(),
            has_more: children.next().is_some(),
        })
    }
}
