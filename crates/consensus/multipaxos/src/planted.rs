//! Known bugs that a test can plant in a replica, to prove that a checker notices them. Only compiled in a development build.
//!
//! The string before each bug is its category in the *bug bank*, the catalogue of these bugs in `reliability/bug-bank.md`. "Early release"
//! means that a replica acts on a write before it is durable. The `bug_` methods are the longer wrong branches of the handlers'
//! `planted!` statements.

use consensus::{Config, Out};
use leader_log::Record;
use types::{NodeId, Now, Slot};

use crate::MultiPaxos;
use crate::multipaxos::{Campaign, PromisePart};
use crate::record::blank;

types::bank! {
    /// A promise omits values that are chosen and executed, so a lagging leader fills those slots again (Paxi's `HandleP1a`).
    "leader change" PromiseOmitsChosen,
    /// A new leader does not fill gaps with no-ops, and stalls at the first one (Paxi: "TODO nil gap?").
    "liveness" LeavesGaps,
    /// An acceptor ignores proposers that lack a value which it has executed (Summerset's snapshots).
    "liveness" IgnoresLaggingProposer,
    /// A duplicated promise counts twice (OmniPaxos's ballot leader election).
    "leader change" CountsPromisesTwice,
    /// A new leader takes the first value reported for a slot, not the one with the highest ballot (atlasdb #1504,
    /// OCons #21: logs merged without regard to ballots).
    "leader change" TakesFirstValue,
    /// A new leader ignores all accepted values that phase 1 has found.
    "leader change" IgnoresAccepted,
    /// A configuration is proposed before all earlier slots are chosen, so a later leader may merge two configurations that do not
    /// follow from each other.
    "membership" ReconfiguresEarly,
    /// An acceptor accepts a configuration although it lacks earlier slots.
    "membership" AcceptsConfigurationsAhead,
    /// Unreadable values are treated as never accepted ("Protocol-Aware Recovery", FAST'18).
    "corruption" DamageIsBlank,
    /// A promise is sent before it is durable.
    "early release" PromisesEarly,
    /// A proposer asks for promises before its ballot is durable.
    "early release" PreparesEarly,
    /// A proposer counts its own promise before it is durable.
    "early release" CountsOwnPromiseEarly,
    /// A value accepted beyond a gap is acknowledged before it is durable.
    "early release" AcceptsAheadEarly,
}

pub(crate) fn is_planted(config: &Config, bug: Planted) -> bool {
    config.planted == Some(bug.id())
}

impl MultiPaxos {
    /// Replaces the chosen values with blanks, which mean "nothing accepted", in a promise that reports from `first` on.
    pub(crate) fn bug_omit_chosen(&self, first: Slot, mut accepted: Vec<Record>) -> Vec<Record> {
        let chosen_count = self.commit.next().above(first) as usize;
        accepted.iter_mut().take(chosen_count).for_each(|record| *record = blank());
        accepted
    }

    /// Credits a repeated promise to a voter that has not promised.
    pub(crate) fn bug_count_promise_twice(&mut self, now: Now, from: NodeId, out: &mut Out<MultiPaxos>) {
        if let Campaign::Preparing(phase1) = &mut self.campaign
            && phase1.promised.contains_key(&from)
        {
            let membership = self.replica.configurations.current();
            let other = membership.voters().find(|node| !phase1.promised.contains_key(node));
            phase1.promised.extend(other.map(|node| (node, membership.disk(node).unwrap_or(0))));
            self.count_promises(now, out);
        }
    }

    /// Blanks the values of a promise at slots for which the proposer already has one.
    pub(crate) fn bug_keep_first_value(&self, mut part: PromisePart) -> PromisePart {
        if let Campaign::Preparing(phase1) = &self.campaign {
            let reported = (part.first.0..).map(Slot).zip(&mut part.accepted);
            reported
                .filter(|(slot, _)| phase1.values.contains_key(slot))
                .for_each(|(_, record)| *record = blank());
        }
        part
    }
}
