//! Leaving a primary that does not do its work, and beginning anew under the next.
//!
//! ```text
//!   something waits too long ─▶ ViewChange ══▶ a quorum left ─▶ the next primary: NewView ══▶ everybody checks, and begins
//!        f + 1 others left ───────┘                 └─ it says nothing for twice as long ─▶ the view after that
//! ```
//!
//! # Source
//! Castro and Liskov (OSDI 1999), §4.4 and §4.5.2.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{NodeId, Now, Slot, Time};

use super::Pbft;
use crate::log::Instance;
use crate::message::Body;
use crate::record::Vote;
use crate::{Certificate, NewView, ViewChange};

/// Who wants which view, and how long it is waited for.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Views {
    /// The latest of each replica.
    changes: BTreeMap<NodeId, ViewChange>,
    /// Why the present view began, for those who missed it; lost by a restart.
    pub new_view: Option<NewView>,
    /// Views that were left since one was fair.
    attempts: u32,
    /// Since when something waits without anything being executed.
    waiting_since: Option<Time>,
    /// Since when a quorum wants the view that has not begun.
    quorum_since: Option<Time>,
}

/// The view timeout doubles so many times at most.
const DOUBLINGS_MAX: u32 = 3;

impl Views {
    /// Something was executed. While the view `owes` anybody a turn, the next one is given as much time: a group that is slower
    /// than its time-out would change views for ever.
    pub fn progressed(&mut self, has_unserved_queue: bool) {
        if !has_unserved_queue {
            self.attempts = 0;
        }
        self.waiting_since = None;
    }

    pub fn is_waiting(&self) -> bool {
        self.waiting_since.is_some()
    }

    pub fn change_of(&self, node: NodeId) -> Option<&ViewChange> {
        self.changes.get(&node)
    }

    /// Whether this or a later one of the same replica is known.
    fn knows(&self, change: &ViewChange) -> bool {
        self.change_of(change.by).is_some_and(|known| known.view >= change.view)
    }
}

impl Pbft {
    /// How long a primary may take; longer after every failure, so that one view lasts long enough in the end.
    pub(crate) fn view_timeout(&self) -> Duration {
        self.config.common.election_timeout * 2u32.pow(self.views.attempts.min(DOUBLINGS_MAX))
    }

    /// Notes whether anything waits for the primary.
    pub(crate) fn update_view_timer(&mut self, now: Now) {
        self.pool.restart_timers(now.mono);
        // What only an earlier view has proposed is nobody's duty any more: if somebody wants it, that is in the pool.
        let is_of_view =
            |instance: &Instance| instance.record.accepted.is_some_and(|it| it.view == self.meta.view);
        let is_open = self.log.above(self.executed).any(|(_, instance)| is_of_view(instance));
        let is_waiting = self.meta.active && (is_open || self.pool.heads().next().is_some());
        match is_waiting {
            true => drop(self.views.waiting_since.get_or_insert(now.mono)),
            false => self.views.waiting_since = None,
        }
    }

    /// When this replica gives up its primary, unless something happens.
    pub(crate) fn view_timer_deadline(&self) -> Option<Time> {
        if !self.may_sign() {
            return None;
        }
        let since = match self.meta.active {
            false => self.views.quorum_since,
            true if planted!(self, IgnoresUnfairness) => self.views.waiting_since,
            // Not only that something is executed: also that nobody is left out.
            true => self.pool.heads().map(|(since, _)| since).chain(self.views.waiting_since).min(),
        };
        since.map(|since| since + self.view_timeout())
    }

    pub(crate) fn check_view_timer(&mut self, now: Now) {
        if self.view_timer_deadline().is_some_and(|at| now.mono >= at) {
            self.start_view_change(now, self.meta.view + 1);
        }
    }

    /// Takes part in nothing before `view` any more, and says so with all that it knows.
    fn start_view_change(&mut self, now: Now, view: u64) {
        if !self.may_sign() {
            return;
        }
        self.meta.view = view;
        self.meta.active = false;
        self.writes.mark_meta_dirty();
        self.views.attempts += 1;
        self.views.new_view = None;
        self.views.quorum_since = None;
        self.send_view_change(now);
    }

    /// Tells everybody what this replica knew when it left: since then it has signed nothing that would add to it.
    pub(crate) fn send_view_change(&mut self, now: Now) {
        let view = self.meta.view;
        let prepared: Vec<Certificate> = self
            .log
            .above(self.low_water_mark())
            .filter_map(|(_, instance)| instance.record.prepared.clone())
            .collect();
        let change = ViewChange::signed(&self.config, view, self.meta.stable.clone(), prepared);
        self.send_others(Body::ViewChange(Box::new(change.clone())));
        self.on_view_change(now, change);
    }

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

    /// Whether a message is of a view change, and no news.
    pub(crate) fn is_obsolete(&self, body: &Body) -> bool {
        match body {
            Body::ViewChange(change) => self.views.knows(change),
            Body::NewView(new) => {
                new.view < self.meta.view || (new.view == self.meta.view && self.meta.active)
            }
            _ => false,
        }
    }

    /// Follows `f + 1` others: an honest one is among them, so it is no liar's whim.
    fn join_view_change(&mut self, now: Now) {
        let mut views: Vec<u64> = self.views.changes.values().map(|change| change.view).collect();
        views.sort_unstable_by(|a, b| b.cmp(a));
        if let Some(view) = views.get(self.config.faulty_max()).copied()
            && view > self.meta.view
        {
            self.start_view_change(now, view);
        }
    }

    /// The next primary begins its view once a quorum has left the ones before.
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

    /// Takes one that this replica has not [outgrown](Pbft::has_outgrown).
    pub(crate) fn on_new_view(&mut self, now: Now, new_view: NewView) {
        if planted!(self, RefusesLaterCheckpoint) && new_view.low_water_mark() > self.low_water_mark() {
            return self.start_view_change(now, new_view.view + 1);
        }
        self.enter_view(now, new_view);
    }

    fn enter_view(&mut self, now: Now, new_view: NewView) {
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

    /// Accepts what the view began with. Repeated, because who lags can take the later slots only later.
    pub(crate) fn accept_inherited(&mut self) {
        let Some(new_view) = &self.views.new_view else { return };
        let view = new_view.view;
        let inherited = match planted!(self, DropsPrepared) {
            true => new_view.inherited().into_iter().map(|(slot, _)| (slot, crate::Digest::NULL)).collect(),
            false => new_view.inherited(),
        };
        for (slot, digest) in inherited {
            if slot > self.low_water_mark() && self.is_within_lookahead(slot) {
                self.accept(slot, Vote { view, digest }, None);
                self.note_inherited(slot, digest);
            }
        }
    }

    /// What is in an inherited batch need not be proposed again.
    fn note_inherited(&mut self, slot: Slot, digest: crate::Digest) {
        let batch = self.log.get(slot).and_then(|instance| instance.batch(digest));
        batch.into_iter().flat_map(|batch| &batch.requests).for_each(|it| self.pool.note_proposed(it));
    }
}
