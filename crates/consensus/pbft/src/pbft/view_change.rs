//! View changes: detecting a faulty primary, and starting the next view with every batch that may have committed.
//!
//! ```text
//!   the timer expires ──────────▶ VIEW-CHANGE ══▶ a quorum ─▶ the next primary's NEW-VIEW ─▶ backups verify it and enter
//!   f + 1 ask for later views ──────┘                └─ no NEW-VIEW within the doubled timeout ─▶ the view after that
//! ```
//!
//! A *slot* is a sequence number. A replica is *active* in normal operation, and inactive from its VIEW-CHANGE until the NEW-VIEW. The
//! *pool* holds one queue of pending requests for each replica. A view has *served* a queue once it has executed the request that headed
//! the queue when the view began.
//!
//! A *prepared certificate* is a quorum's signed PREPAREs for a batch. The *stable checkpoint*, or low water mark, is a slot that a
//! quorum has executed. A new view *inherits* the latest prepared batch of each slot above it. A replica may not sign (`may_sign`) after
//! losing durable state. `══▶` is a broadcast, and `planted!` injects a known bug, only in tests.
//!
//! # Source
//! Castro and Liskov (OSDI 1999), §4.4 and §4.5.2.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{NodeId, Now, Slot, Time, assert_invariant, planted};

use super::Pbft;
use crate::log::Instance;
use crate::message::Body;
use crate::record::Vote;
use crate::{Certificate, Digest, NewView, ViewChange};

/// The received view-change messages, and the view-change timer.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Views {
    /// Each replica's VIEW-CHANGE with the highest view.
    changes: BTreeMap<NodeId, ViewChange>,
    /// The current view's NEW-VIEW, kept for peers that missed it. It is not stored on disk.
    pub new_view: Option<NewView>,
    /// View changes since the last view that served every queue. Each doubles the timeout.
    attempts: u32,
    /// Since when work has been pending without any slot being executed.
    pub waiting_since: Option<Time>,
    /// During a view change: since when a quorum has asked for this view or a later one.
    quorum_since: Option<Time>,
    /// Since when `f + 1` peers have been active in a later view than the one in which this replica is active.
    superseded_since: Option<Time>,
}

/// How many election timeouts to wait for the NEW-VIEW of a view that has already begun. In each of them, the replica's periodic status
/// message asks all peers for it at least once.
const NEW_VIEW_WAIT_TIMEOUTS: u32 = 3;

/// How often the view timeout doubles at most.
const DOUBLINGS_MAX: u32 = 3;

/// While this replica's disk is idle, it waits for its peers' disks: for a sync that is under way, the next one, and a margin.
const PEER_SYNCS: u32 = 3;

/// The syncs that a request may need in all. It may wait for the batch ahead of its own, each batch takes three syncs in sequence, and each
/// of these may wait for another. The limit keeps a faulty primary from staying in office by keeping the backups' disks busy.
const REQUEST_SYNCS_MAX: u32 = 16;

impl Views {
    pub fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    pub fn change_of(&self, node: NodeId) -> Option<&ViewChange> {
        self.changes.get(&node)
    }

    /// Whether its signer's VIEW-CHANGE for this view or a later one is already known.
    fn knows(&self, change: &ViewChange) -> bool {
        self.change_of(change.by).is_some_and(|known| known.view >= change.view)
    }
}

impl Pbft {
    /// How long to wait for the primary. It doubles with each failed view, so that a slow but correct primary gets enough time.
    pub(crate) fn view_timeout(&self) -> Duration {
        self.config.common.election_timeout * 2u32.pow(self.views.attempts.min(DOUBLINGS_MAX))
    }

    /// Resets the progress timer after a slot was executed.
    ///
    /// The backoff is reset only once the view has served every queue. If any progress reset it, a group that needs longer than the base
    /// timeout to serve all queues would change views for ever. For the same reason, it keeps the doublings that this slot has needed.
    pub(crate) fn note_progress(&mut self, now: Now) {
        let waited = self.views.waiting_since.take().map_or(Duration::ZERO, |since| now.mono.since(since));
        if !self.pool.has_unserved_queue() {
            let timeout = self.config.common.election_timeout;
            let needed =
                (0..DOUBLINGS_MAX).take_while(|doublings| timeout * 2u32.pow(*doublings) < waited).count();
            self.views.attempts = self.views.attempts.min(needed as u32);
        }
    }

    /// Runs the progress timer while requests or accepted proposals wait for execution, and stops it otherwise.
    pub(crate) fn update_view_timer(&mut self, now: Now) {
        self.pool.restart_timers(now.mono);
        // Proposals of earlier views do not count against this primary. Their requests, if still pending, are timed in the pool.
        let is_of_view =
            |instance: &Instance| instance.record.accepted.is_some_and(|it| it.view == self.meta.view);
        let is_open = self.log.above(self.executed).any(|(_, instance)| is_of_view(instance));
        let is_waiting = self.meta.active && (is_open || self.pool.heads().next().is_some());
        match is_waiting {
            true => drop(self.views.waiting_since.get_or_insert(now.mono)),
            false => self.views.waiting_since = None,
        }
    }

    /// When this replica starts a view change, unless there is progress first.
    ///
    /// During a view change the timer starts only once a quorum has joined, so an isolated replica does not race through views.
    pub(crate) fn view_timer_deadline(&self) -> Option<Time> {
        if !self.may_sign() {
            return None;
        }
        let since = match self.meta.active {
            false => self.views.quorum_since,
            // Overall progress is not enough: a primary could execute some requests and censor the others.
            true => self
                .pool
                .censored_since(self.view_timeout())
                .into_iter()
                .chain(self.views.waiting_since)
                .min(),
        };
        planted!(IgnoresCensorship in self.config =>
            let since = if self.meta.active { self.views.waiting_since } else { since });
        since.map(|since| (since + self.view_timeout()).max(self.disks_deadline(since)))
    }

    /// Until when slow disks explain a wait that began at `since`. This replica's own sync is not the primary's fault, and the peers' disks
    /// are probably like its own. On healthy disks this time comes before the view timeout.
    fn disks_deadline(&self, since: Time) -> Time {
        planted!(ViewTimerIgnoresDisks in self.config => return since);
        // One sync that hung says little about the next.
        let sync_time =
            self.writes.sync_time().min(self.config.common.election_timeout * 2u32.pow(DOUBLINGS_MAX));
        let latest = since + sync_time * REQUEST_SYNCS_MAX;
        self.writes.idle_since().map_or(latest, |idle| latest.min(idle.max(since) + sync_time * PEER_SYNCS))
    }

    /// Moves to the next view if the timer has expired.
    pub(crate) fn check_view_timer(&mut self, now: Now) {
        if self.views.is_waiting() && self.is_catching_up() {
            self.views.waiting_since = Some(now.mono);
        }
        if self.view_timer_deadline().is_some_and(|at| now.mono >= at) {
            self.start_view_change(now, self.meta.view.saturating_add(1));
        }
    }

    /// Leaves the current view if the others are in a later one and none of them supplies its NEW-VIEW. That happens after they have all
    /// restarted, because a NEW-VIEW is not stored on disk.
    ///
    /// The view timer does not cover this, because the new primary still orders this replica's requests once they are broadcast. Without
    /// this rule, the replica would for ever send each request to the old primary first, and name that one as the leader. With this rule
    /// it stops doing so, although it can vote again only after the next view change.
    pub(crate) fn leave_superseded_view(&mut self, now: Now) {
        let Some(view) = self.view_of_others().filter(|view| self.meta.active && *view > self.meta.view)
        else {
            self.views.superseded_since = None;
            return;
        };
        let since = *self.views.superseded_since.get_or_insert(now.mono);
        if now.mono < since + self.config.common.election_timeout * NEW_VIEW_WAIT_TIMEOUTS {
            return;
        }
        self.views.superseded_since = None;
        if self.may_sign() { self.start_view_change(now, view) } else { self.leave_view_for(view) }
    }

    /// Stops voting in views before `view`, and sends VIEW-CHANGE. A replica that lost log records stays in its view, because its
    /// VIEW-CHANGE could omit a prepared certificate.
    pub(crate) fn start_view_change(&mut self, now: Now, view: u64) {
        assert_invariant!(
            view >= self.meta.view,
            ViewNeverFalls,
            "changing from view {} to view {view}",
            self.meta.view
        );
        if !self.may_sign() {
            return;
        }
        self.leave_view_for(view);
        self.views.attempts += 1;
        self.send_view_change(now);
    }

    /// Enters the view change to `view`, without sending anything.
    fn leave_view_for(&mut self, view: u64) {
        self.meta.view = view;
        self.meta.active = false;
        self.writes.mark_meta_dirty();
        self.views.new_view = None;
        self.views.quorum_since = None;
    }

    /// Broadcasts VIEW-CHANGE with the stable checkpoint and all prepared certificates above it.
    ///
    /// It is safe to repeat after a restart, because the replica has prepared nothing since it left its last view.
    pub(crate) fn send_view_change(&mut self, now: Now) {
        let view = self.meta.view;
        self.assert_may_sign();
        assert_invariant!(
            !self.meta.active,
            VotesInCurrentView,
            "sending VIEW-CHANGE while active in view {view}"
        );
        let prepared: Vec<Certificate> = self
            .log
            .above(self.low_water_mark())
            .filter_map(|(_, instance)| instance.record.prepared.clone())
            .collect();
        let change = ViewChange::signed(&self.config, view, self.meta.stable.clone(), prepared);
        self.send_others(Body::ViewChange(Box::new(change.clone())));
        self.on_view_change(now, change);
    }

    /// Handles VIEW-CHANGE, including this replica's own. Starts the timer for the NEW-VIEW once a quorum has left earlier views.
    pub(crate) fn on_view_change(&mut self, now: Now, change: ViewChange) {
        if self.views.knows(&change) {
            return;
        }
        self.views.changes.insert(change.by, change);
        self.join_view_change(now);
        let is_wanted = |it: &&ViewChange| it.view >= self.meta.view;
        let wanted = self.views.changes.values().filter(is_wanted).count();
        if !self.meta.active && wanted >= self.config.quorum() {
            self.views.quorum_since.get_or_insert(now.mono);
        }
    }

    /// Whether `body` is a VIEW-CHANGE that is already known, or a NEW-VIEW for a view that this replica has entered or passed.
    pub(crate) fn is_obsolete(&self, body: &Body) -> bool {
        match body {
            Body::ViewChange(change) => self.views.knows(change),
            Body::NewView(new) => {
                new.view < self.meta.view || (new.view == self.meta.view && self.meta.active)
            }
            _ => false,
        }
    }

    /// Joins a view change once `f + 1` replicas ask for later views. One of them is correct, so Byzantine replicas alone cannot force a
    /// view change.
    fn join_view_change(&mut self, now: Now) {
        let mut views: Vec<u64> = self.views.changes.values().map(|change| change.view).collect();
        views.sort_unstable_by(|a, b| b.cmp(a));
        // In descending order, index `f` holds the highest view that `f + 1` replicas have asked for or passed.
        if let Some(view) = views.get(self.config.faulty_max()).copied()
            && view > self.meta.view
        {
            self.start_view_change(now, view);
        }
    }

    /// As primary of the requested view, broadcasts NEW-VIEW once a quorum has sent VIEW-CHANGE for exactly that view.
    pub(crate) fn send_new_view(&mut self, now: Now) {
        let view = self.meta.view;
        let is_next_primary = self.config.primary(view) == Some(self.config.common.id);
        if self.meta.active || !is_next_primary || !self.may_sign() {
            return;
        }
        let changes: Vec<ViewChange> =
            self.views.changes.values().filter(|change| change.view == view).cloned().collect();
        if changes.len() >= self.config.quorum() {
            let new_view = NewView::signed(&self.config, view, changes);
            self.send_others(Body::NewView(Box::new(new_view.clone())));
            self.enter_view(now, new_view);
        }
    }

    /// Handles a verified NEW-VIEW that is not [obsolete](Pbft::is_obsolete).
    pub(crate) fn on_new_view(&mut self, now: Now, new_view: NewView) {
        planted!(RefusesLaterCheckpoint in self.config =>
        if new_view.low_water_mark() > self.low_water_mark() {
            return self.start_view_change(now, new_view.view + 1);
        });
        self.enter_view(now, new_view);
    }

    /// Starts normal operation in the new view.
    ///
    /// Its stable checkpoint is adopted even if this replica has not executed that far. Refusing the view instead could leave the group
    /// without a quorum; the replica catches up through retransmission or a state transfer.
    fn enter_view(&mut self, now: Now, new_view: NewView) {
        let (view, active) = (self.meta.view, self.meta.active);
        // Entering an active view again would let its primary reuse slots.
        assert_invariant!(
            new_view.view > view || (new_view.view == view && !active),
            ViewNeverFalls,
            "entering view {} from view {view}, active: {active}",
            new_view.view
        );
        self.meta.view = new_view.view;
        self.meta.active = true;
        self.writes.mark_meta_dirty();
        self.views.quorum_since = None;
        self.views.waiting_since = None;
        self.pool.begin_view(now.mono);
        if let Some(stable) = new_view.stable() {
            self.adopt_stable(stable.clone());
        }
        self.next = new_view.next().max(self.low_water_mark().next());
        self.views.new_view = Some(new_view);
        self.accept_inherited();
        self.resubmit();
    }

    /// Accepts the proposals that the view inherited. This is repeated with each periodic status message, because a lagging replica can
    /// accept the later slots only as it catches up.
    pub(crate) fn accept_inherited(&mut self) {
        let Some(new_view) = &self.views.new_view else { return };
        let view = new_view.view;
        for (slot, digest) in new_view.inherited() {
            planted!(DropsPrepared in self.config => let digest = crate::Digest::NULL);
            if slot > self.low_water_mark() && self.is_within_lookahead(slot) {
                self.accept(slot, Vote { view, digest }, None);
                self.note_inherited(slot, digest);
            }
        }
    }

    /// Keeps the requests of an inherited batch from being proposed a second time.
    fn note_inherited(&mut self, slot: Slot, digest: Digest) {
        let batch = self.log.get(slot).and_then(|instance| instance.batch(digest));
        batch.into_iter().flat_map(|batch| &batch.requests).for_each(|it| self.pool.note_proposed(it));
    }
}
