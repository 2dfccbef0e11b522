//! Chooses the instance for a call to `service://NAME`, with the gateway's balancer.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use balancing::{Outcome, Policy, Pool, PoolConfig, Query, Ticket};
use bytes::Bytes;
use http::Response;
use registry_catalog::{EndpointChange, Service};
use service_kit::OutboundError;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use sim_hooks::planted;
use tokio::time::Instant;
use types::sync::lock;
use types::{Rng, Time};

/// A failed call holds up the work behind it for its own time, and for a pause of about a second before it is repeated. So its
/// instance is avoided for a multiple of both, unless all others have failed too.
const AVOIDANCE_FACTOR: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The pool of a service without calls is dropped after this long.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// A pool for each service that has been called.
pub(crate) struct Instances {
    origin: Instant,
    /// By the service's name, in lower case.
    pools: Mutex<BTreeMap<String, ServicePool>>,
}

struct ServicePool {
    /// Its targets are `host:port`.
    pool: Pool<String>,
    /// The version of the service that the pool has.
    known: Service,
    calls: usize,
    called_at: Time,
}

/// One call, which is in flight until this is dropped.
pub(crate) struct InstanceCall<'a> {
    pub(crate) authority: String,
    instances: &'a Instances,
    service: String,
    ticket: Ticket,
    began_at: Time,
    outcome: Outcome,
}

impl Default for Instances {
    fn default() -> Instances {
        Instances { origin: Instant::now(), pools: Mutex::default() }
    }
}

impl Instances {
    /// `None` if no instance is healthy.
    pub(crate) fn begin(&self, name: &str, current: &Service) -> Option<InstanceCall<'_>> {
        let now = self.now();
        let service = name.to_ascii_lowercase();
        let mut pools = lock(&self.pools);
        if !pools.contains_key(&service) {
            pools.retain(|_, it| it.calls > 0 || now.since(it.called_at) < IDLE_MAX);
        }
        let entry = pools.entry(service.clone()).or_insert_with(|| ServicePool::new(now));
        entry.update(now, current);
        let (ticket, authority) = entry.pool.pick(now, Query::default())?;
        entry.calls += 1;
        entry.called_at = now;
        Some(InstanceCall {
            authority: authority.clone(),
            instances: self,
            service,
            ticket,
            began_at: now,
            outcome: Outcome::Abandoned,
        })
    }

    fn now(&self) -> Time {
        Time::default() + self.origin.elapsed()
    }
}

impl ServicePool {
    fn new(now: Time) -> ServicePool {
        let policy = Policy::P2c;
        planted!(CallbacksPickAtRandom => let policy = Policy::Random);
        let pool = Pool::new(PoolConfig { policy, ..PoolConfig::default() }, now, Rng::new(rand::random()));
        ServicePool { pool, known: Service::default(), calls: 0, called_at: now }
    }

    fn update(&mut self, now: Time, current: &Service) {
        for change in current.changes_since(&self.known) {
            match change {
                EndpointChange::Put(_, endpoint) => {
                    let member = endpoint.member(None);
                    // An instance that has moved does not inherit the failures of its old address.
                    if self.pool.target(&member.name) != Some(&endpoint.authority()) {
                        self.pool.remove(&member.name);
                    }
                    self.pool.upsert(now, member, endpoint.authority());
                }
                EndpointChange::Removed(key) => self.pool.remove(&key.member_name()),
            }
        }
        self.known = current.clone();
    }
}

impl InstanceCall<'_> {
    /// A refusal below 500 is about the request, and not about the instance.
    pub(crate) fn finish(mut self, result: &Result<Response<Bytes>, OutboundError>) {
        let is_well = result.as_ref().is_ok_and(|response| !response.status().is_server_error());
        self.outcome = if is_well { Outcome::Success } else { Outcome::Failure };
    }
}

impl Drop for InstanceCall<'_> {
    fn drop(&mut self) {
        let now = self.instances.now();
        let mut pools = lock(&self.instances.pools);
        let Some(ServicePool { pool, calls, .. }) = pools.get_mut(&self.service) else { return };
        pool.report(now, self.ticket, self.outcome);
        if self.outcome == Outcome::Failure {
            pool.avoid(self.ticket, now + (now.since(self.began_at) + RETRY_PAUSE) * AVOIDANCE_FACTOR);
        }
        pool.release(self.ticket);
        *calls -= 1;
    }
}

impl Collector for Instances {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        for (service, ServicePool { pool, .. }) in lock(&self.pools).iter() {
            if let Some((address, stuck)) = pool.stuck(self.now()).next() {
                let cause = format!("the instance {address} of service://{service} {stuck}");
                let advice = "look at its log, or restart it; no health check has noticed";
                report.add(Condition::warning("backend_stuck", cause, advice).about("service", service));
            }
        }
    }
}
