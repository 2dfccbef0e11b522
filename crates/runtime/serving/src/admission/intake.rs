//! Keeps a service's new work out of the runtime's queue while its clients give up.
//!
//! A service parses, plans and coordinates on the clients' threads before anything reaches a shard's queue. The runtime runs tasks in
//! order, so if it begins more than it can finish, every request is late, renewals included. While clients leave, new work therefore
//! begins one request at a time, each after the tasks that were ready before it. On idle threads such a turn takes microseconds.
//!
//! Nothing is refused. A turn ends when the work begins, so work that waits for a hung database keeps nobody out.

use std::collections::BTreeMap;
use std::sync::Mutex;

use sim_hooks::reached;
use tokio::sync::oneshot;
use tokio::time::Instant;
use types::Time;
use types::sync::lock;
use write_queue::Order;

/// The new requests of one service, in the same [`Order`] as the writes before a log.
#[derive(Debug)]
pub struct Intake {
    /// Time zero of the order.
    origin: Instant,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    order: Order,
    /// How many newer requests have had the turn since the oldest had it.
    overtaken: u32,
    last_ticket: u64,
    /// The ticket that has the turn. Nobody waits while it is `None`.
    holder: Option<u64>,
    /// By ticket. Dropping a sender lets its request go on.
    waiting: BTreeMap<u64, (Time, oneshot::Sender<()>)>,
}

/// A request that has arrived. Dropping it without [`finish`](Ticket::finish) means that its client has left.
#[derive(Debug)]
#[must_use]
pub struct Ticket<'a> {
    intake: &'a Intake,
    number: u64,
    since: Time,
    is_finished: bool,
}

impl Default for Intake {
    fn default() -> Intake {
        Intake { origin: Instant::now(), state: Mutex::default() }
    }
}

impl Intake {
    /// Returns when a new request may begin. Cancel safe.
    pub async fn enter(&self) -> Ticket<'_> {
        let (ticket, turn) = self.arrive();
        if let Some(turn) = turn {
            reached!("a service's new work waits for the threads");
            turn.await.ok();
            tokio::task::yield_now().await;
            lock(&self.state).leave(self.now(), ticket.number);
        }
        ticket
    }

    fn arrive(&self) -> (Ticket<'_>, Option<oneshot::Receiver<()>>) {
        let since = self.now();
        let mut state = lock(&self.state);
        state.last_ticket += 1;
        let number = state.last_ticket;
        let ticket = Ticket { intake: self, number, since, is_finished: false };
        if state.order.has_outlasted(since, since) {
            return (ticket, None);
        }
        let (sender, turn) = oneshot::channel();
        match state.holder {
            Some(_) => drop(state.waiting.insert(number, (since, sender))),
            None => state.holder = Some(number),
        }
        (ticket, Some(turn))
    }

    fn now(&self) -> Time {
        Time(0) + self.origin.elapsed()
    }
}

impl State {
    /// Removes a ticket, and passes the turn on if that ticket has it.
    fn leave(&mut self, now: Time, ticket: u64) {
        self.waiting.remove(&ticket);
        if self.holder.take_if(|holder| *holder == ticket).is_none() {
            return;
        }
        while let Some((_, &(since, _))) = self.waiting.first_key_value() {
            // Work for a client that waits is not wasted, so it needs no turn. Turns are rare if another port keeps the threads busy.
            if self.order.has_outlasted(now, since) {
                self.waiting.pop_first();
                continue;
            }
            let serves_oldest = self.order.serves_oldest(now, since, self.overtaken);
            self.overtaken = if serves_oldest { 0 } else { self.overtaken + 1 };
            let next = if serves_oldest { self.waiting.pop_first() } else { self.waiting.pop_last() };
            self.holder = next.map(|(ticket, _)| ticket);
            return;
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
            let now = self.intake.now();
            let mut state = lock(&self.intake.state);
            state.order.note_departure(now, now.since(self.since));
            state.leave(now, self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::task::{JoinSet, yield_now};
    use tokio::time::{sleep_until, timeout_at};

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
