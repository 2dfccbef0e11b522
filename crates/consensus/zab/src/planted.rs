//! Known bugs that a test can plant in a replica, to prove that a checker notices them. Only compiled in a development build.
//!
//! The string before each bug is its category in the *bug bank*, the catalogue of these bugs in `reliability/bug-bank.md`. "Early release"
//! means that a replica acts on a write before it is durable. The `bug_` methods are the longer wrong branches of the handlers'
//! `planted!` statements.
//!
//! An epoch's *initial history* is the log with which its leader starts it. A replica's currentEpoch is the latest epoch whose initial
//! history it has adopted. A *zxid* is an entry's epoch and log index. NEWLEADER is the leader's announcement of its initial history, and
//! ACKEPOCH a replica's acceptance of a new epoch.

use consensus::{Config, Out, WriteSeq};
use leader_log::Common;

use crate::Zab;

types::bank! {
    /// The ACK of NEWLEADER is sent before the history is durable (ZOOKEEPER-3911, 4646, 4685).
    "leader change" AcksNewLeaderEarly,
    /// A follower writes currentEpoch before it has that epoch's initial history (ZOOKEEPER-4643).
    "leader change" EpochBeforeHistory,
    /// A follower keeps entries that the new leader's history lacks (ZOOKEEPER-2845).
    "log matching" KeepsTail,
    /// A follower counts as synchronised although it lacks the last proposal, which was in flight while it joined
    /// (ZOOKEEPER-4785; 4394 and 4925).
    "leader change" AdoptsPartialHistory,
    /// Histories are compared by their last zxid alone, ignoring currentEpoch.
    "leader change" ComparesZxids,
    /// The accepted epoch is not durable, so after a restart the replica accepts it from another candidate.
    "leader change" ForgetsAccepted,
    /// A follower accepts the same epoch from a second candidate.
    "leader change" AcceptsTwice,
    /// An elected leader keeps its own history, even if a follower's is more recent (Jepsen on Redis-Raft: total loss on
    /// failover).
    "leader change" LeadsWithStaleHistory,
    /// A replica that hears no quorum is a candidate, and attracts votes although it can never lead (Howard and Abraham 2020;
    /// Cloudflare 2020).
    "liveness" CampaignsWithoutQuorum,
    /// ACKEPOCH is sent before the accepted epoch is durable.
    "early release" AcceptsEarly,
    /// A leader leads before its currentEpoch is durable.
    "early release" LeadsEarly,
}

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.planted == Some(bug.id())
}

impl Zab {
    /// Acknowledges the initial history that a follower is about to adopt, without waiting for the disk.
    pub(crate) fn bug_acknowledge_early(&self, out: &mut Out<Zab>) {
        if self.current_epoch < self.epoch.number
            && self.holds_history()
            && let Some(leader) = self.leader
        {
            let (epoch, by, matched) = (self.epoch, self.stamp, self.following.verified);
            self.send_control(leader, Common::Appended { epoch, by, matched }, WriteSeq::NONE, out);
        }
    }

    /// Whether a follower has the initial history, except perhaps for its last proposal.
    pub(crate) fn bug_lacks_at_most_one(&self) -> bool {
        self.following.start.is_some_and(|start| self.log.last().next() >= start)
    }
}
