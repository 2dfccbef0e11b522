//! The door: so many writes of a member's clients are under way at a time, and the others wait for their turn.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use node::Counter;
use tokio::sync::oneshot;

use super::lanes::{Lane, Lanes, Waiting};
use super::window::Window;

/// A lane takes nobody in whose first has waited for so long: longer than it takes to elect a leader, and less than
/// clients have patience.
const CROWDED_AFTER: Duration = Duration::from_secs(2);

/// And there is room for so many, all lanes together.
const WAITING_MAX: usize = 16_384;

/// See the module's description.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    state: Mutex<State>,
    /// Writes that were told to come another time.
    pub(crate) refused: Counter,
}

#[derive(Debug, Default)]
struct State {
    /// Its cost.
    under_way: u64,
    window: Window,
    /// Somebody waits here only while there is no room.
    lanes: Lanes<oneshot::Sender<Turn>>,
}

impl State {
    /// Whether there is room for who waits.
    fn has_room(&self) -> bool {
        self.window.has_room(self.under_way) || self.window.has_room_for_one(self.under_way, Instant::now())
    }
}

/// Leave to propose one write, which counts as under way until this is dropped.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Arc<Turns>,
    /// 0 once it is given back.
    cost: u64,
    /// For how long it was waited for.
    pub(crate) waited: Duration,
    /// Since when it has been under way, if it began by itself.
    by_itself_since: Option<Instant>,
}

impl Turns {
    /// Waits for a turn, `timeout` at most. `None`: too many wait. Cancel safe.
    pub(super) async fn next(
        self: &Arc<Turns>,
        cost: u64,
        lane: impl FnOnce() -> Lane,
        timeout: Duration,
    ) -> Option<Turn> {
        let coming = {
            let mut state = self.lock();
            if state.window.has_room(state.under_way) {
                return Some(self.turn(&mut state, cost));
            }
            let (lane, since) = (lane(), Instant::now());
            state.window.meet(&lane.0, since);
            if state.lanes.len() == 0 && state.window.has_room_for_one(state.under_way, since) {
                return Some(self.turn(&mut state, cost));
            }
            let is_crowded = state.lanes.since(&lane).is_some_and(|first| since - first > CROWDED_AFTER);
            if is_crowded || state.lanes.len() >= WAITING_MAX {
                self.refused.add(1);
                return None;
            }
            let (who, coming) = oneshot::channel();
            state.lanes.push(lane, Waiting { since, cost, who });
            coming
        };
        let turn = tokio::time::timeout(timeout, coming).await.ok().and_then(Result::ok);
        if turn.is_none() {
            self.refused.add(1);
        }
        turn
    }

    /// A turn that nobody had to wait for.
    fn turn(self: &Arc<Turns>, state: &mut State, cost: u64) -> Turn {
        state.under_way += cost;
        let by_itself_since = Window::tells(state.under_way).then(Instant::now);
        Turn { turns: self.clone(), cost, waited: Duration::ZERO, by_itself_since }
    }

    /// How many wait.
    pub(crate) fn waiting(&self) -> usize {
        self.lock().lanes.len()
    }

    /// Takes a turn back, and gives the next ones as far as there is room.
    fn give_back(self: &Arc<Turns>, mut cost: u64, mut took_by_itself: Option<Duration>) {
        loop {
            let next = {
                let mut state = self.lock();
                if let Some(took) = took_by_itself.take()
                    && Window::tells(state.under_way)
                {
                    state.window.learn(took);
                }
                state.under_way -= cost;
                if !state.has_room() {
                    return;
                }
                let Some(next) = state.lanes.pop() else { return };
                state.under_way += next.cost;
                next
            };
            let waited = next.since.elapsed();
            let turn = Turn { turns: self.clone(), cost: next.cost, waited, by_itself_since: None };
            // Who has gone away gives their turn back, here and not by its drop: they may be many.
            cost = next.who.send(turn).map_or_else(|mut unused| std::mem::take(&mut unused.cost), |()| 0);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if self.cost > 0 {
            self.turns.give_back(self.cost, self.by_itself_since.map(|since| since.elapsed()));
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

    fn lane() -> Lane {
        (Tenant::Server, Priority::Normal)
    }

    /// Longer than anybody should wait.
    fn long_ago() -> Instant {
        Instant::now().checked_sub(2 * CROWDED_AFTER).expect("the machine has run for some seconds")
    }

    async fn next(turns: &Arc<Turns>, timeout: Duration) -> Option<Turn> {
        turns.next(1, lane, timeout).await
    }

    /// Takes all the room that there is.
    async fn fill(turns: &Arc<Turns>) -> Turn {
        turns.next(COST_MAX, lane, MINUTE).await.expect("there is room")
    }

    /// Whether something takes time. It is given up then.
    async fn waits(future: impl Future) -> bool {
        let mut future = pin!(future);
        poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending())).await
    }

    async fn until_waiting(turns: &Turns, count: usize) {
        while turns.waiting() < count {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn who_waits_gets_the_room_that_others_leave() {
        let turns = Arc::<Turns>::default();
        let all = fill(&turns).await;
        let waiting: Vec<_> = (0..3 * COST_MAX)
            .map(|_| {
                let turns = turns.clone();
                tokio::spawn(async move { drop(next(&turns, MINUTE).await.expect("its turn comes")) })
            })
            .collect();
        until_waiting(&turns, 3 * COST_MAX as usize).await;
        drop(all);
        for one in waiting {
            one.await.expect("nobody panics");
        }
        assert_eq!((turns.waiting(), turns.lock().under_way, turns.refused.get()), (0, 0, 0));
    }

    #[tokio::test]
    async fn who_goes_away_leaves_no_gap() {
        let turns = Arc::<Turns>::default();
        let all = fill(&turns).await;
        for _ in 0..10_000 {
            assert!(waits(next(&turns, MINUTE)).await);
        }
        let last = tokio::spawn({
            let turns = turns.clone();
            async move { next(&turns, MINUTE).await.is_some() }
        });
        until_waiting(&turns, 10_001).await;
        drop(all);
        assert!(last.await.expect("no panic"));
        assert_eq!((turns.waiting(), turns.lock().under_way), (0, 0));
    }

    #[tokio::test]
    async fn who_comes_to_a_crowd_is_served_before_more_of_it() {
        let turns = Arc::<Turns>::default();
        let crowd = || (Tenant::User("crowd".into()), Priority::Normal);
        let mut under_way = Vec::new();
        for _ in 0..COST_MAX {
            under_way.push(turns.next(1, crowd, MINUTE).await.expect("nobody else is there"));
        }
        let modest = tokio::spawn({
            let turns = turns.clone();
            async move { next(&turns, MINUTE).await.is_some() }
        });
        until_waiting(&turns, 1).await;
        under_way.truncate(COST_MIN as usize);
        assert!(waits(turns.next(1, crowd, MINUTE)).await);
        assert_eq!(turns.waiting(), 2);
        under_way.pop();
        assert!(modest.await.expect("no panic"));
    }

    #[tokio::test]
    async fn what_others_made_slow_is_no_reason_for_more_at_a_time() {
        let turns = Arc::<Turns>::default();
        let mut first = next(&turns, MINUTE).await.expect("there is room");
        first.by_itself_since = Some(long_ago());
        let all = fill(&turns).await;
        drop(first);
        drop(all);
        assert_eq!(turns.lock().window, Window::default());
        let mut by_itself = next(&turns, MINUTE).await.expect("there is room");
        by_itself.by_itself_since = Some(long_ago());
        drop(by_itself);
        assert_ne!(turns.lock().window, Window::default());
    }

    #[tokio::test]
    async fn who_could_not_be_served_in_time_is_told_at_once() {
        let turns = Arc::<Turns>::default();
        let _all = fill(&turns).await;
        let (who, _coming) = oneshot::channel();
        turns.lock().lanes.push(lane(), Waiting { since: long_ago(), cost: 1, who });
        assert!(next(&turns, MINUTE).await.is_none());
        assert_eq!(turns.refused.get(), 1);
        let in_another_lane = turns.next(1, || (Tenant::Server, Priority::High), MINUTE);
        assert!(waits(in_another_lane).await);
    }
}
