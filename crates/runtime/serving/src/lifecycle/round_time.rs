//! The one reading of the clock that a round needs. A round is what a connection does with the input of one read.
//!
//! A client's socket reads the clock after each read anyway, to notice a pause. `poll_round` hands that reading to the driver, past TLS
//! and whatever else lies between them.
//!
//! **Invariant** `ClockAfterInput`: a round's time is read after all of its input. So each of its requests had been sent by then, wherever
//! the process was frozen. A reading that several connections shared would not do: a pause could fall between it and their reads.

use std::cell::Cell;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncReadExt};

/// One in so many brief rounds of a connection is timed.
const TIMED_EVERY: u8 = 16;

/// A brief round that takes longer was interrupted, and stands for no other.
const BRIEF_MAX: Duration = Duration::from_micros(100);

thread_local! {
    /// What a socket has noted during the current [`poll_round`].
    static NOTED: Cell<Option<RoundTime>> = const { Cell::new(None) };
}

/// A reading of [`os::since_boot`], taken after the requests that it is used for had arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoundTime(Duration);

/// Tells how long a connection's rounds take, mostly without a second reading of the clock.
#[derive(Debug, Default)]
pub struct RoundTimer {
    last_brief: Duration,
    untimed_left: u8,
}

impl RoundTime {
    /// Reads the clock. Input that has waited for anything since its read needs a new reading, so that it sees what happened meanwhile.
    #[inline]
    pub fn now() -> RoundTime {
        RoundTime(os::since_boot())
    }

    /// The reading.
    #[inline]
    pub fn since_boot(self) -> Duration {
        self.0
    }

    /// The time since `earlier`, or zero.
    #[inline]
    pub fn since(self, earlier: RoundTime) -> Duration {
        self.0.saturating_sub(earlier.0)
    }

    /// Offers it to the port. The socket must return no input that it has read later.
    #[inline]
    pub(super) fn note(self) {
        NOTED.set(Some(self));
    }

    #[inline]
    pub(super) fn forget_noted() {
        NOTED.set(None);
    }

    /// For a planted bug: the time of the process's round before this one.
    #[cfg(development)]
    pub(super) fn previous(self) -> RoundTime {
        sim_hooks::process_local! {
            static LATEST: std::sync::Mutex<Option<RoundTime>> = std::sync::Mutex::new(None);
        }
        types::sync::lock(&LATEST).replace(self).unwrap_or(self)
    }
}

impl RoundTimer {
    /// The time since `began`. If the round `is_brief`, because it has waited for nothing and has done a small, bounded amount of work,
    /// this is mostly the time of an earlier brief round.
    #[inline]
    pub fn elapsed(&mut self, began: RoundTime, is_brief: bool) -> Duration {
        if is_brief && self.untimed_left > 0 {
            self.untimed_left -= 1;
            return self.last_brief;
        }
        let elapsed = RoundTime::now().since(began);
        if is_brief && elapsed <= BRIEF_MAX {
            *self = RoundTimer { last_brief: elapsed, untimed_left: TIMED_EVERY - 1 };
        }
        elapsed
    }
}

/// Adds what has arrived to `input`. Returns how much that is, which is 0 at the end of the stream, and the time of its round.
#[inline]
pub(super) fn poll_round(
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut impl BufMut,
    cx: &mut Context<'_>,
) -> Poll<io::Result<(usize, RoundTime)>> {
    RoundTime::forget_noted();
    let count = ready!(pin!(stream.read_buf(input)).poll(cx))?;
    Poll::Ready(Ok((count, NOTED.get().unwrap_or_else(RoundTime::now))))
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[sim_test::test]
    fn input_that_no_socket_has_just_read_gets_a_new_reading() {
        let earlier = RoundTime::now();
        earlier.note();
        std::thread::sleep(Duration::from_millis(1));
        let polled =
            poll_round(&mut &b"buffered"[..], &mut Vec::new(), &mut Context::from_waker(Waker::noop()));
        assert!(matches!(polled, Poll::Ready(Ok((8, time))) if time > earlier));
    }

    #[sim_test::test]
    fn only_a_brief_round_stands_for_others_and_only_for_brief_ones() {
        let mut timer = RoundTimer::default();
        let mut round = |length: Duration, is_brief| {
            let began = RoundTime::now();
            std::thread::sleep(length);
            timer.elapsed(began, is_brief)
        };
        let long = 100 * BRIEF_MAX;
        assert!(round(long, true) >= long);
        assert!(round(2 * long, true) >= 2 * long);
        assert!(round(Duration::ZERO, true) <= BRIEF_MAX);
        assert!(round(long, false) >= long);
        let timed = (0..TIMED_EVERY).filter(|_| round(long, true) >= long).count();
        assert_eq!(timed, 1);
    }
}
