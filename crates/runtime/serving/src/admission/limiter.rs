//! Limits the writes in flight at a member. The others wait in a fair queue, each until its own deadline.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use metrics::Counter;
use tokio::sync::oneshot;
use types::Time;
use types::sync::lock;
use write_queue::Order;

use super::fair_queue::{FairQueue, Flow, Waiter};
use super::window::Window;

/// The most waiters of all flows together.
const WAITING_MAX: usize = 16_384;

/// Grants [`Permit`]s for writes.
#[derive(Debug, Default)]
pub struct Limiter {
    state: Mutex<State>,
    /// Writes that got no permit.
    pub refused: Counter,
}

#[derive(Debug, Default)]
struct State {
    /// The cost of all permits.
    in_flight: u64,
    window: Window,
    /// Empty unless the window is full.
    queue: FairQueue<oneshot::Sender<Permit>>,
    order: Order,
    /// How many newer waiters have been served since an oldest one was.
    overtaken: u32,
    /// Time zero of `order`.
    origin: Option<Instant>,
}

impl State {
    /// Whether a waiter may be admitted.
    fn has_room(&self) -> bool {
        self.window.has_room(self.in_flight) || self.window.has_room_for_one(self.in_flight, Instant::now())
    }

    fn time(&mut self, instant: Instant) -> Time {
        Time(0) + instant.duration_since(*self.origin.get_or_insert(instant))
    }

    /// Each tenant's waiters are served in the same order as in the queue before the log.
    fn pop(&mut self) -> Option<Waiter<oneshot::Sender<Permit>>> {
        let instant = (self.queue.len() > 0).then(Instant::now)?;
        let now = self.time(instant);
        let State { queue, order, overtaken, .. } = self;
        queue.pop(|oldest| {
            if oldest.value.is_closed() {
                return true;
            }
            let serves_oldest =
                order.serves_oldest(now, now - instant.duration_since(oldest.since), *overtaken);
            *overtaken = if serves_oldest { 0 } else { *overtaken + 1 };
            serves_oldest
        })
    }
}

/// A write in the queue. Dropping it before its turn means that its client has left, or that its deadline has passed.
struct Wait<'a> {
    limiter: &'a Limiter,
    since: Instant,
    has_turn: bool,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        if !self.has_turn {
            let mut state = self.limiter.lock();
            let now = state.time(Instant::now());
            state.order.note_departure(now, self.since.elapsed());
        }
    }
}

/// Allows one write, which counts as in flight until this is dropped.
#[derive(Debug)]
pub struct Permit {
    limiter: Arc<Limiter>,
    /// 0 once it is released.
    cost: u64,
    /// How long the write was queued.
    pub waited: Duration,
    /// When it was granted, if the member was unloaded then.
    sample_start: Option<Instant>,
}

impl Limiter {
    /// Waits up to `timeout` for a permit; `None` after that, or if the queue is full. `flow` is only called under load. Cancel safe.
    pub async fn acquire(
        self: &Arc<Limiter>,
        cost: u64,
        flow: impl FnOnce() -> Flow,
        timeout: Duration,
    ) -> Option<Permit> {
        let (granted, since) = {
            let mut state = self.lock();
            if state.window.has_room(state.in_flight) {
                return Some(self.permit(&mut state, cost));
            }
            let (flow, since) = (flow(), Instant::now());
            state.window.record_tenant(&flow.0, since);
            if state.queue.len() == 0 && state.window.has_room_for_one(state.in_flight, since) {
                return Some(self.permit(&mut state, cost));
            }
            if state.queue.len() >= WAITING_MAX {
                self.refused.add(1);
                return None;
            }
            let (value, granted) = oneshot::channel();
            state.origin.get_or_insert(since);
            state.queue.push(flow, Waiter { since, cost, value });
            (granted, since)
        };
        let mut wait = Wait { limiter: self, since, has_turn: false };
        let permit = tokio::time::timeout(timeout, granted).await.ok().and_then(Result::ok);
        wait.has_turn = permit.is_some();
        if !wait.has_turn {
            self.refused.add(1);
        }
        permit
    }

    /// A permit that is granted without waiting.
    fn permit(self: &Arc<Limiter>, state: &mut State, cost: u64) -> Permit {
        state.in_flight += cost;
        let sample_start = Window::is_unloaded(state.in_flight).then(Instant::now);
        Permit { limiter: self.clone(), cost, waited: Duration::ZERO, sample_start }
    }

    /// The number of queued writes.
    pub fn waiting(&self) -> usize {
        self.lock().queue.len()
    }

    /// Releases a permit, and grants as many new ones as fit.
    fn release(self: &Arc<Limiter>, mut cost: u64, mut sample: Option<Duration>) {
        loop {
            let next = {
                let mut state = self.lock();
                if let Some(took) = sample.take()
                    && Window::is_unloaded(state.in_flight)
                {
                    state.window.record_latency(took);
                }
                state.in_flight -= cost;
                if !state.has_room() {
                    return;
                }
                let Some(next) = state.pop() else { return };
                state.in_flight += next.cost;
                next
            };
            let waited = next.since.elapsed();
            let permit = Permit { limiter: self.clone(), cost: next.cost, waited, sample_start: None };
            // A cancelled waiter's permit is released by this loop: `drop` would recurse once for each.
            cost = next.value.send(permit).map_or_else(|mut unused| std::mem::take(&mut unused.cost), |()| 0);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.cost > 0 {
            self.limiter.release(self.cost, self.sample_start.map(|since| since.elapsed()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;
    use crate::admission::window::{COST_MAX, COST_MIN};
    use crate::admission::{Priority, Tenant};

    const MINUTE: Duration = Duration::from_secs(60);

    fn flow() -> Flow {
        (Tenant::Server, Priority::Normal)
    }

    fn long_ago() -> Instant {
        Instant::now().checked_sub(Duration::from_secs(4)).expect("the machine has run for some seconds")
    }

    async fn next(limiter: &Arc<Limiter>, timeout: Duration) -> Option<Permit> {
        limiter.acquire(1, flow, timeout).await
    }

    /// Takes all the room that there is.
    async fn fill(limiter: &Arc<Limiter>) -> Permit {
        limiter.acquire(COST_MAX, flow, MINUTE).await.expect("there is room")
    }

    /// Whether something takes time. It is given up then.
    async fn waits(future: impl Future) -> bool {
        let mut future = pin!(future);
        poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending())).await
    }

    async fn until_waiting(limiter: &Limiter, count: usize) {
        while limiter.waiting() < count {
            tokio::task::yield_now().await;
        }
    }

    #[sim_test::test]
    async fn who_waits_gets_the_room_that_others_leave() {
        let limiter = Arc::<Limiter>::default();
        let all = fill(&limiter).await;
        let waiting: Vec<_> = (0..3 * COST_MAX)
            .map(|_| {
                let limiter = limiter.clone();
                tokio::spawn(async move { drop(next(&limiter, MINUTE).await.expect("its turn comes")) })
            })
            .collect();
        until_waiting(&limiter, 3 * COST_MAX as usize).await;
        drop(all);
        for one in waiting {
            one.await.expect("nobody panics");
        }
        assert_eq!((limiter.waiting(), limiter.lock().in_flight, limiter.refused.get()), (0, 0, 0));
    }

    #[sim_test::test]
    async fn who_goes_away_leaves_no_gap() {
        let limiter = Arc::<Limiter>::default();
        let all = fill(&limiter).await;
        for _ in 0..10_000 {
            assert!(waits(next(&limiter, MINUTE)).await);
        }
        let last = tokio::spawn({
            let limiter = limiter.clone();
            async move { next(&limiter, MINUTE).await.is_some() }
        });
        until_waiting(&limiter, 10_001).await;
        drop(all);
        assert!(last.await.expect("no panic"));
        assert_eq!((limiter.waiting(), limiter.lock().in_flight), (0, 0));
    }

    #[sim_test::test]
    async fn after_others_have_given_up_the_newest_goes_first_and_the_older_is_still_served() {
        let limiter = Arc::<Limiter>::default();
        let all = fill(&limiter).await;
        let mut older = pin!(limiter.acquire(COST_MAX, flow, MINUTE));
        let mut newer = pin!(limiter.acquire(COST_MAX, flow, MINUTE));
        assert!(waits(older.as_mut()).await && waits(newer.as_mut()).await);
        // A departure in the future stays recent, however slowly the test runs.
        limiter.lock().order.note_departure(Time(u64::MAX), MINUTE);
        drop(all);
        assert!(waits(older.as_mut()).await);
        assert!(newer.await.is_some());
        assert!(older.await.is_some());
    }

    #[sim_test::test]
    async fn who_comes_to_a_crowd_is_served_before_more_of_it() {
        let limiter = Arc::<Limiter>::default();
        let crowd = || (Tenant::User("crowd".into()), Priority::Normal);
        let mut in_flight = Vec::new();
        for _ in 0..COST_MAX {
            in_flight.push(limiter.acquire(1, crowd, MINUTE).await.expect("nobody else is there"));
        }
        let modest = tokio::spawn({
            let limiter = limiter.clone();
            async move { next(&limiter, MINUTE).await.is_some() }
        });
        until_waiting(&limiter, 1).await;
        in_flight.truncate(COST_MIN as usize);
        assert!(waits(limiter.acquire(1, crowd, MINUTE)).await);
        assert_eq!(limiter.waiting(), 2);
        in_flight.pop();
        assert!(modest.await.expect("no panic"));
    }

    #[sim_test::test]
    async fn what_others_made_slow_is_no_reason_for_more_at_a_time() {
        let limiter = Arc::<Limiter>::default();
        let mut first = next(&limiter, MINUTE).await.expect("there is room");
        first.sample_start = Some(long_ago());
        let all = fill(&limiter).await;
        drop(first);
        drop(all);
        assert_eq!(limiter.lock().window, Window::default());
        let mut base_latency = next(&limiter, MINUTE).await.expect("there is room");
        base_latency.sample_start = Some(long_ago());
        drop(base_latency);
        assert_ne!(limiter.lock().window, Window::default());
    }

    #[sim_test::test]
    async fn a_long_wait_of_others_refuses_nobody() {
        let limiter = Arc::<Limiter>::default();
        let _all = fill(&limiter).await;
        let (value, _coming) = oneshot::channel();
        limiter.lock().queue.push(flow(), Waiter { since: long_ago(), cost: 1, value });
        assert!(waits(next(&limiter, MINUTE)).await);
        assert_eq!(limiter.refused.get(), 0);
    }
}
