//! Keeps a service's new work out of the runtime's queue while its clients give up.
//!
//! A service parses, plans and coordinates on the clients' threads before anything reaches a shard's queue. The runtime runs tasks in
//! order, so if it begins more than it can finish, every request is late, renewals included. While clients leave, new work therefore
//! begins one request at a time, each after the tasks that were ready before it. On idle threads such a turn takes microseconds.
//!
//! Nothing is refused. A turn ends when the work begins, so work that waits for a hung database keeps nobody out.

use std::sync::Mutex;

use sim_hooks::reached;
use tokio::sync::oneshot;
use types::Time;
use types::sync::lock;
use write_queue::{Place, WaitQueue, Waiter};

use super::clock::Clock;

/// The new requests of one service.
#[derive(Debug, Default)]
pub struct Intake {
    clock: Clock,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    queue: WaitQueue<Waiting>,
    /// The request that has the turn. Nobody waits while it is `None`.
    holder: Option<Place>,
}

/// When a request waits for the turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Waits {
    /// Only if a client has just left, and only until the request has waited longer than that client did.
    WhileClientsLeave,
    /// Also if no client has been seen to leave. A crowd of such requests would delay the reads that notice a departure.
    Always,
}

/// Dropping it lets its request go on.
#[derive(Debug)]
struct Waiting {
    turn: oneshot::Sender<()>,
    waits: Waits,
}

impl Waiter for Waiting {
    fn has_left(&self) -> bool {
        self.turn.is_closed()
    }
}

/// A request that has arrived. Dropping it without [`finish`](Ticket::finish) means that its client has left.
#[derive(Debug)]
#[must_use]
pub struct Ticket<'a> {
    intake: &'a Intake,
    since: Time,
    /// `None` if it has not had to wait.
    place: Option<Place>,
    is_finished: bool,
}

impl Intake {
    /// Returns when a new request may begin. Cancel safe.
    pub async fn enter(&self) -> Ticket<'_> {
        self.enter_after(Waits::WhileClientsLeave, tokio::task::yield_now()).await
    }

    /// The same, but a request that needs a turn keeps it until `pause` has ended.
    pub(crate) async fn enter_after(&self, waits: Waits, pause: impl Future<Output = ()>) -> Ticket<'_> {
        let since = self.clock.now();
        let queued = lock(&self.state).arrive(since, waits);
        let place = queued.as_ref().map(|(place, _)| *place);
        let ticket = Ticket { intake: self, since, place, is_finished: false };
        if let Some((place, turn)) = queued {
            reached!("a service's new work waits for the threads");
            turn.await.ok();
            pause.await;
            lock(&self.state).end_turn(self.clock.now(), place);
        }
        ticket
    }
}

impl State {
    /// `None` if the request need not wait.
    fn arrive(&mut self, now: Time, waits: Waits) -> Option<(Place, oneshot::Receiver<()>)> {
        if waits == Waits::WhileClientsLeave && !self.queue.has_recent_departure(now) {
            return None;
        }
        let (sender, turn) = oneshot::channel();
        let place = self.queue.push((), now, Waiting { turn: sender, waits });
        self.pass_turn(now);
        Some((place, turn))
    }

    /// Passes the turn on, if the request at `place` has it.
    fn end_turn(&mut self, now: Time, place: Place) {
        self.holder.take_if(|holder| *holder == place);
        self.pass_turn(now);
    }

    fn pass_turn(&mut self, now: Time) {
        while let Some((waiting, place)) = self.queue.pop(now, |_| self.holder.is_none()) {
            // Work for a client that waits is not wasted, so it needs no turn. Turns are rare if another port keeps the threads busy.
            if waiting.waits == Waits::Always || !self.queue.has_outlasted(now, place.since) {
                self.holder = Some(place);
            }
        }
    }
}

impl Ticket<'_> {
    /// Notes that the client has waited for `reply`, and returns it.
    pub fn finish<T>(mut self, reply: T) -> T {
        self.is_finished = true;
        reply
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        if !self.is_finished {
            let now = self.intake.clock.now();
            let mut state = lock(&self.intake.state);
            state.queue.note_departure(now, self.since);
            if let Some(place) = self.place {
                state.queue.withdraw(now, &(), place);
                state.end_turn(now, place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::task::{JoinSet, yield_now};
    use tokio::time::{Instant, sleep_until, timeout_at};

    use super::*;

    #[sim_test::test]
    async fn nobody_waits_unless_a_client_has_just_left() {
        let intake = Intake::default();
        let mut tickets: Vec<_> = (0..100).map(|_| intake.enter().now_or_never().unwrap()).collect();

        drop(tickets.pop());
        assert!(intake.enter().now_or_never().is_none());
        // The request above has left while it had the turn.
        intake.enter().await.finish(());

        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(intake.enter().now_or_never().is_some());
    }

    /// The thread can do 100 jobs a second. For ten seconds it gets 300, and every hundredth client waits for long.
    #[sim_test::test]
    async fn a_saturated_thread_does_useful_work_and_serves_the_clients_that_wait() {
        let intake = Arc::new(Intake::default());
        let began = Instant::now();
        let mut clients = JoinSet::new();
        for number in 0..3_000 {
            let intake = intake.clone();
            let sent_at = began + Duration::from_secs(number) / 300;
            let is_patient = number % 100 == 0;
            let deadline = sent_at + Duration::from_secs(if is_patient { 10 } else { 1 });
            clients.spawn(async move {
                sleep_until(sent_at).await;
                let job = async {
                    let ticket = intake.enter().await;
                    for _ in 0..5 {
                        std::thread::sleep(Duration::from_millis(2));
                        yield_now().await;
                    }
                    ticket.finish(Instant::now() < deadline)
                };
                let is_served = timeout_at(deadline, job).await == Ok(true);
                assert!(is_served || !is_patient);
                usize::from(is_served)
            });
        }
        let served: usize = clients.join_all().await.into_iter().sum();
        assert!(served >= 600, "{served}");
    }
}
