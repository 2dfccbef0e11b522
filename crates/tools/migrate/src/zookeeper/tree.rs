//! ZooKeeper's state while the log is replayed over a snapshot.
//!
//! The snapshot shows each node at some moment after its zxid, so a transaction may meet its own effect, or later ones. Every
//! transaction is applied all the same: it sets absolute values, and those after it set the node right again. A transaction whose
//! node or parent is missing is skipped, because a later one deleted that.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use zookeeper_machine::Acl;
use zookeeper_machine::protocol::permission;

use super::format::Damage;
use super::transaction::{Change, Create, Transaction};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tree {
    /// By path, so parents come first.
    pub nodes: BTreeMap<String, Node>,
    /// Their timeouts in milliseconds.
    pub sessions: BTreeMap<i64, i32>,
    /// Whether a transaction has found its node or its parent missing.
    pub has_skipped: bool,
    /// The paths that have each `ephemeralOwner` other than 0.
    owned: BTreeMap<i64, BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Node {
    pub data: Option<Bytes>,
    /// `None` if it is newer than the snapshot's table of ACLs. The log has it then.
    pub acl: Option<Vec<Acl>>,
    pub czxid: i64,
    pub mzxid: i64,
    pub pzxid: i64,
    pub ctime: i64,
    pub mtime: i64,
    pub version: i32,
    pub aversion: i32,
    pub children_created: i32,
    /// The stored `ephemeralOwner`, which also marks containers and TTL nodes.
    pub owner: i64,
}

impl Tree {
    pub fn of_new_server() -> Tree {
        let node = Node {
            data: Some(Bytes::new()),
            acl: Some(vec![Acl::anyone(permission::ALL)]),
            ..Node::default()
        };
        let nodes = ["/", "/zookeeper", "/zookeeper/config", "/zookeeper/quota"]
            .map(|path| (path.to_owned(), node.clone()));
        Tree { nodes: nodes.into(), ..Tree::default() }
    }

    /// Adds a node of the snapshot.
    pub fn load(&mut self, path: String, node: Node) -> Result<(), Damage> {
        if path != "/" && self.parent_mut(&path).is_none() {
            return Err(Damage::NoParent(path));
        }
        self.insert(path, node);
        Ok(())
    }

    pub fn replay(&mut self, Transaction { zxid, time, changes }: Transaction) {
        for change in changes {
            self.has_skipped |= match &change {
                Change::Create(create) => self.parent_mut(&create.path).is_none(),
                Change::Delete { path } | Change::SetData { path, .. } | Change::SetAcl { path, .. } => {
                    !self.nodes.contains_key(path)
                }
                Change::OpenSession { .. } | Change::CloseSession { .. } => false,
            };
            match change {
                Change::OpenSession { id, timeout_ms } => drop(self.sessions.insert(id, timeout_ms)),
                Change::CloseSession { id, ephemerals } => self.close_session(id, &ephemerals, zxid),
                Change::Create(create) => self.create(create, zxid, time),
                Change::Delete { path } => self.delete(&path, zxid),
                Change::SetData { path, data, version } => {
                    if let Some(node) = self.nodes.get_mut(&path) {
                        (node.data, node.version, node.mzxid, node.mtime) = (data, version, zxid, time);
                    }
                }
                Change::SetAcl { path, acl, aversion } => {
                    if let Some(node) = self.nodes.get_mut(&path) {
                        (node.acl, node.aversion) = (Some(acl), aversion);
                    }
                }
            }
        }
    }

    fn create(&mut self, create: Create, zxid: i64, time: i64) {
        let Some(parent) = self.parent_mut(&create.path) else { return };
        (parent.children_created, parent.pzxid) = (create.parent_children_created, zxid);
        let node = Node {
            data: create.data,
            acl: Some(create.acl),
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: time,
            mtime: time,
            owner: create.owner,
            ..Node::default()
        };
        self.remove(&create.path);
        self.insert(create.path, node);
    }

    fn delete(&mut self, path: &str, zxid: i64) {
        if let Some(parent) = self.parent_mut(path) {
            parent.pzxid = zxid;
            self.remove(path);
        }
    }

    fn close_session(&mut self, id: i64, ephemerals: &[String], zxid: i64) {
        self.sessions.remove(&id);
        let owned = self.owned.remove(&id).unwrap_or_default();
        ephemerals.iter().chain(&owned).for_each(|path| self.delete(path, zxid));
    }

    fn insert(&mut self, path: String, node: Node) {
        if node.owner != 0 {
            self.owned.entry(node.owner).or_default().insert(path.clone());
        }
        self.nodes.insert(path, node);
    }

    /// Descendants go too: they are from the future, and the log creates them again.
    fn remove(&mut self, path: &str) {
        // '0' follows '/'.
        let descendants = self.nodes.range(format!("{path}/")..format!("{path}0"));
        let paths: Vec<String> = descendants.map(|(path, _)| path.clone()).collect();
        for path in paths.iter().map(String::as_str).chain([path]) {
            if let Some(owned) = self.nodes.remove(path).and_then(|node| self.owned.get_mut(&node.owner)) {
                owned.remove(path);
            }
        }
    }

    fn parent_mut(&mut self, path: &str) -> Option<&mut Node> {
        match path.rsplit_once('/')? {
            (_, "") => None,
            ("", _) => self.nodes.get_mut("/"),
            (parent, _) => self.nodes.get_mut(parent),
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Rng;

    use super::*;

    const PATHS: [&str; 7] = ["/a", "/a/x", "/a/x/1", "/a/y", "/a-b", "/b", "/b/x"];
    const TRANSACTIONS: i64 = 60;

    #[test]
    fn replay_over_any_fuzzy_snapshot_gives_the_final_state() {
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let mut exact = Tree::default();
            exact.insert("/".to_owned(), Node::default());
            let (mut states, mut log) = (vec![exact.nodes.clone()], Vec::new());
            for zxid in 1..=TRANSACTIONS {
                let changes = draw(&mut rng, &exact, zxid).into_iter().collect();
                log.push(Transaction { zxid, time: zxid, changes });
                exact.replay(log[log.len() - 1].clone());
                states.push(exact.nodes.clone());
            }

            let start = rng.below(TRANSACTIONS as u64) as usize;
            let mut fuzzy = Tree::default();
            walk(&mut rng, &mut &states[start..], "/", &mut fuzzy);
            log.drain(start..).for_each(|transaction| fuzzy.replay(transaction));
            assert_eq!(fuzzy.nodes, exact.nodes, "seed {seed}");
        }
    }

    /// Copies a subtree as ZooKeeper does, while `states` moves on.
    fn walk(rng: &mut Rng, states: &mut &[BTreeMap<String, Node>], path: &str, snapshot: &mut Tree) {
        *states = &states[(rng.below(12) as usize).min(states.len() - 1)..];
        let Some(node) = states[0].get(path) else { return };
        snapshot.load(path.to_owned(), node.clone()).unwrap();
        for child in children(&states[0], path) {
            walk(rng, states, child, snapshot);
        }
    }

    fn children(nodes: &BTreeMap<String, Node>, parent: &str) -> Vec<&'static str> {
        PATHS.into_iter().filter(|path| nodes.contains_key(*path) && parent_of(path) == parent).collect()
    }

    fn parent_of(path: &str) -> &str {
        &path[..path.rfind('/').unwrap().max(1)]
    }

    /// A change that ZooKeeper would accept, or `None` for a failed request.
    fn draw(rng: &mut Rng, tree: &Tree, zxid: i64) -> Option<Change> {
        let path = PATHS[rng.below(PATHS.len() as u64) as usize].to_owned();
        let (data, acl) = (Some(zxid.to_string().into()), vec![Acl::anyone(zxid as i32)]);
        let Some(node) = tree.nodes.get(&path) else {
            let parent = tree.nodes.get(parent_of(&path)).filter(|parent| parent.owner == 0)?;
            let (owner, parent_children_created) = (rng.below(6) as i64 / 4 * 7, parent.children_created + 1);
            return Some(Change::Create(Create { path, data, acl, owner, parent_children_created }));
        };
        match rng.below(6) {
            0 => Some(Change::SetData { path, data, version: node.version + 1 }),
            1 => Some(Change::SetAcl { path, acl, aversion: node.aversion + 1 }),
            2 => {
                let ephemerals = tree.owned.get(&7).into_iter().flatten().cloned().collect();
                Some(Change::CloseSession { id: 7, ephemerals })
            }
            _ => children(&tree.nodes, &path).is_empty().then_some(Change::Delete { path }),
        }
    }
}
