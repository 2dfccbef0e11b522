//! Compares the policies in a discrete-event simulation with one bad backend.
//!
//! Requests arrive as a Poisson process with random keys. A backend takes half to one and a half times the mean latency,
//! however many requests it has.
//! There are no retries, so every failure reaches a client.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{Rng, Time};

use crate::{Member, Outcome, OutlierConfig, Policy, Pool, PoolConfig, Query, Ticket};

/// The requests in flight at each backend if all are well and get the same share.
const LOAD_PER_BACKEND: f64 = 2.0;
/// When a client gives up on a frozen backend.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
const SLOWDOWN: u32 = 10;
const FAILURE_LATENCY: Duration = Duration::from_millis(1);
/// The index of the backend that has the fault.
const FAULTY: usize = 0;

/// What is wrong with one of the backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nothing.
    None,
    /// It takes ten times as long.
    Slow,
    /// It fails every request after 1 ms.
    Failing,
    /// It answers nothing after the first tenth of the run, and its health check keeps passing.
    Frozen,
}

/// The parameters of one run.
#[derive(Clone, Copy, Debug)]
pub struct Experiment {
    /// How many backends there are, at least 1.
    pub backends: usize,
    /// How many requests are sent, at least 1.
    pub requests: usize,
    /// The mean latency of a healthy backend.
    pub latency: Duration,
    /// Whether outliers are ejected.
    pub ejection: bool,
    /// The same seed gives the same figures.
    pub seed: u64,
}

/// What clients saw.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The share of requests that went to the faulty backend, from 0 to 1.
    pub faulty_share: f64,
    /// The share of requests that failed.
    pub error_share: f64,
    /// The mean latency.
    pub mean: Duration,
    /// The 99th percentile of latency.
    pub p99: Duration,
}

impl Experiment {
    /// Runs one policy against one fault.
    pub fn run(&self, policy: Policy, fault: Fault) -> Figures {
        let (mut pool, mut rng, mut now) = (self.pool(policy), Rng::keyed(self.seed, &[1]), Time::default());
        let mut in_flight: BTreeMap<(Time, usize), (Ticket, Outcome)> = BTreeMap::new();
        let (mut latencies, mut faulty, mut errors) = (Vec::with_capacity(self.requests), 0, 0);
        for number in 0..self.requests {
            now = now + self.gap(&mut rng);
            while let Some(due) = in_flight.first_entry().filter(|entry| entry.key().0 <= now) {
                let ((end, _), (ticket, outcome)) = due.remove_entry();
                pool.report(end, ticket, outcome);
                pool.release(ticket);
            }
            let query = Query { hash: rng.next_u64(), excluded: &[] };
            let (ticket, &index) = pool.pick(now, query).expect("every backend is healthy");
            let is_faulty = index == FAULTY && (fault != Fault::Frozen || number >= self.requests / 10);
            let (latency, outcome) =
                respond(if is_faulty { fault } else { Fault::None }, self.latency, &mut rng);
            faulty += usize::from(is_faulty);
            errors += usize::from(outcome != Outcome::Success);
            latencies.push(latency);
            in_flight.insert((now + latency, number), (ticket, outcome));
        }
        let count = self.requests as f64;
        Figures {
            faulty_share: faulty as f64 / count,
            error_share: errors as f64 / count,
            mean: latencies.iter().sum::<Duration>().div_f64(count),
            p99: *latencies.select_nth_unstable(self.requests * 99 / 100).1,
        }
    }

    fn pool(&self, policy: Policy) -> Pool<usize> {
        let config = PoolConfig {
            policy,
            outlier: self.ejection.then(OutlierConfig::default),
            ..PoolConfig::default()
        };
        let mut pool = Pool::new(config, Time::default(), Rng::keyed(self.seed, &[0]));
        for index in 0..self.backends {
            let member = Member::new(format!("backend-{index}"), 1);
            pool.upsert(Time::default(), member, index);
        }
        pool
    }

    /// The exponentially distributed time between two requests.
    fn gap(&self, rng: &mut Rng) -> Duration {
        let uniform = rng.between(1, 1 << 53) as f64 / (1u64 << 53) as f64;
        let rate = LOAD_PER_BACKEND / self.latency.as_secs_f64() * self.backends as f64;
        Duration::from_secs_f64(libm::fabs(libm::log(uniform)) / rate)
    }
}

fn respond(fault: Fault, mean: Duration, rng: &mut Rng) -> (Duration, Outcome) {
    let mean_us = mean.as_micros() as u64;
    let latency = Duration::from_micros(rng.between(mean_us / 2, mean_us * 3 / 2));
    match fault {
        Fault::None => (latency, Outcome::Success),
        Fault::Slow => (latency * SLOWDOWN, Outcome::Success),
        Fault::Frozen => (CLIENT_TIMEOUT, Outcome::Cancelled),
        Fault::Failing => (FAILURE_LATENCY, Outcome::Failure),
    }
}
