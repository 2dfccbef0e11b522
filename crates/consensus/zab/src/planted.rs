//! Known bugs that a test can plant in a replica, to prove that a checker notices them. Only compiled in a development build.
//!
//! The string before each bug is its category in the *bug bank*, the catalogue of these bugs in `reliability/bug-bank.md`. "Early release"
//! means that a replica acts on a write before it is durable. The `bug_` methods are hooks that handlers call through `plant!`. Each leaves
//! the correct behaviour unchanged unless its bug is planted.
//!
//! An epoch's *initial history* is the log with which its leader starts it. A replica's currentEpoch is the latest epoch whose initial
//! history it has adopted. A *zxid* is an entry's epoch and log index. NEWLEADER is the leader's announcement of its initial history, and
//! ACKEPOCH a replica's acceptance of a new epoch.

use consensus::{Out, WriteSeq};
use leader_log::{Common, planted};
use types::Now;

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

impl Zab {
    /// Acknowledges the initial history that a follower is about to adopt, without waiting for the disk.
    pub(crate) fn bug_acknowledge_early(&self, out: &mut Out<Zab>) {
        if planted!(self, AcksNewLeaderEarly)
            && self.current_epoch < self.epoch.number
            && self.holds_history()
            && let Some(leader) = self.leader
        {
            let (epoch, by, matched) = (self.epoch, self.stamp, self.following.verified);
            self.send_control(leader, Common::Appended { epoch, by, matched }, WriteSeq::NONE, out);
        }
    }

    /// Claims that a follower has the initial history while some or all of it is missing.
    pub(crate) fn bug_synchronise_early(&self, has_history: bool) -> bool {
        let lacks_at_most_one = self.following.start.is_some_and(|start| self.log.last().next() >= start);
        has_history
            || planted!(self, EpochBeforeHistory)
            || (planted!(self, AdoptsPartialHistory) && lacks_at_most_one)
    }

    /// Reports currentEpoch as 0, so that only zxids decide.
    pub(crate) fn bug_hide_current_epoch(&self, current: u64) -> u64 {
        if planted!(self, ComparesZxids) { 0 } else { current }
    }

    /// Stores the history's latest epoch in place of the accepted one.
    pub(crate) fn bug_forget_accepted_epoch(&self, accepted: u64) -> u64 {
        if planted!(self, ForgetsAccepted) { self.history().latest_epoch() } else { accepted }
    }

    /// Tries to lead before the write of currentEpoch has even been issued.
    pub(crate) fn bug_lead_early(&mut self, now: Now) {
        if planted!(self, LeadsEarly) {
            self.lead_if_durable(now);
        }
    }
}
