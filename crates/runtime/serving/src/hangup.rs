//! Notices that a client has left while its request waits for a leader.

use std::pin::Pin;
use std::time::Duration;

use bytes::BufMut;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Sleep, sleep};

/// Most requests have ended before the first look at their socket.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// How much is read in search of the end of the stream.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A connection's check for a client that has left. Its requests share one timer, because setting one takes a lock of the runtime.
#[derive(Debug, Default)]
pub struct HangupCheck(Option<Pin<Box<Sleep>>>);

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
            self.0.take_if(|timer| timer.is_elapsed());
            self.0.get_or_insert_with(|| Box::pin(sleep(CHECK_INTERVAL))).await;
            while is_leaderless() && input.as_ref().len() < READ_AHEAD_BYTES {
                if !matches!(stream.read_buf(input).await, Ok(1..)) && is_leaderless() {
                    return;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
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
}
