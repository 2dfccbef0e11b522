//! The backends of one zone tier (local or remote), and each policy's choice among them.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use types::Rng;

use super::backend::{Backend, BackendId};
use super::maglev::Maglev;
use super::ring::Ring;
use super::silence::Baseline;
use crate::Policy;

/// Bounded load's c, in percent (Mirrokni, Thorup and Zadimoghaddam, 2016).
const LOAD_BOUND_PERCENT: u128 = 125;
/// Random draws before a policy falls back on scanning all backends.
const DRAWS_MAX: usize = 16;
/// Two latencies count as alike within this ratio, after the noise is added to both.
const LATENCY_RATIO_ALIKE: f64 = 2.0;
const LATENCY_NOISE_SECONDS: f64 = 0.002;

#[derive(Debug, Default)]
pub(super) struct Tier {
    /// The slots of all its backends. The hash tables hold these, so a change of health moves no other backend's keys.
    pub(super) members: BTreeSet<usize>,
    /// The slots of the backends that are healthy and not ejected.
    pub(super) available: Vec<usize>,
    pub(super) in_flight: u64,
    available_weight: u64,
    /// How many members have each weight.
    weights: BTreeMap<u32, usize>,
    cursor: usize,
    /// Whether the available weight has changed since smooth weighted round robin last chose.
    has_new_weight: bool,
    /// Built when first needed.
    ring: Option<Ring>,
    maglev: Option<Maglev>,
}

/// What a policy may base one choice on.
pub(super) struct Choice<'a> {
    pub(super) baseline: Baseline,
    pub(super) hash: u64,
    pub(super) excluded: &'a [BackendId],
    /// Assumed of a backend that has not answered yet, in seconds.
    pub(super) typical_latency: f64,
}

impl Choice<'_> {
    fn allows(&self, backend: &Backend) -> bool {
        backend.position.is_some() && !self.excluded.contains(&backend.id)
    }

    /// Less if `a` is the better backend. Latencies that are alike leave the choice to the requests in flight.
    fn compare(&self, a: &Backend, b: &Backend) -> Ordering {
        if a.id == b.id {
            return Ordering::Equal;
        }
        let (of_a, of_b) = (self.latency(a, b), self.latency(b, a));
        let by_load = || {
            if of_a < of_b * LATENCY_RATIO_ALIKE && of_b < of_a * LATENCY_RATIO_ALIKE {
                return scaled_load(a, b).cmp(&scaled_load(b, a));
            }
            let cost =
                |latency: f64, it: &Backend| latency * f64::from(it.in_flight + 1) / f64::from(it.weight());
            cost(of_a, a).total_cmp(&cost(of_b, b))
        };
        self.is_shunned(a).cmp(&self.is_shunned(b)).then_with(by_load)
    }

    fn is_silent(&self, backend: &Backend) -> bool {
        backend.unanswered.is_silent(&self.baseline)
    }

    fn is_shunned(&self, backend: &Backend) -> bool {
        backend.latency.is_avoided(self.baseline.now) || self.is_silent(backend)
    }

    /// A backend is at least as slow as its silence is long. An overdue request may be a long poll, which `is_silent` judges: here
    /// it only keeps the backend from looking faster than its rival.
    fn latency(&self, backend: &Backend, rival: &Backend) -> f64 {
        let Baseline { now, overdue_after, .. } = self.baseline;
        let own = |it: &Backend| {
            let silence = it.unanswered.silence(now);
            (silence < overdue_after).then(|| self.estimate(it).max(silence.as_secs_f64()))
        };
        let overdue = || self.estimate(backend).max(own(rival).unwrap_or_else(|| self.estimate(rival)));
        own(backend).unwrap_or_else(overdue) + LATENCY_NOISE_SECONDS
    }

    fn estimate(&self, backend: &Backend) -> f64 {
        // An idle backend without samples counts as fast, so that it gets its first request at once.
        let unmeasured = if backend.in_flight == 0 { 0.0 } else { self.typical_latency };
        backend.latency.estimate(self.baseline.now).unwrap_or(unmeasured)
    }
}

/// The requests in flight at `a` for its weight, in units that compare with those at `b`.
fn scaled_load(a: &Backend, b: &Backend) -> u64 {
    u64::from(a.in_flight) * u64::from(b.weight())
}

impl Tier {
    pub(super) fn add(&mut self, backend: &Backend) {
        self.members.insert(backend.id.slot);
        self.in_flight += u64::from(backend.in_flight);
        *self.weights.entry(backend.weight()).or_default() += 1;
        self.maglev = None;
        if let Some(ring) = &mut self.ring {
            ring.insert(backend);
        }
    }

    /// The backend must have been made unavailable.
    pub(super) fn remove(&mut self, backend: &Backend) {
        self.members.remove(&backend.id.slot);
        self.in_flight -= u64::from(backend.in_flight);
        match self.weights.get_mut(&backend.weight()) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.weights.remove(&backend.weight())),
        }
        self.maglev = None;
        if let Some(ring) = &mut self.ring {
            ring.remove(backend);
        }
    }

    pub(super) fn set_available(&mut self, backends: &mut [Backend], slot: usize, available: bool) {
        let weight = u64::from(backends[slot].weight());
        match (backends[slot].position, available) {
            (None, true) => {
                backends[slot].position = Some(self.available.len());
                self.available.push(slot);
                self.available_weight += weight;
            }
            (Some(position), false) => {
                self.available.swap_remove(position);
                if let Some(moved) = self.available.get(position) {
                    backends[*moved].position = Some(position);
                }
                backends[slot].position = None;
                self.available_weight -= weight;
            }
            _ => return,
        }
        self.has_new_weight = true;
    }

    /// Returns the slot of an available backend that is not excluded.
    pub(super) fn choose(
        &mut self,
        policy: Policy,
        backends: &mut [Backend],
        choice: &Choice<'_>,
        rng: &mut Rng,
    ) -> Option<usize> {
        // This also keeps the hash policies from walking a whole table in vain.
        let any = self.candidates(backends, choice).next()?.id.slot;
        let allowed = |slot: &usize| choice.allows(&backends[*slot]);
        let chosen = match policy {
            Policy::Random => self.random(backends, choice, rng),
            Policy::RoundRobin => self.round_robin(backends, choice),
            Policy::Weighted => self.smooth_weighted(backends, choice),
            Policy::LeastConnections => self.least_connections(backends, choice, rng),
            Policy::P2c => self.two_choices(backends, choice, rng),
            Policy::Ring => self.on_ring(backends, choice, |_| true),
            Policy::Maglev => self.maglev(backends).walk(choice.hash).find(allowed),
            Policy::BoundedLoad => self.bounded_load(backends, choice),
        };
        chosen.or(Some(any))
    }

    fn candidates<'a>(
        &'a self,
        backends: &'a [Backend],
        choice: &'a Choice<'_>,
    ) -> impl Iterator<Item = &'a Backend> {
        self.available.iter().map(|slot| &backends[*slot]).filter(|backend| choice.allows(backend))
    }

    /// Rejection sampling, which takes constant time unless the weights are very uneven.
    fn random(&self, backends: &[Backend], choice: &Choice<'_>, rng: &mut Rng) -> Option<usize> {
        let heaviest = u64::from(*self.weights.last_key_value()?.0);
        for _ in 0..DRAWS_MAX {
            let backend = &backends[*rng.pick(&self.available)?];
            if choice.allows(backend) && rng.below(heaviest) < u64::from(backend.weight()) {
                return Some(backend.id.slot);
            }
        }
        let total = self.candidates(backends, choice).map(|backend| u64::from(backend.weight())).sum();
        let (drawn, mut passed) = (rng.below(total), 0);
        let found = self.candidates(backends, choice).find(|backend| {
            passed += u64::from(backend.weight());
            drawn < passed
        });
        found.map(|backend| backend.id.slot)
    }

    fn round_robin(&mut self, backends: &[Backend], choice: &Choice<'_>) -> Option<usize> {
        (0..self.available.len()).find_map(|_| {
            self.cursor = (self.cursor + 1) % self.available.len();
            Some(self.available[self.cursor]).filter(|slot| choice.allows(&backends[*slot]))
        })
    }

    /// Every backend gains its weight; the one with the most is chosen and pays the sum of the weights.
    fn smooth_weighted(&mut self, backends: &mut [Backend], choice: &Choice<'_>) -> Option<usize> {
        // The backends keep their credit, or each probe of a dead one would restart the cycle. It is centred, so that a newcomer starts in
        // the middle. It is cut to one cycle, because credit that was earned beside a heavy backend would last for many without it.
        if std::mem::take(&mut self.has_new_weight) {
            let cycle = self.available_weight as i64;
            let sum: i64 = self.available.iter().map(|slot| backends[*slot].current_weight).sum();
            let mean = sum.checked_div(self.available.len() as i64)?;
            for slot in &self.available {
                backends[*slot].current_weight = (backends[*slot].current_weight - mean).clamp(-cycle, cycle);
            }
        }
        let (mut total, mut best) = (0, None);
        for slot in &self.available {
            let backend = &mut backends[*slot];
            if choice.allows(backend) {
                backend.current_weight += i64::from(backend.weight());
                total += i64::from(backend.weight());
                best = best.max(Some((backend.current_weight, *slot)));
            }
        }
        let (_, slot) = best?;
        backends[slot].current_weight -= total;
        Some(slot)
    }

    /// Ties are broken at random, in proportion to the weights.
    fn least_connections(&self, backends: &[Backend], choice: &Choice<'_>, rng: &mut Rng) -> Option<usize> {
        let are_all_silent = self.candidates(backends, choice).all(|it| choice.is_silent(it));
        let mut candidates =
            self.candidates(backends, choice).filter(|it| are_all_silent || !choice.is_silent(it));
        let mut best = candidates.next()?;
        let mut tied_weight = u64::from(best.weight());
        for backend in candidates {
            let (order, weight) =
                (scaled_load(backend, best).cmp(&scaled_load(best, backend)), u64::from(backend.weight()));
            if order.is_lt() {
                (best, tied_weight) = (backend, weight);
            } else if order.is_eq() {
                tied_weight += weight;
                if rng.below(tied_weight) < weight {
                    best = backend;
                }
            }
        }
        Some(best.id.slot)
    }

    fn two_choices(&self, backends: &[Backend], choice: &Choice<'_>, rng: &mut Rng) -> Option<usize> {
        let count = self.available.len() as u64;
        let at = |position: u64| &backends[self.available[(position % count) as usize]];
        let mut last_resort = None;
        for _ in 0..DRAWS_MAX {
            let position = rng.below(count);
            let (first, second) = (at(position), at(position + 1 + rng.below(count - 1)));
            if choice.allows(first) && choice.allows(second) {
                let (own, other) = (u64::from(first.weight()), u64::from(second.weight()));
                let is_first = match choice.compare(first, second) {
                    Ordering::Equal => rng.below(own + other) < own,
                    order => order.is_lt(),
                };
                let better = if is_first { first } else { second };
                if count <= 2 || !choice.is_shunned(better) {
                    return Some(better.id.slot);
                }
                last_resort = Some(better.id.slot);
            }
        }
        last_resort.or_else(|| {
            self.candidates(backends, choice)
                .min_by(|a, b| choice.compare(a, b))
                .map(|backend| backend.id.slot)
        })
    }

    fn bounded_load(&mut self, backends: &[Backend], choice: &Choice<'_>) -> Option<usize> {
        let (load, total_weight) = (u128::from(self.in_flight + 1), u128::from(self.available_weight));
        let has_room = |backend: &Backend| {
            let bound =
                (LOAD_BOUND_PERCENT * load * u128::from(backend.weight())).div_ceil(100 * total_weight);
            u128::from(backend.in_flight) < bound
        };
        // Checked first, because the ring would be walked whole to find nothing.
        if self.candidates(backends, choice).all(|it| choice.is_silent(it)) {
            return self.on_ring(backends, choice, has_room);
        }
        let are_all_full = self.candidates(backends, choice).all(|it| choice.is_silent(it) || !has_room(it));
        self.on_ring(backends, choice, |it| !choice.is_silent(it) && (are_all_full || has_room(it)))
    }

    fn on_ring(
        &mut self,
        backends: &[Backend],
        choice: &Choice<'_>,
        has_room: impl Fn(&Backend) -> bool,
    ) -> Option<usize> {
        let heaviest = *self.weights.last_key_value()?.0;
        let ring =
            self.ring.get_or_insert_with(|| Ring::new(self.members.iter().map(|slot| &backends[*slot])));
        ring.owner(choice.hash, heaviest, |slot| {
            let backend = &backends[slot];
            (choice.allows(backend) && has_room(backend)).then(|| backend.weight())
        })
    }

    fn maglev(&mut self, backends: &[Backend]) -> &Maglev {
        self.maglev.get_or_insert_with(|| Maglev::new(self.members.iter().map(|slot| &backends[*slot])))
    }
}
