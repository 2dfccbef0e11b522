//! State transfer: a new primary fetches the entries that it lacks from the *holder*, the replica that reported the most up-to-date log in
//! the view change.
//!
//! ```text
//!   primary ── GetState{after} ──▶ holder ── NewState{entries} ──▶ primary appends, truncating on a conflict ──▶ repeat
//!                                    └── the entries are compacted: the holder requests a view that it leads itself
//! ```
//!
//! The primary truncates an entry only when it receives a conflicting one. The paper lets it truncate as soon as it asks, which is unsafe.
//! If the reply is then lost and another view change follows, entries that it had acknowledged are gone (shown by Jack Vanlightly's TLA+
//! model, `VSR.tla`).
//!
//! The holder's log cannot change during the transfer: it has left the old view, and the new one has not started.
//!
//! A *slot* is a log index. The code calls a view an *epoch*, and a view's `proposer` is its primary. `planted!` (a known bug) and
//! `buggify!` (rare but legal behaviour) act only in tests and simulations.
//!
//! # Source
//! Liskov and Cowling 2012, §5.2.

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use leader_log::Record;
use types::{Epoch, NodeId, Now, Slot, assert_invariant, buggify, planted};

use super::Vsr;
use crate::{History, Message};

/// The contents of a [`Message::GetState`].
#[derive(Clone, Copy)]
pub(super) struct StateRequest {
    pub view: Epoch,
    /// The last slot at which the two logs may match.
    pub after: Slot,
    /// The view of the primary's entry at `after`.
    pub after_epoch: Epoch,
    /// The primary's commit index, up to which the logs certainly match.
    pub commit: Slot,
}

/// The contents of a [`Message::NewState`]: the `entries` that follow the slot `prev`, whose entry is of the view `prev_epoch`.
pub(super) struct StateReply {
    pub view: Epoch,
    pub prev: Slot,
    pub prev_epoch: Epoch,
    pub entries: Vec<Record>,
}

/// The primary's side.
impl Vsr {
    /// Asks `holder` for the next entries of the log `best`.
    ///
    /// This runs after every batch of inputs, but sends each request only once. If a message is lost, the view times out and another one
    /// follows.
    pub(super) fn request_state(&mut self, holder: NodeId, best: History, out: &mut Out<Vsr>) {
        let view = self.epoch;
        assert_invariant!(
            self.is_primary_elect(),
            HandlerMatchesRole,
            "fetches a log although it is not the primary-elect of {view:?}"
        );
        planted!(TruncatesBeforeFetching in self.config => self.bug_truncate_before_state_transfer());
        // The logs may match up to `guess`. They certainly match up to the commit index.
        let (guess, guess_epoch) = self.log.highest_at_most(best.last, best.last_epoch);
        let commit = self.commit;
        let Some(commit_epoch) = self.log.epoch_at(commit) else { return };
        let (after, after_epoch) = if guess > commit { (guess, guess_epoch) } else { (commit, commit_epoch) };
        if self.new_view.requested_state == Some((holder, after)) {
            return;
        }
        self.new_view.requested_state = Some((holder, after));
        self.send_control(
            holder,
            Message::GetState { view, after, after_epoch, commit },
            WriteSeq::NONE,
            out,
        );
    }

    /// Handles `NewState`: appends the entries, if they were requested and continue this log at or above its commit index.
    pub(super) fn on_new_state(&mut self, from: NodeId, reply: StateReply) {
        let StateReply { view, prev, prev_epoch, entries } = reply;
        let is_requested = self.new_view.requested_state.is_some_and(|(holder, _)| holder == from);
        let is_continuation = prev >= self.commit && self.log.epoch_at(prev) == Some(prev_epoch);
        if view != self.epoch || !self.is_primary_elect() || !is_requested || !is_continuation {
            return;
        }
        if self.append_new(prev.next(), entries) {
            // Show the backups that the transfer is progressing, or they would give up on this view during a long one.
            self.change.repeat_do_view_change();
        }
        let (commit, last) = (self.commit, self.log.last());
        assert_invariant!(
            last >= commit,
            CommittedNeverTruncated,
            "NewState left log {last:?}, commit {commit:?}"
        );
    }
}

/// The holder's side.
impl Vsr {
    /// Handles `GetState` from the primary of the current view, as long as that view has not started.
    pub(super) fn on_get_state(&mut self, now: Now, from: NodeId, request: StateRequest, out: &mut Out<Vsr>) {
        let StateRequest { view, after, after_epoch, commit } = request;
        if view != self.epoch || from != view.proposer || self.leader.is_some() {
            return;
        }
        let prev = if self.log.epoch_at(after) == Some(after_epoch) { after } else { commit };
        let (first, last) = (prev.next(), self.log.last());
        let is_in_log = self.log.epoch_at(prev).is_some() && first <= last;
        let one_at_a_time = buggify!(self.config.buggify, "vsr.state.lent_by_one");
        let bytes_max = if one_at_a_time { 1 } else { self.config.append_bytes_max };
        if !is_in_log {
            return self.request_own_view_instead(now, out);
        }
        match self.log.read(first, last, bytes_max) {
            Some(entries) => self.send_new_state(prev, entries, out),
            None => {
                // The entries are no longer in memory. `on_state_read` continues when the disk has returned them.
                let last = self.log.cache_first().prev();
                out.actions.push(Action::ReadLog { first, last, bytes_max });
            }
        }
    }

    /// Sends the records that were read from disk for `GetState`, unless a view has started meanwhile.
    pub(super) fn on_state_read(&mut self, now: Now, first: Slot, records: Vec<Record>, out: &mut Out<Vsr>) {
        if self.leader.is_some() {
            return;
        }
        // The read may have failed, or the log may have been compacted while it ran.
        let slots = (0..).map(|offset| first.plus(offset));
        let is_in_log =
            slots.zip(&records).all(|(slot, record)| self.log.epoch_at(slot) == Some(record.epoch));
        if is_in_log && !records.is_empty() {
            self.send_new_state(first.prev(), records, out);
        } else {
            self.request_own_view_instead(now, out);
        }
    }

    /// Sends the new primary the `entries` that follow the slot `prev`.
    fn send_new_state(&self, prev: Slot, entries: Vec<Record>, out: &mut Out<Vsr>) {
        let (view, leader) = (self.epoch, self.leader);
        assert_invariant!(
            leader.is_none(),
            HandlerMatchesRole,
            "sends NewState although {leader:?} leads {view:?}"
        );
        let Some(prev_epoch) = self.log.epoch_at(prev) else { return };
        let message = Message::NewState { view, prev, prev_epoch, entries };
        let to = Dest::Node(view.proposer);
        out.actions.push(Action::Send { to, message, after: WriteSeq::NONE, lane: Lane::Bulk });
    }

    /// Tries to become the primary, because this replica cannot supply the requested entries. The requester then needs a checkpoint (a
    /// snapshot of the state machine), and only a primary sends checkpoints.
    fn request_own_view_instead(&mut self, now: Now, out: &mut Out<Vsr>) {
        if self.may_campaign() {
            self.request_view(now, self.next_own_view(), out);
        }
    }
}
