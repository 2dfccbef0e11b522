//! What members tell each other about their starts.

use types::{NodeId, Slot};

/// How many starts a history keeps. A disk that has started this often since a peer last saw it cannot be judged by that peer.
pub(crate) const STARTS_KEPT: usize = 32;

/// One start of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Start {
    /// Higher than that of every start that the disk knew of. The first is 1.
    pub number: u64,
    /// The id of the process, which is random.
    pub process: u64,
}

/// The latest starts that a disk knows of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    /// Ascending.
    pub(crate) starts: Vec<Start>,
}

/// What a process says about itself to its peers, and in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Announcement {
    /// Its id. It is that of the latest start, unless the disk could not be written.
    pub process: u64,
    /// The id of its disk, which all copies of that disk share.
    pub disk: u64,
    /// Its disk's starts.
    pub history: History,
    /// Where it says that it can be reached.
    pub peer_urls: Vec<String>,
    /// Whether the process before it found the disk old.
    pub was_old: bool,
}

/// How far one replica's log reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// The cluster id of its group.
    pub group: u64,
    /// Its id in that group.
    pub replica: NodeId,
    /// The last slot.
    pub slot: Slot,
}

/// What a peer knows of a member's earlier processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claim {
    /// Their starts.
    pub history: History,
    /// The committed entries that they held durably, ascending by group.
    pub acknowledged: Vec<Position>,
}

impl History {
    /// The start with the highest number.
    pub fn latest(&self) -> Option<Start> {
        self.starts.last().copied()
    }

    /// Adds the start of `process`.
    pub fn count(&mut self, process: u64) {
        let number = self.latest().map_or(1, |latest| latest.number.saturating_add(1));
        self.adopt(&[Start { number, process }]);
    }

    /// Adds starts that another copy of the disk has counted. Only a disk that is then repaired may do so.
    pub fn adopt(&mut self, starts: &[Start]) {
        self.starts.extend(starts);
        self.starts.sort_unstable();
        self.starts.dedup();
        self.starts.drain(..self.starts.len().saturating_sub(STARTS_KEPT));
    }

    /// Whether the disk certainly never knew of `start`.
    pub fn lacks(&self, start: Start) -> bool {
        let may_be_forgotten = self.starts.len() >= STARTS_KEPT && start.number <= self.starts[0].number;
        !may_be_forgotten && !self.starts.contains(&start)
    }
}

impl Announcement {
    /// Whether this process runs on a copy of the disk of `other` that is from before `other` started.
    pub fn is_older_than(&self, other: &Announcement) -> bool {
        self.disk == other.disk && other.history.latest().is_some_and(|start| self.history.lacks(start))
    }
}

impl Claim {
    /// Whether it says that a replica held more than `position`.
    pub(crate) fn exceeds(&self, position: Position) -> bool {
        let found = self.acknowledged.binary_search_by_key(&position.group, |it| it.group);
        found.is_ok_and(|index| {
            let claimed = self.acknowledged[index];
            claimed.replica == position.replica && claimed.slot > position.slot
        })
    }
}

types::wire_fields! {
    Start { number, process }
    History { starts }
    Announcement { process, disk, history, peer_urls, was_old }
    Position { group, replica, slot }
    Claim { history, acknowledged }
}
