//! Takes failing backends out of a pool, and lets them back in. A trial is one ordinary request; a probe is the caller's own connection.
//!
//! ```text
//!   in service ──errors──▶ ejected ──a pause──▶ available for one trial ──enough trials succeed──▶ in service
//!       │                     ▲──the trial runs, or has failed──┘  ▲ │
//!       └──no connection──▶ unreachable ──a probe connects─────────┘ │
//!                             ▲──the trial gets no connection────────┘
//! ```

use types::Time;

use super::outlier::{
    self, LOW_RATE_PAUSE, OutlierConfig, QUICK_PROBE_PAUSE, TRIAL_PAUSES_MAX, TRIALS_AFTER_ERRORS,
};
use super::{Outcome, Pool, Ticket};

/// The time of an unreachable backend's next trial: only a probe brings that about.
const NEVER: Time = Time(u64::MAX);

impl<T> Pool<T> {
    /// The backends that were ejected and are not back in service, including those that wait for a trial.
    pub fn ejected(&self) -> impl Iterator<Item = &T> {
        let all = self.backends.iter().zip(&self.targets);
        all.filter(|(backend, _)| backend.outlier.trials_left > 0).filter_map(|(_, target)| target.as_ref())
    }

    /// Returns how many backends the outcome ejected.
    pub(super) fn judge(&mut self, now: Time, slot: usize, ticket: Ticket, outcome: Outcome) -> usize {
        let Some(config) = self.config.outlier else { return 0 };
        let outcome =
            if outcome == Outcome::Failure && !config.counts_errors { Outcome::Success } else { outcome };
        if self.backends[slot].outlier.trials_left > 0 {
            self.judge_ejected(now, slot, ticket, outcome, &config);
            return 0;
        }
        if matches!(outcome, Outcome::Abandoned | Outcome::Cancelled) {
            return 0;
        }
        let before = self.ejected.len();
        if self.backends[slot].position.is_some() {
            let state = &mut self.backends[slot].outlier;
            state.record(outcome == Outcome::Success);
            let failures = state.failures_in_a_row;
            if outcome == Outcome::Unreachable {
                // Ejecting a backend that accepts no connections costs no capacity, so the cap does not apply.
                self.eject_unreachable(now, slot, failures, &config);
            } else if failures >= config.failures && self.may_eject() {
                self.eject(slot, now + config.eject_for, TRIALS_AFTER_ERRORS);
            }
        }
        if now >= self.interval_end {
            self.eject_low_rates(now, &config);
        }
        self.ejected.len() - before
    }

    /// Returns whether this pick of an available backend is a trial. If so, the backend gets nothing else until that ends.
    pub(super) fn begin_trial(&mut self, now: Time, slot: usize) -> bool {
        let trials_left = self.backends[slot].outlier.trials_left;
        let Some(config) = self.config.outlier.filter(|_| trials_left > 0) else { return false };
        self.eject(slot, now + config.eject_for.saturating_mul(TRIAL_PAUSES_MAX), trials_left);
        true
    }

    pub(super) fn allow_due_trials(&mut self, now: Time) {
        while let Some(&(_, slot)) = self.ejected.first().filter(|(until, _)| *until <= now) {
            self.allow_trial(slot);
        }
    }

    pub(super) fn allow_trial(&mut self, slot: usize) {
        if self.clear_ejection(slot) {
            self.backends[slot].latency = Default::default();
        }
        self.refresh(slot);
    }

    /// Returns whether the backend was ejected.
    pub(super) fn clear_ejection(&mut self, slot: usize) -> bool {
        self.probes.cancel(slot);
        let until = self.backends[slot].outlier.ejected_until.take();
        until.is_some_and(|until| self.ejected.remove(&(until, slot)))
    }

    /// Keeps a backend out until a probe connects, after `failures` in a row.
    pub(super) fn eject_unreachable(
        &mut self,
        now: Time,
        slot: usize,
        failures: u32,
        config: &OutlierConfig,
    ) {
        // One trial is still needed: a connection does not show that the backend speaks the request's protocol.
        self.eject(slot, NEVER, 1);
        self.backends[slot].outlier.failures_in_a_row = failures;
        let is_confirmed = failures >= config.failures;
        let pause = if is_confirmed { config.eject_for } else { config.eject_for.min(QUICK_PROBE_PAUSE) };
        self.probes.schedule(slot, now + pause);
    }

    /// Requests from before the ejection say nothing about a recovery.
    fn judge_ejected(
        &mut self,
        now: Time,
        slot: usize,
        ticket: Ticket,
        outcome: Outcome,
        config: &OutlierConfig,
    ) {
        let trials_left = self.backends[slot].outlier.trials_left;
        match outcome {
            Outcome::Success if ticket.last_resort || (ticket.is_trial && trials_left == 1) => {
                self.clear_ejection(slot);
                self.backends[slot].outlier = Default::default();
                self.start_afresh(now, slot);
                self.refresh(slot);
            }
            _ if !ticket.is_trial => {}
            Outcome::Success => self.eject(slot, now, trials_left - 1),
            Outcome::Abandoned | Outcome::Cancelled => self.eject(slot, now + config.eject_for, trials_left),
            Outcome::Failure => self.eject(slot, now + config.eject_for, TRIALS_AFTER_ERRORS),
            Outcome::Unreachable => self.eject_unreachable(now, slot, config.failures, config),
        }
    }

    fn eject_low_rates(&mut self, now: Time, config: &OutlierConfig) {
        self.interval_end = now + outlier::INTERVAL;
        let slots = self.tiers.iter().flat_map(|tier| &tier.available);
        let rates: Vec<_> =
            slots.filter_map(|slot| Some((*slot, self.backends[*slot].outlier.end_interval()?))).collect();
        for slot in outlier::outliers(&rates) {
            if self.may_eject() {
                self.eject(slot, now + config.eject_for.max(LOW_RATE_PAUSE), TRIALS_AFTER_ERRORS);
            }
        }
    }

    /// At most half of the healthy backends are ejected for errors, so that bad requests cannot overload the rest.
    fn may_eject(&self) -> bool {
        let is_restored = |slot: &&usize| self.backends[**slot].outlier.trials_left == 0;
        let in_service = self.tiers.iter().flat_map(|tier| &tier.available).filter(is_restored).count();
        self.ejected.len() + (self.available() - in_service) + 2 <= in_service
    }

    fn eject(&mut self, slot: usize, until: Time, trials_left: u32) {
        self.clear_ejection(slot);
        let state = &mut self.backends[slot].outlier;
        *state = Default::default();
        (state.ejected_until, state.trials_left) = (Some(until), trials_left);
        self.ejected.insert((until, slot));
        self.refresh(slot);
    }
}
