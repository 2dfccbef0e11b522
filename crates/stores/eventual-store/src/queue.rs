//! Clients' requests that the core has not begun.
//!
//! A request that has begun makes work for every replica, and cannot be taken back. So under overload requests wait here, where those whose
//! clients have left cost nothing. A standing queue serves the newest first, because their clients still have time, but the oldest always advances.

use std::collections::VecDeque;
use std::time::Duration;

use anti_entropy::{PENDING_REQUESTS_MAX, Request, RequestError, Response};
use tokio::sync::oneshot;
use types::Time;

/// The queue is standing once its oldest request has waited this long.
const STANDING_AFTER: Duration = Duration::from_millis(50);
/// In a standing queue, one turn in so many is the oldest request's.
const TURNS_PER_OLDEST: u64 = 4;
/// A request that has waited this long is refused.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(4);

pub(crate) type Reply = oneshot::Sender<Result<Response, RequestError>>;

#[derive(Default)]
pub(crate) struct Queue {
    /// Oldest first.
    waiting: VecDeque<(Time, Request, Reply)>,
    turns: u64,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(crate) fn is_standing(&self, now: Time) -> bool {
        self.has_waited(now, STANDING_AFTER)
    }

    /// Refuses the request if the queue is full.
    pub(crate) fn push(&mut self, now: Time, request: Request, reply: Reply) {
        if self.waiting.len() < PENDING_REQUESTS_MAX {
            self.waiting.push_back((now, request, reply));
        } else {
            refuse(reply);
        }
    }

    /// The next request whose client still waits. Refuses those that have waited too long.
    pub(crate) fn pop(&mut self, now: Time) -> Option<(Request, Reply)> {
        self.refuse_overdue(now);
        self.turns += 1;
        loop {
            let takes_newest = self.is_standing(now) && !self.turns.is_multiple_of(TURNS_PER_OLDEST);
            let (_, request, reply) =
                if takes_newest { self.waiting.pop_back() } else { self.waiting.pop_front() }?;
            if !reply.is_closed() {
                return Some((request, reply));
            }
        }
    }

    pub(crate) fn refuse_overdue(&mut self, now: Time) {
        while self.has_waited(now, WAIT_MAX)
            && let Some((.., reply)) = self.waiting.pop_front()
        {
            refuse(reply);
        }
    }

    fn has_waited(&self, now: Time, duration: Duration) -> bool {
        self.waiting.front().is_some_and(|(since, ..)| now.since(*since) >= duration)
    }
}

fn refuse(reply: Reply) {
    reply.send(Err(RequestError::Busy)).ok(); // or the client has left
}

#[cfg(test)]
mod tests {
    use super::*;

    type Answer = oneshot::Receiver<Result<Response, RequestError>>;

    fn queue_of(keys: &'static str) -> (Queue, Vec<Answer>) {
        let mut queue = Queue::default();
        let push = |key: &'static [u8]| {
            let (reply, answer) = oneshot::channel();
            queue.push(Time(0), Request::read(key.into()), reply);
            answer
        };
        let answers = keys.as_bytes().chunks(1).map(push).collect();
        (queue, answers)
    }

    fn order(queue: &mut Queue, waited: Duration) -> String {
        std::iter::from_fn(|| queue.pop(Time(0) + waited)).map(|(it, _)| char::from(it.key[0])).collect()
    }

    #[test]
    fn a_short_queue_keeps_its_order_and_a_standing_one_prefers_the_newest() {
        for (waited, expected) in [(Duration::ZERO, "abcdef"), (STANDING_AFTER, "fedacb")] {
            let (mut queue, _answers) = queue_of("abcdef");
            assert_eq!(order(&mut queue, waited), expected);
        }
    }

    #[test]
    fn a_request_is_not_run_if_its_client_has_left_or_it_has_waited_too_long() {
        let (mut queue, mut answers) = queue_of("abc");
        answers.remove(1);
        assert_eq!(order(&mut queue, Duration::ZERO), "ac");

        let (mut queue, mut answers) = queue_of("a");
        assert_eq!(order(&mut queue, WAIT_MAX), "");
        assert_eq!(answers[0].try_recv(), Ok(Err(RequestError::Busy)));
    }
}
