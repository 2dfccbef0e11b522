//! Refuses a saga that could not finish in time, and reports the queue of calls.
//!
//! Any member accepts sagas, but only the leader has the queue. While calls wait, it sends its estimates to the others. So a submit
//! needs no further round trip, and an ordinary day has no such messages.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics::Counter;
use rpc::{Codec, Method};
use saga_core::{Destination, Estimate, Limits, Overloaded, Transaction};
use service_kit::Host;
use serving::health::Condition;
use serving::prometheus::Text;
use sim_hooks::reached;
use tokio::time::{Instant, sleep};
use types::ColdSort;
use types::sync::lock;

use crate::queue::CallQueue;

const SHARE: Method<Vec<(Destination, Estimate)>, ()> = Method::new("dtm-queue", Codec::JSON, Codec::EMPTY);
/// The other members admit all that arrives between two messages, so this must be short beside a time-out.
const SHARE_EVERY: Duration = Duration::from_millis(100);
/// Bounds a message. The destinations with the longest waits are kept.
const SHARED_MAX: usize = 1024;
/// The estimates of a leader that has fallen silent refuse nothing after this long.
const HEARD_FOR: Duration = Duration::from_secs(1);
/// The mean time to store an answer follows about this many of the latest.
const SMOOTHING: u32 = 16;
/// A burst, or the backlog that a new leader takes over, is usually worked off sooner.
const QUEUE_AGE_MAX: Duration = Duration::from_secs(10);
/// Refusals keep the queue young, so they are reported too. That must last from one look of the monitoring to its next.
const REFUSAL_REPORTED_FOR: Duration = Duration::from_secs(30);

pub(crate) struct Admission {
    /// Empty unless this member leads.
    pub queue: CallQueue,
    /// The mean time from an answer until it is stored, and the saga's next call can be queued.
    store_time: Mutex<Duration>,
    heard: Mutex<Option<Heard>>,
    refused: Counter,
    last_refusal: Mutex<Option<(Instant, Overloaded)>>,
}

/// The leader's last message.
struct Heard {
    at: Instant,
    estimates: BTreeMap<Destination, Estimate>,
}

impl Admission {
    pub(crate) fn start(host: &Host, limits: Limits) -> Arc<Admission> {
        let admission = Arc::new(Admission::new(limits));
        let served = admission.clone();
        host.serve_peers(&SHARE, move |estimates| {
            served.hear(estimates);
            std::future::ready(Ok(()))
        });
        admission
    }

    pub(crate) fn admit(&self, saga: &Transaction, time_limit: Duration) -> Result<(), Overloaded> {
        if self.queue.has_backlog() {
            return self.queue.read(|scheduler, now| {
                saga.admit(time_limit, &|lane| self.with_store_time(scheduler.estimate(now, lane)))
            });
        }
        match &*lock(&self.heard) {
            Some(Heard { at, estimates }) if at.elapsed() < HEARD_FOR => {
                let verdict =
                    saga.admit(time_limit, &|lane| estimates.get(lane).copied().unwrap_or_default());
                reached!("a follower refuses a saga by its leader's queue", if verdict.is_err());
                verdict
            }
            _ => Ok(()),
        }
    }

    /// Counts a refusal that a client gets. A request may be planned, and so be judged, more than once.
    pub(crate) fn count_refusal(&self, refusal: &Overloaded) {
        reached!("a saga is refused because it could not finish in time");
        self.refused.add(1);
        *lock(&self.last_refusal) = Some((Instant::now(), refusal.clone()));
    }

    pub(crate) fn count_store_time(&self, took: Duration) {
        let mut mean = lock(&self.store_time);
        *mean = (*mean * (SMOOTHING - 1) + took) / SMOOTHING;
    }

    /// The leader's part. It never returns.
    pub(crate) async fn share_estimates(&self, host: &Host) {
        loop {
            self.queue.wait_for_backlog().await;
            while self.queue.has_backlog() {
                let estimates = self.estimates();
                // The next message replaces this one, so a member that is slow is not waited for.
                tokio::join!(host.ask_peers(&SHARE, &estimates, SHARE_EVERY), sleep(SHARE_EVERY));
            }
            host.ask_peers(&SHARE, &Vec::new(), SHARE_EVERY).await;
        }
    }

    pub(crate) fn write_metrics(&self, text: &mut Text) {
        let (calls, age) = self.queue.read(|scheduler, now| {
            let backlogs = scheduler.backlogs(now);
            backlogs.fold((0, Duration::ZERO), |(calls, age), lane| (calls + lane.calls, age.max(lane.age)))
        });
        text.gauge("althing_dtm_queued_calls", "Calls of dtm transactions that wait for their turn.", calls);
        text.gauge(
            "althing_dtm_queue_age_seconds",
            "How long the oldest of the queued calls has waited.",
            age.as_secs_f64(),
        );
        text.counter(
            "althing_dtm_refused_total",
            "Sagas that this member refused because they could not have finished in time.",
            self.refused.get(),
        );
    }

    pub(crate) fn condition(&self) -> Option<Condition> {
        let (cause, address) = self.old_queue().or_else(|| self.recent_refusal())?;
        let advice = "if the service can take more calls at a time, raise --saga-calls-per-destination; otherwise make it faster";
        // The address is a part of some user's URLs.
        Some(Condition::warning("sagas_overloaded", format!("{cause}, at {address}"), advice).for_root(cause))
    }

    fn new(limits: Limits) -> Admission {
        Admission {
            queue: CallQueue::new(limits),
            store_time: Mutex::default(),
            heard: Mutex::default(),
            refused: Counter::default(),
            last_refusal: Mutex::default(),
        }
    }

    /// A step is a call and a write. With slow disks or busy members, the writes take much of a saga's time.
    fn with_store_time(&self, estimate: Estimate) -> Estimate {
        Estimate { call_time: estimate.call_time + *lock(&self.store_time), ..estimate }
    }

    fn hear(&self, estimates: Vec<(Destination, Estimate)>) {
        *lock(&self.heard) = Some(Heard { at: Instant::now(), estimates: estimates.into_iter().collect() });
    }

    fn estimates(&self) -> Vec<(Destination, Estimate)> {
        let mut estimates: Vec<_> = self.queue.read(|scheduler, now| {
            scheduler
                .estimates(now)
                .map(|(destination, estimate)| (destination.clone(), self.with_store_time(estimate)))
                .collect()
        });
        estimates.cold_sort_by(|(_, a), (_, b)| b.wait.cmp(&a.wait));
        estimates.truncate(SHARED_MAX);
        estimates
    }

    /// A cause, and the address that it concerns.
    fn old_queue(&self) -> Option<(String, String)> {
        self.queue.read(|scheduler, now| {
            let oldest = scheduler
                .backlogs(now)
                .filter(|lane| lane.age > QUEUE_AGE_MAX)
                .max_by_key(|lane| lane.age)?;
            let cause = format!(
                "a saga's call has waited {} s for its turn, in a queue of {}",
                oldest.age.as_secs(),
                oldest.calls
            );
            Some((cause, oldest.destination.address.clone()))
        })
    }

    fn recent_refusal(&self) -> Option<(String, String)> {
        let (_, refusal) =
            lock(&self.last_refusal).clone().filter(|(at, _)| at.elapsed() < REFUSAL_REPORTED_FOR)?;
        let cause = format!(
            "sagas are refused, since they would wait {:.1} s for their turn",
            refusal.wait.as_secs_f64()
        );
        Some((cause, refusal.address))
    }
}

#[cfg(test)]
mod tests {
    use saga_core::{Status, Target};
    use serde_json::json;

    use super::*;
    use crate::tests::transaction;

    const LIMIT: Duration = Duration::from_secs(10);

    #[sim_test::test]
    async fn slow_writes_leave_a_saga_less_time_to_wait() {
        let leader = Admission::new(Limits::for_destination(1));
        let saga = transaction("saga", 1, json!({}), Status::Submitted);
        let _places = [(); 2].map(|()| leader.queue.enter(saga.call_for(Target::Forward(0))));
        sleep(Duration::from_secs(2)).await;
        assert!(leader.admit(&saga, LIMIT).is_ok());
        for _ in 0..100 {
            leader.count_store_time(LIMIT / 2);
        }
        assert!(leader.admit(&saga, LIMIT).is_err());
    }

    #[sim_test::test]
    async fn a_follower_judges_as_its_leader_does_until_that_falls_silent() {
        let [leader, follower] = [(); 2].map(|()| Admission::new(Limits::for_destination(1)));
        let saga = transaction("saga", 1, json!({}), Status::Submitted);
        let _places = [(); 2].map(|()| leader.queue.enter(saga.call_for(Target::Forward(0))));
        for (waited, is_admitted) in [(Duration::from_secs(1), true), (LIMIT / 2, false)] {
            sleep(waited).await;
            follower.hear(leader.estimates());
            assert_eq!([&leader, &follower].map(|it| it.admit(&saga, LIMIT).is_ok()), [is_admitted; 2]);
        }
        sleep(HEARD_FOR).await;
        assert!(follower.admit(&saga, LIMIT).is_ok());
    }
}
