//! Notices that a client has left while its request waits for a leader.

use std::pin::Pin;
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, Sleep, sleep_until};

/// Most requests have ended before the first look at their socket.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A connection is busy if two of its requests start within this time.
const BUSY_GAP: Duration = Duration::from_millis(10);

/// How much is read in search of the end of the stream.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A connection's check for a client that has left.
///
/// The requests of a busy connection share one timer, because setting one takes a lock of the runtime. Any other request cancels its
/// timer when it ends. Otherwise each write through a pool of mostly idle connections would wake the thread once more.
#[derive(Debug, Default)]
pub struct HangupCheck {
    shared_timer: Option<Pin<Box<Sleep>>>,
    /// When the last timer was set.
    set_at: Option<Instant>,
}

impl HangupCheck {
    /// Returns once the client sends no more and `is_leaderless`. The caller then drops the request, which would otherwise run when a leader
    /// appears, after whatever the client has since done elsewhere. With a leader it runs: a client may close its side without waiting.
    ///
    /// What arrives meanwhile is added to `input`. Cancel safe.
    pub async fn abandoned(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut (impl BufMut + AsRef<[u8]>),
        is_leaderless: impl Fn() -> bool,
    ) {
        loop {
            self.next_check().await;
            while is_leaderless() && input.as_ref().len() < READ_AHEAD_BYTES {
                if !matches!(stream.read_buf(input).await, Ok(1..)) && is_leaderless() {
                    return;
                }
            }
        }
    }

    /// Waits for at most [`CHECK_INTERVAL`].
    async fn next_check(&mut self) {
        self.shared_timer.take_if(|timer| timer.is_elapsed());
        if let Some(timer) = &mut self.shared_timer {
            return timer.await;
        }
        let now = Instant::now();
        let is_busy = self.set_at.replace(now).is_some_and(|before| now < before + BUSY_GAP);
        if is_busy {
            self.shared_timer.insert(Box::pin(sleep_until(now + CHECK_INTERVAL))).await;
        } else {
            sleep_until(now + CHECK_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn a_closed_stream_abandons_its_request_only_without_a_leader() {
        let (mut stream, mut input) = (&b"next"[..], Vec::new());
        let mut check = HangupCheck::default();
        let led =
            tokio::time::timeout(3 * CHECK_INTERVAL, check.abandoned(&mut stream, &mut input, || false));
        assert!(led.await.is_err());
        check.abandoned(&mut stream, &mut input, || true).await;
        assert_eq!(input, b"next");
    }

    #[tokio::test]
    async fn a_timer_outlives_its_request_only_on_a_busy_connection() {
        // A time in the future stays recent, however slowly the test runs.
        let (old, recent) = (Instant::now() - BUSY_GAP, Instant::now() + Duration::from_secs(1_000));
        for (set_at, is_kept) in [(None, false), (Some(old), false), (Some(recent), true)] {
            let mut check = HangupCheck { shared_timer: None, set_at };
            assert!(pin!(check.next_check()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(check.shared_timer.is_some(), is_kept);
            check.abandoned(&mut tokio::io::empty(), &mut Vec::<u8>::new(), || true).await;
        }
    }
}
