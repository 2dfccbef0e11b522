//! Starting a view: its primary chooses the best log of a quorum as the view's *initial log*, and the backups adopt it.
//!
//! `log_view` is the paper's "last normal view": the latest view whose whole initial log a replica has adopted. The *best* log is the one
//! with the latest `log_view` and, among those, the longest.
//!
//! ```text
//!   primary:  DoViewChange from a quorum ──▶ has the best log? ──yes──▶ log_view = view, durably ──▶ leads
//!                                                ▲        └──no──▶ GetState ──▶ NewState ──┐
//!                                                └─────────────────────────────────────────┘
//!   backup:   has the whole initial log ──▶ truncates older entries beyond it, log_view = view, durably ──▶ acknowledges
//! ```
//!
//! **Why the best log holds every committed entry** (`LeaderCompleteness`). Suppose an entry was committed in view *c*. Then a quorum
//! acknowledged it, each with `log_view` *c*. One of them, *M*, is also in the quorum of this view change. *M* still holds the entry,
//! because a replica truncates only for a log that was chosen in this way. If the best log has a later `log_view` than *M*'s, that view
//! started with the entry. If it has the same `log_view`, both logs are prefixes of one log, and the best one is at least as long.
//!
//! A replica whose log is damaged reports the `log_view` and the length that it had before the damage. It counts only if the chosen log is
//! at least that good, since the choice would then have been the same without the damage (`DamagedReplicaAbstains`).
//!
//! A *slot* is a log index. `self.epoch` is the current view, and its `proposer` is that view's primary. On a backup, `following.start`
//! is the last slot of the initial log, and `following.verified` the last one known to match the primary's log. A *gate* is the disk
//! write that must be durable before a message is sent or a step is taken, and `gate_meta()` is `NONE` once the view and `log_view` are
//! durable. `planted!` lets tests inject known bugs, and changes nothing otherwise.
//!
//! # Source
//! Liskov and Cowling 2012, §4.2. Making `log_view` durable before acting on it is TigerBeetle's fix (#2253).

use std::collections::BTreeMap;

use consensus::{Out, WriteSeq};
use leader_log::Core;
use types::{NodeId, Now, Slot, assert_invariant, planted};

use super::Vsr;
use crate::History;

/// The state of a primary whose view has not started yet.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct NewView {
    /// The log that each replica has reported in DoViewChange, including this one.
    histories: BTreeMap<NodeId, History>,
    /// The latest GetState request: its receiver, and the slot after which it asked for entries.
    pub requested_state: Option<(NodeId, Slot)>,
    /// Whether the primary has the best log, and only waits for `log_view` to become durable.
    is_starting: bool,
}

impl NewView {
    /// Records the log that `from` has reported.
    pub fn record(&mut self, from: NodeId, history: History) {
        self.histories.insert(from, history);
    }

    /// Whether the primary only waits for its disk.
    pub fn is_starting(&self) -> bool {
        self.is_starting
    }
}

/// The primary's side.
impl Vsr {
    /// Whether this replica is the primary of the current view, and has yet to start it.
    ///
    /// `log_view` shows whether it has started the view before, even across a restart. Starting it twice could assign different entries
    /// to the same slot and view (`ElectionSafety`).
    pub(super) fn is_primary_elect(&self) -> bool {
        let is_named = self.epoch.proposer == self.config.id && self.leader.is_none();
        let is_unstarted = self.log_view < self.epoch || self.new_view.is_starting;
        is_named && is_unstarted && self.may_campaign()
    }

    /// Once a quorum has reported its logs, fetches the best one, and then starts the view with it.
    pub(super) fn prepare_view(&mut self, now: Now, out: &mut Out<Vsr>) {
        if !self.is_primary_elect() || self.new_view.is_starting {
            return;
        }
        let Some((holder, best)) = self.best_history() else { return };
        let has_best = self.contains(best);
        planted!(StartsViewWithOwnLog in self.config => let has_best = true);
        if has_best {
            self.fix_initial_log(best);
            self.start_view_if_durable(now);
        } else {
            self.request_state(holder, best, out);
        }
    }

    /// The best undamaged log and the replica that holds it, or `None` until a quorum has reported logs that are no better.
    ///
    /// Fetched entries may contain a new configuration, so every call counts the quorum again.
    fn best_history(&self) -> Option<(NodeId, History)> {
        let histories = &self.new_view.histories;
        let rank = History::rank;
        planted!(ComparesLength in self.config => let rank = History::bug_rank_by_length);
        planted!(ComparesView in self.config => let rank = History::bug_rank_by_view);
        let undamaged = histories.iter().filter(|(_, history)| history.is_whole);
        // On a tie, prefer our own log, which needs no transfer.
        let (holder, best) =
            undamaged.max_by_key(|(node, history)| (rank(history), **node == self.config.id))?;
        let counts = |history: &History| history.is_whole || history.rank() <= best.rank();
        let has_quorum = self.is_quorum(|node| histories.get(&node).is_some_and(counts));
        planted!(CountsDamaged in self.config =>
            let has_quorum = self.is_quorum(|node| histories.contains_key(&node)));
        has_quorum.then_some((*holder, *best))
    }

    /// Whether this log contains the one that `history` describes. Two logs with the same view at a slot match up to that slot.
    fn contains(&self, history: History) -> bool {
        let is_committed = history.last <= self.commit;
        is_committed || self.log.epoch_at(history.last) == Some(history.last_epoch)
    }

    /// Makes this log, which contains `best`, the view's initial log, and writes `log_view` to record that.
    fn fix_initial_log(&mut self, best: History) {
        let (view, log_view, histories) = (self.epoch, self.log_view, &self.new_view.histories);
        assert_invariant!(log_view < view, ElectionSafety, "starts {view:?} with log_view {log_view:?}");
        let is_best = self.is_quorum(|node| histories.get(&node).is_some_and(|it| it.rank() <= best.rank()));
        assert_invariant!(is_best, LeaderCompleteness, "starts {view:?} with {best:?} out of {histories:?}");
        assert_invariant!(self.contains(best), LeaderCompleteness, "starts {view:?} without all of {best:?}");
        self.log_view = view;
        self.new_view.is_starting = true;
        self.writes.save_meta_in_epoch();
    }

    /// Starts the view once `log_view` is durable. A primary that led before then could crash, forget that it did, and start the view
    /// again.
    pub(super) fn start_view_if_durable(&mut self, now: Now) {
        let is_durable = self.writes.gate_meta() == WriteSeq::NONE;
        planted!(LeadsEarly in self.config => let is_durable = true);
        if self.new_view.is_starting && is_durable {
            self.become_primary(now);
        }
    }

    fn become_primary(&mut self, now: Now) {
        let (view, log_view, pending) = (self.epoch, self.log_view, self.writes.gate_meta());
        assert_invariant!(view.proposer == self.config.id, ElectionSafety, "starts another node's {view:?}");
        let is_durable = log_view == view && pending == WriteSeq::NONE;
        assert_invariant!(
            is_durable,
            DurableBeforeReply,
            "leads {view:?} with log_view {log_view:?}, awaiting {pending:?}"
        );
        // Clear the view change, including any request for the next view that we have made meanwhile. `false` says that the view stays
        // the same.
        self.settle(false);
        let start = self.log.last();
        self.lead(now, start);
    }
}

/// A backup's side.
impl Vsr {
    /// Sets `log_view` once this backup holds the view's whole initial log.
    ///
    /// This runs before the replica issues each disk write, so `log_view` is written with the entries, and the acknowledgement of the
    /// initial log waits for both. With an outdated `log_view`, a backup's committed entries could lose the next view change to a longer
    /// log from an older view.
    pub(super) fn adopt_initial_log(&mut self) {
        // Until the primary has said where the initial log ends, we cannot tell whether an acknowledgement would cover all of that log, so
        // we send none.
        self.following.ack_due &= self.following.start.is_some();
        // `holds_history` says whether this log is known to contain the whole initial log.
        if !self.holds_history() || self.log_view == self.epoch {
            return;
        }
        planted!(AcksWithStaleLogView in self.config => return);
        self.truncate_stale_suffix();
        let (view, verified, last) = (self.epoch, self.following.verified, self.log.last());
        let is_prefix = last == verified || self.log.last_epoch() == view;
        assert_invariant!(
            is_prefix,
            LogMatchesLogView,
            "adopts {view:?} up to {verified:?}, keeps up to {last:?}"
        );
        self.log_view = view;
        self.writes.save_meta_in_epoch();
    }

    /// Truncates entries of older views beyond the part that matches the primary's log. Under the new `log_view`, they would make this
    /// log look longer than logs that hold the view's committed entries (`LogMatchesLogView`).
    fn truncate_stale_suffix(&mut self) {
        planted!(KeepsStaleSuffix in self.config => return);
        let first = self.following.verified.next();
        let is_stale = self.log.epoch_at(first).is_some_and(|view| view < self.epoch);
        if is_stale {
            self.truncate_from(first);
        }
    }
}
