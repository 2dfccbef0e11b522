//! Waits for the few clients that have just been answered, if they tend to write again at once.
//!
//! Otherwise such clients split into two halves that take turns, and each half waits for the other's commit as well as for its own. If
//! they return sooner than a commit takes, one batch for all of them is faster, and costs half as many messages and syncs.

use types::Time;

/// When clients do not return in time, the next batch does not wait. Each further miss doubles that number of batches, up to this.
const BACKOFF_MAX: u32 = 64;

/// Decides whether writes wait for the clients of the last batch.
#[derive(Debug, Default)]
pub(super) struct Anticipation {
    released_at: Time,
    /// The most writes that were in flight or waiting at once since then.
    clients: usize,
    /// Set once the last batch is answered.
    deadline: Option<Time>,
    backoff: u32,
    /// How many more batches do not wait.
    skips: u32,
}

impl Anticipation {
    /// Whether the `waiting` writes should wait on.
    pub(super) fn holds(&mut self, now: Time, in_flight: usize, waiting: usize) -> bool {
        self.clients = self.clients.max(in_flight + waiting);
        if self.skips > 0 || waiting == self.clients {
            return false;
        }
        if in_flight == 0 {
            self.deadline.get_or_insert(now + now.since(self.released_at));
        }
        self.deadline.is_none_or(|deadline| now < deadline)
    }

    /// A batch of `count` writes joins those `in_flight`.
    pub(super) fn released(&mut self, now: Time, in_flight: usize, count: usize) {
        if self.skips > 0 {
            self.skips -= 1;
        } else if count < self.clients {
            self.backoff = (2 * self.backoff).clamp(1, BACKOFF_MAX);
            self.skips = self.backoff;
        } else if count > 1 {
            self.backoff = 0;
        }
        (self.released_at, self.clients, self.deadline) = (now, in_flight + count, None);
    }

    /// When the clients must have returned.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.deadline
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const START: Time = Time(0);
    const COMMIT: Duration = Duration::from_micros(400);

    /// Three writes have just been answered, and a fourth waits.
    fn answered(anticipation: &mut Anticipation) -> bool {
        anticipation.released(START, 0, 3);
        anticipation.holds(START, 3, 1) && anticipation.holds(START + COMMIT, 0, 1)
    }

    #[test]
    fn a_lone_client_never_waits() {
        let mut anticipation = Anticipation::default();
        anticipation.released(START, 0, 1);
        anticipation.holds(START + COMMIT, 0, 0);
        assert!(!anticipation.holds(START + COMMIT, 0, 1));
    }

    #[test]
    fn a_write_waits_until_the_answered_clients_are_back_or_as_long_as_their_commit_took() {
        let mut anticipation = Anticipation::default();
        assert!(answered(&mut anticipation));
        assert_eq!(anticipation.deadline(), Some(START + COMMIT * 2));
        assert!(anticipation.holds(START + COMMIT, 0, 3));
        assert!(!anticipation.holds(START + COMMIT, 0, 4));
        assert!(!anticipation.holds(START + COMMIT * 2, 0, 3));
    }

    #[test]
    fn clients_that_do_not_return_are_awaited_less_and_less_often() {
        let mut anticipation = Anticipation::default();
        let waited: Vec<u32> = (0..200).filter(|_| answered(&mut anticipation)).collect();
        assert_eq!(waited, [0, 2, 5, 10, 19, 36, 69, 134, 199]);
    }
}
