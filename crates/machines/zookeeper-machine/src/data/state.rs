//! Everything that replicas agree on.

use bytes::Bytes;
use imbl::OrdMap;
use state_machine::{Feature, Version};

use super::transaction::Transaction;
use super::tree::Tree;
use crate::protocol::{Password, SessionId, Zxid};
use crate::renewal::ConnectionId;

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) tree: Tree,
    pub(crate) sessions: Sessions,
    /// That of the last write.
    pub(crate) zxid: Zxid,
    /// That with which the last restore, import, repair or forced promotion went on; 0 if there was none. A client that has seen only
    /// lower ones may remember writes that are lost.
    pub(crate) fork_zxid: Zxid,
    /// The last id that was given to a session.
    pub(crate) last_session: SessionId,
    pub(crate) upload: Upload,
    /// Whether the group has `Feature::CurrentZooKeeper`. Without it, it behaves as ZooKeeper 3.8.0 and counts no quotas.
    pub(crate) is_current: bool,
    /// Whether the group has `Feature::ZooKeeperForks`.
    pub(crate) records_forks: bool,
}

pub(crate) type Sessions = OrdMap<SessionId, Session>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Session {
    pub(crate) password: Password,
    pub(crate) timeout_ms: u32,
    /// The connection that last opened or continued it. No other may use it.
    pub(crate) owner: ConnectionId,
}

/// The image that is being imported, or that was last. The parts of an abandoned one stay until the next begins.
#[derive(Clone, Debug, Default)]
pub(crate) struct Upload {
    pub(crate) id: u64,
    pub(crate) parts: Vec<Bytes>,
    pub(crate) is_loaded: bool,
}

impl Default for State {
    fn default() -> State {
        let mut tree = Tree::default();
        tree.add_built_in();
        State {
            tree,
            sessions: Sessions::new(),
            zxid: 0,
            fork_zxid: 0,
            last_session: 0,
            upload: Upload::default(),
            is_current: false,
            records_forks: false,
        }
    }
}

impl State {
    /// Takes the group's version. Call it before each entry and before a snapshot, so that all replicas count the same tree.
    pub(crate) fn set_version(&mut self, version: Version) {
        if !self.is_current && version.has(Feature::CurrentZooKeeper) {
            self.is_current = true;
            self.tree.recount_quotas();
        }
        self.records_forks |= version.has(Feature::ZooKeeperForks);
    }

    /// Goes on at `zxid`, after a history of which the nodes may lack a part.
    pub(crate) fn fork(&mut self, zxid: Zxid) {
        self.zxid = zxid;
        if self.records_forks {
            self.fork_zxid = zxid;
        }
    }

    /// A copy that is good only for clients' reads. Takes constant time.
    pub(crate) fn for_reading(&self) -> State {
        let (tree, sessions) = (self.tree.for_reading(), self.sessions.clone());
        State { tree, sessions, upload: Upload::default(), ..*self }
    }

    /// Uses up a zxid.
    pub(crate) fn begin(&mut self, reports_changes: bool) -> Transaction<'_> {
        self.zxid += 1;
        Transaction::new(&mut self.tree, self.zxid, reports_changes, self.is_current)
    }

    /// Ids start at the time, so that a keyspace that is created again does not repeat those that clients remember.
    pub(crate) fn new_session_id(&mut self, now_ms: i64) -> SessionId {
        const TIME_BITS: u32 = 44;
        const COUNTER_BITS: u32 = 16;
        let from_time = (now_ms & ((1 << TIME_BITS) - 1)) << COUNTER_BITS;
        self.last_session = self.last_session.max(from_time) + 1;
        while self.sessions.contains_key(&self.last_session) {
            self.last_session += 1;
        }
        self.last_session
    }
}
