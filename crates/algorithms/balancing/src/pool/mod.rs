//! A set of backends, and the choice of one for each request.
//!
//! ```text
//!   pick ─▶ local or remote tier ─▶ the policy's choice ─▶ slow start may pass it on ─▶ Ticket
//!   Ticket ─▶ report (latency, failures, ejection) ─▶ release (no longer in flight)
//! ```
//!
//! Invariants:
//!   UnhealthyGetsNothing  a backend that is removed, in maintenance or of weight 0 is never picked, and an unhealthy one only in a panic
//!   EjectionIsNoOutage    while a healthy backend exists, `pick` finds one, if need be an ejected one
//!   RequestsAreNoProbes   a backend that took no connection is picked only as the last resort, until a [`Probe`] has connected
//!   StateSurvivesChanges  adding or removing a backend keeps the counters and latencies of the others

mod backend;
mod ejection;
mod ewma;
mod maglev;
mod outlier;
mod panic;
mod probes;
mod ring;
mod silence;
mod tier;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Rng, Time};

use self::backend::Backend;
pub use self::backend::{BackendId, Duty, Member};
pub use self::outlier::OutlierConfig;
use self::panic::HealthyShare;
pub use self::probes::Probe;
use self::probes::Probes;
pub use self::silence::Stuck;
use self::silence::{Baseline, Sent};
use self::tier::{Choice, Tier};
use crate::Policy;

/// A request must have waited ten typical latencies, within these bounds, before its cancellation says that the backend is silent.
const SILENCE_SECONDS: (f64, f64) = (0.25, 1.0);
/// The local tier keeps all requests while at least 1 / 1.4 of it is available (Envoy's overprovisioning factor).
const OVERPROVISIONING: f64 = 1.4;
/// The weight of a new sample in the pool's typical latency.
const TYPICAL_LATENCY_GAIN: f64 = 0.05;
const LOCAL: usize = 0;
const REMOTE: usize = 1;

/// How a [`Pool`] behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolConfig {
    /// How a backend is chosen.
    pub policy: Policy,
    /// `None`: no backend is ejected.
    pub outlier: Option<OutlierConfig>,
    /// The time over which a new or recovered backend's share rises to its full value.
    pub slow_start: Duration,
    /// Health checks are ignored while fewer than this percentage of the active backends pass them.
    pub panic_percent: u32,
}

/// What a pick depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Query<'a> {
    /// The [`hash`](crate::hash) of the request's key, for the policies that use one.
    pub hash: u64,
    /// Backends that this request has already tried.
    pub excluded: &'a [BackendId],
}

/// One request in flight. Give it back with [`Pool::release`].
#[derive(Clone, Copy, Debug)]
pub struct Ticket {
    /// The backend that was picked.
    pub backend: BackendId,
    /// Names that backend for [`Pool::pick_token`], in every pool that has it.
    pub token: u64,
    picked_at: Time,
    serial: u64,
    /// Whether the backend was picked although it was ejected.
    last_resort: bool,
    /// Whether the request tests an ejected backend.
    is_trial: bool,
}

impl Ticket {
    fn sent(self) -> Sent {
        (self.picked_at, self.serial)
    }
}

/// How a request to a backend ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The backend answered well.
    Success,
    /// It answered with an error, broke the connection or timed out.
    Failure,
    /// No connection could be made. With outlier ejection, the caller must then run the pool's [probes](Pool::begin_probe).
    Unreachable,
    /// It ended for a reason that is not the backend's. This says only that the backend takes at least so long.
    Abandoned,
    /// The caller stopped waiting. That is a failure if the backend [is silent](Pool::is_silent) while others answer.
    Cancelled,
}

/// How many backends are in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Census {
    /// Healthy and not ejected.
    pub available: usize,
    /// Healthy by their checks, but ejected as outliers.
    pub ejected: usize,
    /// Unhealthy by their checks, not active, or of weight 0.
    pub unhealthy: usize,
}

/// Backends, each with a `T` of the caller's, such as its address.
#[derive(Debug)]
pub struct Pool<T> {
    config: PoolConfig,
    rng: Rng,
    /// Indexed by slot, like `targets`. A slot is vacant if its target is `None`.
    backends: Vec<Backend>,
    targets: Vec<Option<T>>,
    vacant: Vec<usize>,
    slots: BTreeMap<String, usize>,
    by_token: BTreeMap<u64, usize>,
    generation: u64,
    tiers: [Tier; 2],
    /// The ejected backends' slots, by the time of their next trial.
    ejected: BTreeSet<(Time, usize)>,
    probes: Probes,
    interval_end: Time,
    /// In seconds, over all backends; `None` before the first answer.
    typical_latency: Option<f64>,
    /// When any backend last answered well.
    answered_at: Time,
    /// Backends that are added before the first pick need no slow start.
    has_picked: bool,
    /// The slot of the backend that last answered well.
    last_answerer: Option<usize>,
    tickets_issued: u64,
    healthy_share: HealthyShare,
    is_in_panic: bool,
}

impl<T> Pool<T> {
    /// A pool without backends.
    pub fn new(config: PoolConfig, now: Time, rng: Rng) -> Pool<T> {
        Pool {
            config,
            rng,
            backends: Vec::new(),
            targets: Vec::new(),
            vacant: Vec::new(),
            slots: BTreeMap::new(),
            by_token: BTreeMap::new(),
            generation: 0,
            tiers: Default::default(),
            ejected: BTreeSet::new(),
            probes: Probes::default(),
            interval_end: now + outlier::INTERVAL,
            typical_latency: None,
            answered_at: Time::default(),
            has_picked: false,
            last_answerer: None,
            tickets_issued: 0,
            healthy_share: HealthyShare::default(),
            is_in_panic: false,
        }
    }

    /// Adds a backend, or updates the one of that name. One that becomes healthy starts with a clean record, and an
    /// ejected one is probed or tried at once.
    pub fn upsert(&mut self, now: Time, member: Member, target: T) {
        self.healthy_share.add(&member);
        let (slot, was_usable) = match self.slots.get(&member.name) {
            Some(&slot) => (slot, self.update(slot, member)),
            None => (self.insert(member), false),
        };
        self.targets[slot] = Some(target);
        let member = &self.backends[slot].member;
        if was_usable != member.is_usable(false) || !member.is_active() {
            self.clear_ejection(slot);
            self.backends[slot].outlier = Default::default();
            self.start_afresh(now, slot);
        }
        if self.probes.is_unreachable(slot) {
            self.probes.schedule(slot, now);
        } else {
            self.allow_trial(slot);
        }
        self.review_panic();
    }

    /// Removes a backend. Its tickets stay valid, and no longer have an effect.
    pub fn remove(&mut self, name: &str) {
        let Some(slot) = self.slots.remove(name) else { return };
        self.by_token.remove(&self.backends[slot].token);
        self.clear_ejection(slot);
        self.leave_tier(slot);
        self.targets[slot] = None;
        self.vacant.push(slot);
        self.healthy_share.remove(&self.backends[slot].member);
        self.last_answerer.take_if(|last| *last == slot);
        self.review_panic();
    }

    /// Chooses a backend, and counts the request as in flight there.
    pub fn pick(&mut self, now: Time, query: Query<'_>) -> Option<(Ticket, &T)> {
        self.allow_due_trials(now);
        let chosen = self.choose_warm(now, query);
        let slot = chosen.or_else(|| self.choose_ejected(query.excluded));
        self.has_picked = true;
        self.begin(now, slot?, chosen.is_none())
    }

    /// Picks the backend that `token` names, if it is available or draining.
    pub fn pick_token(&mut self, now: Time, token: u64) -> Option<(Ticket, &T)> {
        self.allow_due_trials(now);
        let slot = *self.by_token.get(&token)?;
        if self.backends[slot].position.is_none() && !self.backends[slot].member.is_draining() {
            return None;
        }
        self.has_picked = true;
        self.begin(now, slot, false)
    }

    /// Records how a request ended, or how its response began. Returns how many backends this ejected.
    pub fn report(&mut self, now: Time, ticket: Ticket, outcome: Outcome) -> usize {
        let Some(slot) = self.slot_of(ticket) else { return 0 };
        let outcome = match outcome {
            Outcome::Cancelled if self.answered_at > ticket.picked_at && self.is_silent(now, ticket) => {
                Outcome::Failure
            }
            other => other,
        };
        let (elapsed, backend) = (now.since(ticket.picked_at), &mut self.backends[slot]);
        backend.unanswered.remove(ticket.sent());
        match outcome {
            Outcome::Success => {
                backend.latency.clear_penalty();
                (backend.answered_at, self.answered_at) = (now, now);
                self.last_answerer = Some(slot);
                // A late answer that others have overtaken ends a long poll, and says nothing about the backend's speed.
                let was_overtaken = backend.unanswered.succeed(ticket.sent());
                if !was_overtaken || elapsed < silence::overdue_after(self.typical_latency) {
                    backend.latency.observe(now, elapsed);
                    let typical = self.typical_latency.get_or_insert(elapsed.as_secs_f64());
                    *typical += (elapsed.as_secs_f64() - *typical) * TYPICAL_LATENCY_GAIN;
                }
            }
            Outcome::Failure | Outcome::Unreachable => {
                backend.latency.penalise(now);
                backend.unanswered.fail(now, ticket.sent());
            }
            Outcome::Abandoned | Outcome::Cancelled => {
                if backend.latency.estimate(now).is_none_or(|estimate| estimate < elapsed.as_secs_f64()) {
                    backend.latency.observe(now, elapsed);
                }
            }
        }
        self.judge(now, slot, ticket, outcome)
    }

    /// Makes `p2c` prefer the other backends until then, or until this one answers well.
    pub fn avoid(&mut self, ticket: Ticket, until: Time) {
        if let Some(slot) = self.slot_of(ticket) {
            self.backends[slot].latency.avoid_until(until);
        }
    }

    /// Ends a request.
    pub fn release(&mut self, ticket: Ticket) {
        if let Some(slot) = self.slot_of(ticket) {
            self.backends[slot].unanswered.remove(ticket.sent());
            self.backends[slot].in_flight -= 1;
            self.tiers[self.backends[slot].member.tier()].in_flight -= 1;
        }
    }

    /// Whether the ticket's backend gets no more requests while others do. Its failures then say nothing about the service.
    pub fn is_bypassed(&self, ticket: Ticket) -> bool {
        self.available() > 0 && self.slot_of(ticket).is_none_or(|slot| self.backends[slot].position.is_none())
    }

    /// What the caller gave with the backend of this name.
    pub fn target(&self, name: &str) -> Option<&T> {
        self.targets[*self.slots.get(name)?].as_ref()
    }

    /// What the caller gave with the backend that `token` names, while that is healthy.
    pub fn healthy_target(&self, token: u64) -> Option<&T> {
        let slot = *self.by_token.get(&token)?;
        let member = &self.backends[slot].member;
        self.targets[slot].as_ref().filter(|_| member.is_usable(self.is_in_panic) || member.is_draining())
    }

    /// Whether the ticket has waited long, and its backend has answered no other request meanwhile.
    pub fn is_silent(&self, now: Time, ticket: Ticket) -> bool {
        let (least, most) = SILENCE_SECONDS;
        let wait = self.typical_latency.map_or(most, |typical| (10.0 * typical).clamp(least, most));
        now.since(ticket.picked_at).as_secs_f64() >= wait
            && self.slot_of(ticket).is_some_and(|slot| self.backends[slot].answered_at <= ticket.picked_at)
    }

    /// The backends that hang or fail although their checks pass, while another answers.
    pub fn stuck(&self, now: Time) -> impl Iterator<Item = (&T, Stuck)> {
        let baseline = self.baseline(now);
        self.backends.iter().zip(&self.targets).filter_map(move |(backend, target)| {
            let is_outdone = backend.member.is_usable(false) && backend.answered_at < self.answered_at;
            let stuck = backend
                .unanswered
                .stuck(&baseline)
                .filter(|it| is_outdone && now.since(self.answered_at) < it.duration)
                .map(|it| Stuck { is_unreachable: self.probes.is_unreachable(backend.id.slot), ..it });
            target.as_ref().zip(stuck)
        })
    }

    /// Counts the backends. One that waits for a trial is available.
    pub fn census(&mut self, now: Time) -> Census {
        self.allow_due_trials(now);
        let (available, ejected) = (self.available(), self.ejected.len());
        Census { available, ejected, unhealthy: self.slots.len() - available - ejected }
    }
}

/// Membership.
impl<T> Pool<T> {
    fn insert(&mut self, member: Member) -> usize {
        self.generation += 1;
        let slot = self.vacant.pop().unwrap_or(self.backends.len());
        self.slots.insert(member.name.clone(), slot);
        let backend = Backend::new(BackendId { slot, generation: self.generation }, member);
        self.by_token.insert(backend.token, slot);
        self.tiers[backend.member.tier()].add(&backend);
        if slot == self.backends.len() {
            self.backends.push(backend);
            self.targets.push(None);
        } else {
            self.backends[slot] = backend;
        }
        slot
    }

    /// Returns whether the backend was usable before.
    fn update(&mut self, slot: usize, member: Member) -> bool {
        let old = &self.backends[slot].member;
        self.healthy_share.remove(old);
        let (was_usable, moves) =
            (old.is_usable(false), (old.weight, old.local) != (member.weight, member.local));
        if moves {
            self.leave_tier(slot);
        }
        self.backends[slot].member = member;
        if moves {
            self.tiers[self.backends[slot].member.tier()].add(&self.backends[slot]);
        }
        was_usable
    }

    fn leave_tier(&mut self, slot: usize) {
        let tier = &mut self.tiers[self.backends[slot].member.tier()];
        tier.set_available(&mut self.backends, slot, false);
        tier.remove(&self.backends[slot]);
    }

    /// Brings the tier's list of available backends in line with this backend's state.
    fn refresh(&mut self, slot: usize) {
        let backend = &self.backends[slot];
        let available = backend.member.is_usable(self.is_in_panic) && backend.outlier.ejected_until.is_none();
        self.tiers[backend.member.tier()].set_available(&mut self.backends, slot, available);
    }

    /// When a panic begins or ends, the unhealthy backends come into use or leave it.
    fn review_panic(&mut self) {
        let is_in_panic = self.healthy_share.is_below(self.config.panic_percent);
        if std::mem::replace(&mut self.is_in_panic, is_in_panic) == is_in_panic {
            return;
        }
        for slot in 0..self.backends.len() {
            if self.targets[slot].is_some() && !self.backends[slot].member.healthy {
                self.clear_ejection(slot);
                self.backends[slot].outlier = Default::default();
                self.refresh(slot);
            }
        }
    }

    fn start_afresh(&mut self, now: Time, slot: usize) {
        self.backends[slot].unanswered.excuse();
        self.backends[slot].latency = Default::default();
        self.backends[slot].warming_since = self.has_picked.then_some(now);
    }

    fn slot_of(&self, ticket: Ticket) -> Option<usize> {
        let slot = ticket.backend.slot;
        (self.targets[slot].is_some() && self.backends[slot].id == ticket.backend).then_some(slot)
    }

    fn available(&self) -> usize {
        self.tiers.iter().map(|tier| tier.available.len()).sum()
    }
}

/// Choosing.
impl<T> Pool<T> {
    fn begin(&mut self, now: Time, slot: usize, last_resort: bool) -> Option<(Ticket, &T)> {
        let is_trial = !last_resort && self.begin_trial(now, slot);
        let backend = &mut self.backends[slot];
        backend.in_flight += 1;
        self.tiers[backend.member.tier()].in_flight += 1;
        self.tickets_issued += 1;
        let ticket = Ticket {
            backend: backend.id,
            token: backend.token,
            picked_at: now,
            serial: self.tickets_issued,
            last_resort,
            is_trial,
        };
        backend.unanswered.add(ticket.sent());
        Some((ticket, self.targets[slot].as_ref()?))
    }

    /// A backend in slow start passes a share of its requests on to the next choice.
    fn choose_warm(&mut self, now: Time, query: Query<'_>) -> Option<usize> {
        let slot = self.choose(now, query)?;
        let warmth = self.backends[slot].warmth(now, self.config.slow_start);
        if warmth >= 1.0 || self.draw(query.hash, Draw::SlowStart) < warmth {
            return Some(slot);
        }
        let excluded = [query.excluded, &[self.backends[slot].id]].concat();
        self.choose(now, Query { excluded: &excluded, ..query }).or(Some(slot))
    }

    fn choose(&mut self, now: Time, query: Query<'_>) -> Option<usize> {
        let local = &self.tiers[LOCAL];
        let local_share = OVERPROVISIONING * local.available.len() as f64 / local.members.len().max(1) as f64;
        let stays = local_share >= 1.0 || self.draw(query.hash, Draw::Zone) < local_share;
        let typical_latency = self.typical_latency.unwrap_or(0.0);
        let choice = Choice {
            baseline: self.baseline(now),
            hash: query.hash,
            excluded: query.excluded,
            typical_latency,
        };
        let order = if stays { [LOCAL, REMOTE] } else { [REMOTE, LOCAL] };
        order.into_iter().find_map(|tier| {
            self.tiers[tier].choose(self.config.policy, &mut self.backends, &choice, &mut self.rng)
        })
    }

    fn baseline(&self, now: Time) -> Baseline {
        let overdue_after = silence::overdue_after(self.typical_latency);
        let answering = self
            .last_answerer
            .map(|slot| &self.backends[slot].unanswered)
            .filter(|it| it.silence(now) < overdue_after);
        Baseline { now, overdue_after, long_polls: answering.map_or(0, |it| it.overdue(now, overdue_after)) }
    }

    fn choose_ejected(&mut self, excluded: &[BackendId]) -> Option<usize> {
        let slots = self.ejected.iter().map(|(_, slot)| *slot);
        let allowed: Vec<usize> = slots.filter(|slot| !excluded.contains(&self.backends[*slot].id)).collect();
        self.rng.pick(&allowed).copied()
    }

    /// A number from 0 to 1. Under a hash policy it depends on the key alone, so that a key stays with one backend.
    fn draw(&mut self, hash: u64, purpose: Draw) -> f64 {
        let bits = match self.config.policy.uses_hash() {
            true => Rng::keyed(hash, &[purpose as u64]).next_u64(),
            false => self.rng.next_u64(),
        };
        (bits >> 11) as f64 / (1u64 << 53) as f64
    }
}

#[derive(Clone, Copy)]
enum Draw {
    Zone,
    SlowStart,
}
