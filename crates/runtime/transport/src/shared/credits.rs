//! Flow control of one group's bulk frames between two replicas, so that the reader of a shared connection never has to wait.
//!
//! ```text
//!   sender:    credited ──── in flight, about a window at most ──── sent
//!   receiver:  granted ──── taken in; granted once the replica has room ──── received
//! ```
//!
//! Both sides name totals, not increments, so a signal that is lost or repeated leaves no lasting error.

use std::collections::VecDeque;

use types::Rope;

/// Also how much of one group can be ahead of another group's frame on a connection.
const WINDOW_MAX: u64 = 4 << 20;

/// A receiver grants credit in steps of this size, so a sender with a smaller window would wait forever.
const WINDOW_MIN: u64 = 1 << 20;

/// Bytes that wait for credit; beyond this frames are dropped. More than a core's window for one peer.
const HELD_BYTES_MAX: usize = 64 << 20;

#[derive(Debug)]
pub(super) struct Sending {
    window: u64,
    sent: u64,
    /// The total that the receiver was last told.
    announced: u64,
    credited: u64,
    held: VecDeque<Rope>,
    held_bytes: usize,
}

#[derive(Debug, Default)]
pub(super) struct Receiving {
    pub(super) received: u64,
    pub(super) granted: u64,
}

impl Sending {
    pub(super) fn new(window: u64) -> Sending {
        let window = window.clamp(WINDOW_MIN, WINDOW_MAX);
        Sending { window, sent: 0, announced: 0, credited: 0, held: VecDeque::new(), held_bytes: 0 }
    }

    pub(super) fn credited(&self) -> u64 {
        self.credited
    }

    /// Passes `frames` to `send` as [`release`](Sending::release) would, if none waits and all have credit. Returns whether it did.
    pub(super) fn pass(&mut self, frames: &[Rope], send: impl FnOnce(u64, &[Rope]) -> bool) -> bool {
        let total = self.sent + frames.iter().map(|frame| frame.len() as u64).sum::<u64>();
        let may_pass = self.held.is_empty() && total - self.credited <= self.window;
        // The receiver needs the total only once it owes credit. Until then the signal stays the same, and can be left out.
        let announced = if total - self.credited < WINDOW_MIN { self.announced } else { total };
        if may_pass && send(announced, frames) {
            self.announced = announced;
            self.sent = total;
        }
        may_pass
    }

    pub(super) fn is_holding(&self) -> bool {
        !self.held.is_empty()
    }

    /// Queues frames. Returns how many were dropped.
    pub(super) fn hold(&mut self, frames: &mut VecDeque<Rope>) -> usize {
        let mut dropped = 0;
        while let Some(frame) = frames.pop_front() {
            if self.held.is_empty() || self.held_bytes + frame.len() <= HELD_BYTES_MAX {
                self.held_bytes += frame.len();
                self.held.push_back(frame);
            } else {
                dropped += 1;
            }
        }
        dropped
    }

    /// Passes the frames that have credit to `send`, with the total that they reach. Those that it refuses are dropped, and use no credit.
    pub(super) fn release(&mut self, mut send: impl FnMut(u64, &[Rope]) -> bool) {
        while !self.held.is_empty() && self.sent - self.credited < self.window {
            let (mut count, mut total) = (0, self.sent);
            while count < self.held.len() && total - self.credited < self.window {
                total += self.held[count].len() as u64;
                count += 1;
            }
            self.held_bytes -= (total - self.sent) as usize;
            if send(total, &self.held.make_contiguous()[..count]) {
                self.announced = total;
                self.sent = total;
            }
            for _ in 0..count {
                self.held.pop_front();
            }
        }
    }

    pub(super) fn credit(&mut self, upto: u64) {
        // A higher total was meant for an earlier run of this replica.
        if upto <= self.sent {
            self.credited = self.credited.max(upto);
        }
    }

    /// Writes off what is in flight, because a connection has broken or the receiver has restarted.
    pub(super) fn reset(&mut self) {
        self.credited = self.sent;
    }
}

impl Receiving {
    /// Whether enough has been taken in to be worth a signal.
    pub(super) fn is_due(&self) -> bool {
        self.received.saturating_sub(self.granted) >= WINDOW_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FRAME: usize = WINDOW_MAX as usize / 4;

    fn holding(frames: usize) -> Sending {
        let (mut sending, frame) = (Sending::new(u64::MAX), Rope::from(vec![0; FRAME]));
        assert_eq!(
            sending.hold(&mut vec![frame; frames].into()),
            frames.saturating_sub(HELD_BYTES_MAX / FRAME)
        );
        sending
    }

    fn released(sending: &mut Sending) -> usize {
        let mut count = 0;
        sending.release(|_, frames| {
            count += frames.len();
            true
        });
        count
    }

    #[test]
    fn frames_wait_for_credit_and_the_queue_is_bounded() {
        let mut sending = holding(100);
        assert_eq!((released(&mut sending), released(&mut sending)), (4, 0));
        sending.credit(WINDOW_MAX * 9);
        assert_eq!(released(&mut sending), 0, "that much was never sent");
        for expected in [1, 0] {
            sending.credit(FRAME as u64);
            assert_eq!(released(&mut sending), expected, "a credit counts once");
        }
        sending.reset();
        assert_eq!(released(&mut sending), 4);
    }

    #[test]
    fn the_smallest_window_is_still_worth_a_credit() {
        let mut sending = Sending::new(0);
        sending.hold(&mut vec![Rope::from(vec![0; FRAME / 2]); 8].into());
        assert_eq!(released(&mut sending), 2);
        assert!(Receiving { received: sending.sent, granted: 0 }.is_due());
    }

    #[test]
    fn frames_that_find_no_connection_use_no_credit() {
        let mut sending = holding(10);
        sending.release(|_, _| false);
        assert_eq!((sending.sent, sending.held.len(), sending.held_bytes), (0, 0, 0));
    }

    #[test]
    fn a_frame_passes_the_queue_only_with_credit_and_overtakes_no_other() {
        let frame = [Rope::from(vec![0; FRAME])];
        assert!(!holding(1).pass(&frame, |_, _| true));
        let mut sending = holding(0);
        assert!(sending.pass(&frame, |_, _| false), "it is dropped, and uses no credit");
        assert_eq!((0..9).filter(|_| sending.pass(&frame, |_, _| true)).count(), 4);
    }

    #[test]
    fn a_total_is_announced_once_it_is_worth_a_credit() {
        let mut sending = Sending::new(0);
        let frame = [Rope::from(vec![0; WINDOW_MIN as usize / 2])];
        for expected in [0, WINDOW_MIN, WINDOW_MIN, 2 * WINDOW_MIN] {
            assert!(sending.pass(&frame, |total, _| {
                assert_eq!(total, expected);
                true
            }));
            sending.credit(expected);
        }
    }
}
