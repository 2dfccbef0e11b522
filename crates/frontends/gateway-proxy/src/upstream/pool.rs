//! The pool, breaker and retry budget of one route, shared by all worker threads behind one lock.

use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use balancing::{
    Breaker, BreakerState, Census, Duty, Member, Outcome, Permit, Pool, Query, RetryBudget, Stuck, Ticket,
};
use gateway_routes::{Backends, Place};
use registry_catalog::{Endpoint, EndpointChange, Service};
use sim_hooks::{planted, reached};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use types::sync::lock;
use types::{Rng, Time};

use super::backend::{Backend, BackendCache};
use super::dialer::{Address, Trust};
use super::prober::{ProbeSettings, Prober};
use crate::message::Refusal;
use crate::stats::RouteStats;
use crate::util::{now, sleep_until};

/// Which of a service's instances a pool holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    All,
    /// Those with this tag.
    Primary(String),
    /// Those without it.
    Replicas(String),
}

pub(crate) struct Upstream {
    route: String,
    pub(crate) service: String,
    pub(crate) settings: Backends,
    pub(crate) role: Role,
    stats: Arc<RouteStats>,
    state: Mutex<State>,
    prober: Arc<Prober>,
    /// Tells the task that probes to look at the state again.
    probes_changed: Notify,
}

struct State {
    pool: Pool<Arc<Backend>>,
    breaker: Option<Breaker>,
    /// Whether the last failure that the breaker was told of was one to connect.
    was_unreachable: bool,
    budget: RetryBudget,
    /// `None` unless a route in force has this pool. A tunnel can hold it for much longer.
    probe_settings: Option<ProbeSettings>,
    has_probe_task: bool,
}

/// One attempt's use of a backend. It counts as in flight until this is dropped.
pub(crate) struct Lease {
    upstream: Arc<Upstream>,
    pub(crate) backend: Arc<Backend>,
    pub(crate) ticket: Ticket,
    pub(crate) granted_at: Time,
    pub(crate) reported_at: Option<Time>,
    permit: Option<Permit>,
    /// Whether the attempt waits for a new connection, or did when it was given up.
    is_connecting: AtomicBool,
}

impl Role {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Role::All => "all",
            Role::Primary(_) => "primary",
            Role::Replicas(_) => "replicas",
        }
    }
}

impl Upstream {
    pub(crate) fn new(
        route: &str,
        service: &str,
        settings: Backends,
        role: Role,
        stats: Arc<RouteStats>,
        prober: Arc<Prober>,
    ) -> Upstream {
        let state = State {
            pool: Pool::new(settings.pool, now(), Rng::new(rand::random())),
            breaker: settings.breaker.map(|config| Breaker::new(config, Rng::new(rand::random()))),
            was_unreachable: false,
            budget: RetryBudget::new(now()),
            probe_settings: None,
            has_probe_task: false,
        };
        Upstream {
            route: route.to_owned(),
            service: service.to_owned(),
            settings,
            role,
            stats,
            state: Mutex::new(state),
            prober,
            probes_changed: Notify::new(),
        }
    }

    /// Applies the difference between two versions of the service.
    pub(crate) fn update(&self, old: &Service, new: &Service, zone: Option<&str>, cache: &mut BackendCache) {
        let (mut puts, mut removals) = (Vec::new(), Vec::new());
        for change in new.changes_since(old) {
            match change {
                EndpointChange::Put(_, endpoint) if self.includes(endpoint) => {
                    let mut member = endpoint.member(zone);
                    if member.duty == Duty::Active && self.settings.drains(&self.service) {
                        member.duty = Duty::Draining;
                    }
                    let place = Place::Tcp(endpoint.host().to_owned(), endpoint.instance.port);
                    puts.push((member, cache.get(self.address(place), endpoint.authority())));
                }
                EndpointChange::Put(key, _) | EndpointChange::Removed(key) => {
                    removals.push(key.member_name())
                }
            }
        }
        let (now, mut state) = (now(), lock(&self.state));
        let State { pool, breaker, .. } = &mut *state;
        // The failures of the old instances say nothing about a new or recovered one.
        if let Some(breaker) = breaker.as_mut().filter(|_| puts.iter().any(|(member, _)| member.healthy)) {
            breaker.reset(now);
        }
        removals.iter().for_each(|name| pool.remove(name));
        for (member, backend) in puts {
            // An instance that has moved does not inherit the failures of its old address.
            if pool.target(&member.name).is_some_and(|old| old.address != backend.address) {
                pool.remove(&member.name);
            }
            pool.upsert(now, member, backend);
        }
        self.probes_changed.notify_one();
    }

    /// `None` ends the probes.
    pub(crate) fn set_probe_settings(&self, settings: Option<ProbeSettings>) {
        lock(&self.state).probe_settings = settings;
        self.probes_changed.notify_one();
    }

    /// Whether every request would go to a backend that takes no connection.
    pub(crate) fn is_unreachable(&self) -> bool {
        lock(&self.state).pool.is_unreachable()
    }

    /// Adds the route's fixed backends.
    pub(crate) fn add_fixed(&self, cache: &mut BackendCache) {
        for fixed in &self.settings.fixed {
            let duty = if self.settings.drains(&fixed.authority) { Duty::Draining } else { Duty::Active };
            let member = Member { duty, ..Member::new(fixed.authority.clone(), fixed.weight) };
            let backend = cache.get(self.address(fixed.place.clone()), fixed.authority.clone());
            lock(&self.state).pool.upsert(now(), member, backend);
        }
    }

    /// The backend that a [`Ticket`]'s token names, while it is here and healthy.
    pub(crate) fn healthy_backend(&self, token: u64) -> Option<Arc<Backend>> {
        lock(&self.state).pool.healthy_target(token).cloned()
    }

    /// The backend for a request's first attempt: that of the `affinity` token, if it is available.
    pub(crate) fn begin(
        self: &Arc<Self>,
        now: Time,
        hash: u64,
        affinity: Option<u64>,
    ) -> Result<Lease, Refusal> {
        let mut state = lock(&self.state);
        let State { pool, breaker, was_unreachable, budget, .. } = &mut *state;
        // The pool comes first, so that a half-open breaker spends no probe on a request without a backend.
        let owned = |(ticket, backend): (Ticket, &Arc<Backend>)| (ticket, backend.clone());
        let kept = affinity.and_then(|token| pool.pick_token(now, token).map(owned));
        let picked = kept.or_else(|| pool.pick(now, Query { hash, excluded: &[] }).map(owned));
        let (ticket, backend) = picked.ok_or(Refusal::NoBackend)?;
        let permit = breaker.as_mut().map(|breaker| breaker.admit(now)).transpose().map_err(|wait| {
            pool.report(now, ticket, Outcome::Abandoned);
            pool.release(ticket);
            Refusal::BreakerOpen { wait, is_unreachable: *was_unreachable }
        })?;
        budget.deposit(now);
        planted!(SilenceIsSpeed => pool.report(now, ticket, Outcome::Abandoned));
        Ok(self.lease(now, backend, ticket, permit))
    }

    /// The backend for a retry or a hedge of the request that `permit` admitted, if there is one and the budget allows it.
    /// With `may_repeat`, an excluded backend is taken if there is no other.
    pub(crate) fn again(
        self: &Arc<Self>,
        query: Query<'_>,
        permit: Option<Permit>,
        may_repeat: bool,
    ) -> Option<Lease> {
        let (now, mut state) = (now(), lock(&self.state));
        let mut pick = |query| state.pool.pick(now, query).map(|(ticket, backend)| (ticket, backend.clone()));
        let (ticket, backend) = match pick(query) {
            None if may_repeat => pick(Query { excluded: &[], ..query })?,
            other => other?,
        };
        if !state.budget.withdraw(now) {
            state.pool.report(now, ticket, Outcome::Abandoned);
            state.pool.release(ticket);
            reached!("the retry budget refuses a retry");
            self.stats.budget_exhausted.add(1);
            return None;
        }
        Some(self.lease(now, backend, ticket, permit))
    }

    pub(crate) fn status(&self) -> (Census, BreakerState) {
        let mut state = lock(&self.state);
        (state.pool.census(now()), state.breaker.as_ref().map_or(BreakerState::Closed, Breaker::state))
    }

    /// The service and the address of each backend that is ejected.
    pub(crate) fn ejected(&self) -> Vec<(String, String)> {
        let state = lock(&self.state);
        state.pool.ejected().map(|backend| (self.service.clone(), backend.authority.clone())).collect()
    }

    /// The addresses of the backends that hang or fail while others answer.
    pub(crate) fn stuck(&self) -> Vec<(String, Stuck)> {
        lock(&self.state)
            .pool
            .stuck(now())
            .map(|(backend, stuck)| (backend.authority.clone(), stuck))
            .collect()
    }

    fn lease(
        self: &Arc<Self>,
        granted_at: Time,
        backend: Arc<Backend>,
        ticket: Ticket,
        permit: Option<Permit>,
    ) -> Lease {
        self.stats.attempts.add(1);
        Lease {
            upstream: self.clone(),
            backend,
            ticket,
            granted_at,
            permit,
            reported_at: None,
            is_connecting: AtomicBool::new(false),
        }
    }

    /// Makes sure that a task runs the pool's probes. It is one of this worker's, because sockets need a worker.
    fn start_probing(self: &Arc<Self>) {
        // A lease may be dropped together with its worker's runtime.
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let has_task = std::mem::replace(&mut lock(&self.state).has_probe_task, true);
        if has_task {
            self.probes_changed.notify_one();
        } else {
            runtime.spawn(serving::report_panic("gateway probes", Box::pin(self.clone().probe())));
        }
    }

    /// Runs until no backend is unreachable, or the pool has left its route.
    async fn probe(self: Arc<Self>) {
        let mut running = JoinSet::new();
        loop {
            let next_at = {
                let mut state = lock(&self.state);
                let Some(settings) = state.probe_settings else { return };
                while let Some((probe, backend)) = state.pool.begin_probe(now()) {
                    let (prober, backend) = (self.prober.clone(), backend.clone());
                    running.spawn(async move { (probe, prober.connects(&backend, settings).await) });
                }
                let next_at = state.pool.next_probe_at();
                if next_at.is_none() && running.is_empty() {
                    state.has_probe_task = false;
                    return;
                }
                next_at
            };
            let due = sleep_until(next_at.unwrap_or_else(now));
            tokio::select! {
                () = due, if next_at.is_some() => {}
                () = self.probes_changed.notified() => {}
                Some(Ok((probe, has_connected))) = running.join_next() => {
                    lock(&self.state).pool.end_probe(now(), probe, has_connected);
                }
            }
        }
    }

    fn includes(&self, endpoint: &Endpoint) -> bool {
        let has_role = match &self.role {
            Role::All => true,
            Role::Primary(tag) => endpoint.has_tag(tag),
            Role::Replicas(tag) => !endpoint.has_tag(tag),
        };
        has_role
            && endpoint.instance.port != 0
            && self.settings.tag.as_ref().is_none_or(|tag| endpoint.has_tag(tag))
    }

    fn address(&self, place: Place) -> Address {
        let Backends { tls, tls_server_name, tls_ca_file, tls_skip_verify, .. } = &self.settings;
        let accepts_common_name = self.settings.tls_accepts_common_name;
        let host = match &place {
            Place::Tcp(host, _) => host,
            Place::Unix(_) => "localhost",
        };
        let trust = match tls_ca_file {
            Some(path) => Trust::CaFile { path: path.clone(), accepts_common_name },
            None if *tls_skip_verify => Trust::Unverified,
            None => Trust::GatewaysCas,
        };
        Address { tls: tls.then(|| (tls_server_name.as_deref().unwrap_or(host).to_owned(), trust)), place }
    }
}

impl Lease {
    pub(crate) fn permit(&self) -> Option<Permit> {
        self.permit
    }

    /// Whether its backend is out of use while others are not.
    pub(crate) fn is_bypassed(&self) -> bool {
        lock(&self.upstream.state).pool.is_bypassed(self.ticket)
    }

    pub(crate) fn uses_tls(&self) -> bool {
        self.backend.address.tls.is_some()
    }

    /// Waits for a new connection. If the attempt is given up meanwhile, the lease remembers what it waited for.
    pub(crate) async fn connecting<T>(&self, connection: impl Future<Output = T>) -> T {
        self.is_connecting.store(true, Relaxed);
        let result = connection.await;
        self.is_connecting.store(false, Relaxed);
        result
    }

    /// What an attempt that was given up says about its backend. A client or a route may well be less patient than `connect_timeout`,
    /// and a switched-off backend must still be found unreachable.
    pub(crate) fn outcome_of_giving_up(&self, otherwise: Outcome) -> Outcome {
        if self.is_connecting.load(Relaxed) && self.is_silent() { Outcome::Unreachable } else { otherwise }
    }

    fn is_silent(&self) -> bool {
        lock(&self.upstream.state).pool.is_silent(now(), self.ticket)
    }

    /// Tells the pool how this attempt went. `cause` is logged if it leads to an ejection.
    pub(crate) fn report(&mut self, outcome: Outcome, cause: &dyn Display) {
        let now = *self.reported_at.insert(now());
        let Upstream { route, stats, state, .. } = &*self.upstream;
        let mut state = lock(state);
        let ejected = state.pool.report(now, self.ticket, outcome);
        // A success is always the last attempt, so one turn of the lock serves the breaker too.
        if outcome == Outcome::Success {
            self.tell_breaker(state, now, true)
        } else {
            drop(state)
        }
        if outcome == Outcome::Unreachable {
            self.upstream.start_probing();
        }
        if ejected > 0 {
            stats.ejections.add(ejected as u64);
            match outcome {
                Outcome::Success => {
                    tracing::warn!(route, ejected, "ejected backends with a low success rate")
                }
                _ => {
                    tracing::warn!(route, backend = self.backend.authority, %cause, "ejected a failing backend")
                }
            }
        }
    }

    /// Tells the breaker how the request went, of which this was the last attempt.
    pub(crate) fn conclude(&self, outcome: Outcome) {
        let success = match outcome {
            Outcome::Success | Outcome::Abandoned | Outcome::Cancelled => return,
            Outcome::Failure => !self.upstream.settings.breaker_counts_errors,
            Outcome::Unreachable => false,
        };
        let mut state = lock(&self.upstream.state);
        if !success {
            state.was_unreachable = outcome == Outcome::Unreachable;
        }
        self.tell_breaker(state, now(), success);
    }

    fn tell_breaker(&self, mut state: MutexGuard<'_, State>, now: Time, success: bool) {
        let Some(permit) = self.permit else { return };
        // When one backend dies, all of its requests fail at once. That is no reason to cut off the others.
        if !success && state.pool.is_bypassed(self.ticket) {
            return;
        }
        let was_closed =
            state.breaker.as_ref().is_some_and(|breaker| breaker.state() == BreakerState::Closed);
        let change = state.breaker.as_mut().and_then(|breaker| breaker.report(now, permit, success));
        drop(state);
        match change {
            Some(BreakerState::Open) if !was_closed => {}
            Some(BreakerState::Open) => {
                tracing::warn!(route = self.upstream.route, "the circuit breaker opened")
            }
            Some(_) => tracing::info!(route = self.upstream.route, "the circuit breaker closed"),
            None => {}
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.reported_at.is_none() {
            // Clients that give up first would otherwise keep a dead connection or a frozen backend in use for ever.
            if self.is_silent() {
                self.backend.retire_http2();
            }
            self.report(self.outcome_of_giving_up(Outcome::Cancelled), &"it answers no request");
        }
        lock(&self.upstream.state).pool.release(self.ticket);
    }
}
