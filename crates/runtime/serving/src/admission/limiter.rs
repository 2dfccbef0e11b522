//! Limits the writes in flight at a member. The others wait in a fair queue, each until its own deadline.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use metrics::Counter;
use tokio::sync::oneshot;
use types::sync::lock;
use write_queue::{Place, WaitQueue, Waiter};

use super::clock::Clock;
use super::tenant::Flow;
use super::window::Window;

/// The most waiters of all flows together. One connection can open any number of streams, and etcd too refuses a crowd.
const WAITING_MAX: usize = 16_384;

/// Grants [`Permit`]s for writes.
#[derive(Debug, Default)]
pub struct Limiter {
    clock: Clock,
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
    queue: WaitQueue<Waiting, Flow>,
}

impl State {
    /// Whether a waiter may be admitted.
    fn has_room(&self) -> bool {
        self.window.has_room(self.in_flight) || self.window.has_room_for_one(self.in_flight, Instant::now())
    }
}

#[derive(Debug)]
struct Waiting {
    cost: u64,
    /// Of its priority.
    cost_factor: u64,
    granted: oneshot::Sender<Permit>,
}

impl Waiter for Waiting {
    fn has_left(&self) -> bool {
        self.granted.is_closed()
    }

    fn cost(&self) -> u64 {
        self.cost.saturating_mul(self.cost_factor)
    }
}

/// Withdraws a write that is dropped before its turn: its client has left, or its deadline has passed.
struct Wait<'a> {
    limiter: &'a Limiter,
    flow: Flow,
    place: Place,
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.limiter.lock().queue.withdraw(self.limiter.clock.now(), &self.flow, self.place);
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
        let (_wait, permit) = {
            let mut state = self.lock();
            if state.window.has_room(state.in_flight) {
                return Some(self.permit(&mut state, cost));
            }
            let (flow, since) = (flow(), Instant::now());
            state.window.record_tenant(&flow.0, since);
            if state.queue.is_empty() && state.window.has_room_for_one(state.in_flight, since) {
                return Some(self.permit(&mut state, cost));
            }
            if state.queue.len() >= WAITING_MAX {
                self.refused.add(1);
                return None;
            }
            let (granted, permit) = oneshot::channel();
            let waiting = Waiting { cost, cost_factor: flow.1.cost_factor(), granted };
            let place = state.queue.push(flow.clone(), self.clock.now(), waiting);
            (Wait { limiter: self, flow, place }, permit)
        };
        let permit = tokio::time::timeout(timeout, permit).await.ok().and_then(Result::ok);
        if permit.is_none() {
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
            let (next, waited) = {
                let mut state = self.lock();
                if let Some(took) = sample.take()
                    && Window::is_unloaded(state.in_flight)
                {
                    state.window.record_latency(took);
                }
                state.in_flight -= cost;
                if state.queue.is_empty() || !state.has_room() {
                    return;
                }
                let now = self.clock.now();
                let Some((next, place)) = state.queue.pop(now, |_| true) else { return };
                state.in_flight += next.cost;
                (next, now.since(place.since))
            };
            let permit = Permit { limiter: self.clone(), cost: next.cost, waited, sample_start: None };
            // A cancelled waiter's permit is released by this loop: `drop` would recurse once for each.
            cost =
                next.granted.send(permit).map_or_else(|mut unused| std::mem::take(&mut unused.cost), |()| 0);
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
        assert_eq!(limiter.waiting(), 0);
        until_waiting(&limiter, 1).await;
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
        assert!(next(&limiter, Duration::from_secs(1)).await.is_none());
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
        assert_eq!(limiter.waiting(), 1);
        in_flight.pop();
        assert!(modest.await.expect("no panic"));
    }

    #[sim_test::test]
    async fn a_higher_priority_gets_eight_times_the_turns() {
        let limiter = Arc::<Limiter>::default();
        let all = fill(&limiter).await;
        let served = Arc::new(Mutex::new(Vec::new()));
        let mut clients = tokio::task::JoinSet::new();
        for priority in [Priority::Low, Priority::Normal, Priority::High].repeat(100) {
            let (limiter, served) = (limiter.clone(), served.clone());
            clients.spawn(async move {
                let _permit = limiter.acquire(COST_MAX, || (Tenant::Server, priority), MINUTE).await;
                lock(&served).push(priority);
            });
        }
        until_waiting(&limiter, 300).await;
        drop(all);
        clients.join_all().await;
        let turns = |priority| lock(&served)[..73].iter().filter(|it| **it == priority).count();
        assert_eq!([Priority::High, Priority::Normal, Priority::Low].map(turns), [64, 8, 1]);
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
        let mut older = pin!(next(&limiter, MINUTE));
        assert!(waits(older.as_mut()).await);
        tokio::time::sleep(MINUTE / 2).await;
        assert!(waits(next(&limiter, MINUTE)).await);
        assert_eq!(limiter.refused.get(), 0);
    }
}
