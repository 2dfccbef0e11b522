//! Notices that a client has left while its request waits for a leader or in a long queue, or through a pause of the process.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BufMut;
use futures_util::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

use super::socket::HOLD;
use super::{Abandonment, Lifecycle};
use crate::fair_share::{FairShare, LARGE_INPUT_BYTES};

/// Most requests have ended before the first look at their socket.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A connection is busy if two of its requests start within this time.
const BUSY_GAP: Duration = Duration::from_millis(10);

/// A client that closes its side after so many silent checks has waited for its reply, and has given up.
const SILENT_CHECKS_MIN: u32 = 3;

/// How much is read in search of the end of the stream.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A write of this size may not fit into the socket's buffer. The end of the stream then waits behind it, and arrives with its last byte.
/// So no silence can be seen before the close, however long the client has waited.
const LARGE_WRITE_BYTES: usize = 64 << 10;

/// A connection's check for a client that has left.
///
/// The requests of a busy connection share one timer, because setting one takes a lock of the runtime. Any other request cancels its
/// timer when it ends. Otherwise each write through a pool of mostly idle connections would wake the thread once more.
#[derive(Debug)]
pub struct HangupCheck {
    shared_timer: Option<SharedTimer>,
    /// When the last timer was set.
    set_at: Option<Instant>,
    lifecycle: Lifecycle,
    /// The pauses that [`left_during_pause`](HangupCheck::left_during_pause) has dealt with.
    pauses: u64,
    abandonment: Abandonment,
    /// The end of the stream was found after a pause or a long wait for the thread, behind requests that have not run.
    has_ended: bool,
    /// The same, but it came right after the last byte. Only the client of a large write is then taken to have left.
    has_ended_at_once: bool,
    is_write_large: bool,
}

#[derive(Debug)]
struct SharedTimer {
    sleep: Pin<Box<Sleep>>,
    /// What `sleep` will wake. Polling it again with the same waker would cost four atomic operations, and change nothing.
    waker: Option<Waker>,
}

impl SharedTimer {
    #[inline]
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.sleep.is_elapsed() && self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        self.waker = Some(cx.waker().clone());
        // A task that has used up its budget would not be registered.
        pin!(tokio::task::unconstrained(self.sleep.as_mut())).poll(cx)
    }
}

impl HangupCheck {
    /// For a new connection, with the mark of its socket.
    pub fn new(lifecycle: &Lifecycle, abandonment: Abandonment) -> HangupCheck {
        HangupCheck {
            shared_timer: None,
            set_at: None,
            lifecycle: lifecycle.clone(),
            pauses: lifecycle.member.pauses.count(),
            abandonment,
            has_ended: false,
            has_ended_at_once: false,
            is_write_large: false,
        }
    }

    /// Whether the client is known to have left during a pause or a wait for its turn. From then on, a write that asks for a reply must be dropped.
    #[inline]
    pub fn has_left(&self) -> bool {
        self.has_ended || self.abandonment.is_marked()
    }

    /// Call it before a batch of writes runs, with the mean size of its commands. Returns whether they are large, and their client has
    /// closed while they waited for the thread. If they ask for replies, they must then be dropped.
    #[inline]
    pub fn begin_writes(&mut self, bytes_each: usize) -> bool {
        self.is_write_large = bytes_each >= LARGE_WRITE_BYTES;
        self.is_write_large && self.has_ended_at_once
    }

    /// As [`has_left`](HangupCheck::has_left), after a look at the stream if a pause has just ended. The stream checks the input that it
    /// returns; call this before running the rest of a pipeline, which was read earlier. Without a pause, it only reads the clock.
    ///
    /// What arrives meanwhile is added to `input`.
    pub async fn left_during_pause(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut (impl BufMut + AsRef<[u8]>),
    ) -> bool {
        let pauses = self.lifecycle.member.pauses.count_now();
        if std::mem::replace(&mut self.pauses, pauses) == pauses || !self.lifecycle.has_noticed_pause() {
            return self.has_left();
        }
        let has_ended = async {
            while input.as_ref().len() < READ_AHEAD_BYTES {
                if !matches!(stream.read_buf(input).await, Ok(1..)) {
                    return true;
                }
            }
            false
        };
        self.has_ended |= Box::pin(timeout(HOLD, has_ended)).await.unwrap_or(false);
        self.has_left()
    }

    /// Waits for a turn on a thread whose `share` is spent, with `waiting_bytes` of input. The wait of a large request also ends if its
    /// client closes. [`has_left`](HangupCheck::has_left) or [`begin_writes`](HangupCheck::begin_writes) then tells whether it has given up.
    ///
    /// What arrives meanwhile is added to `input`.
    pub async fn take_turn(
        &mut self,
        share: &FairShare,
        waiting_bytes: usize,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut (impl BufMut + AsRef<[u8]>),
    ) {
        if waiting_bytes < LARGE_INPUT_BYTES || self.has_ended || self.has_ended_at_once {
            return share.turn().await;
        }
        tokio::select! {
            biased;
            () = Box::pin(share.turn_of_large()) => {}
            close = Box::pin(closed_during_wait(share, stream, input)) => match close {
                Close::AfterSilence => self.has_ended = true,
                Close::AtOnce => self.has_ended_at_once = true,
            },
        }
    }

    /// Returns once the client sends no more, while `is_leaderless` or just after a pause. The caller then drops the request, which would
    /// otherwise run after whatever the client has since done elsewhere. At a healthy member it runs: a client may close its side without waiting.
    /// While `is_congested`, it also returns for a client that has first waited, and then closed its side, and for a large write that has waited as long.
    /// Call it only for writes that ask for a reply: the client of any other write closes without giving up.
    ///
    /// What arrives meanwhile is added to `input`. Cancel safe.
    pub async fn abandoned(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        input: &mut (impl BufMut + AsRef<[u8]>),
        is_leaderless: impl Fn() -> bool,
        is_congested: impl Fn() -> bool,
    ) {
        let mut silent_checks = 0;
        loop {
            self.next_check().await;
            if input.as_ref().is_empty() && is_congested() {
                match tokio::task::unconstrained(stream.read_buf(input)).now_or_never() {
                    None => silent_checks += 1,
                    Some(Ok(0) | Err(_)) if silent_checks >= SILENT_CHECKS_MIN => return,
                    Some(Ok(0) | Err(_)) if self.is_write_large => silent_checks += 1,
                    Some(_) => {}
                }
            }
            let is_delayed = || is_leaderless() || self.lifecycle.was_just_paused() || self.has_left();
            while is_delayed() && input.as_ref().len() < READ_AHEAD_BYTES {
                if !matches!(stream.read_buf(input).await, Ok(1..)) && is_delayed() {
                    return;
                }
            }
        }
    }

    /// Waits for at most [`CHECK_INTERVAL`].
    async fn next_check(&mut self) {
        self.shared_timer.take_if(|timer| timer.sleep.is_elapsed());
        if let Some(timer) = &mut self.shared_timer {
            return poll_fn(|cx| timer.poll(cx)).await;
        }
        let now = Instant::now();
        let is_busy = self.set_at.replace(now).is_some_and(|before| now < before + BUSY_GAP);
        if is_busy {
            let sleep = Box::pin(sleep_until(now + CHECK_INTERVAL));
            let timer = self.shared_timer.insert(SharedTimer { sleep, waker: None });
            poll_fn(|cx| timer.poll(cx)).await;
        } else {
            sleep_until(now + CHECK_INTERVAL).await;
        }
    }
}

/// When the end of a stream arrived, counted from its last byte.
enum Close {
    AfterSilence,
    AtOnce,
}

/// Returns if the client has closed its side, but not before a wait as long as a silence.
async fn closed_during_wait(
    share: &FairShare,
    stream: &mut (impl AsyncRead + Unpin),
    input: &mut (impl BufMut + AsRef<[u8]>),
) -> Close {
    let silence = SILENT_CHECKS_MIN * CHECK_INTERVAL;
    let long_at = Instant::now() + silence;
    sleep(CHECK_INTERVAL).await;
    let mut was_silent = false;
    let mut has_had_turn = false;
    while input.as_ref().len() < READ_AHEAD_BYTES {
        match timeout(silence, stream.read_buf(input)).await {
            Err(_) => was_silent = true,
            Ok(Ok(bytes @ 1..)) => {
                was_silent = false;
                if !std::mem::replace(&mut has_had_turn, true) {
                    share.turn_to_read_ahead().await;
                }
                share.spend_on_read(bytes);
            }
            Ok(_) if was_silent => return Close::AfterSilence,
            Ok(_) => {
                sleep_until(long_at).await;
                return Close::AtOnce;
            }
        }
    }
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tasks;

    #[sim_test::test]
    async fn a_long_queue_drops_a_request_only_if_its_client_has_waited_before_it_closed() {
        let mut check = HangupCheck::new(&Tasks::default().lifecycle(), Abandonment::default());
        for (open_checks, is_dropped) in [(0, false), (SILENT_CHECKS_MIN, true)] {
            let (mut stream, client) = tokio::io::duplex(1);
            let mut input = Vec::new();
            let (checks, mut counted) = tokio::sync::watch::channel(0);
            let is_congested = || {
                checks.send_modify(|count| *count += 1);
                true
            };
            let close = async {
                counted.wait_for(|count| *count >= open_checks).await.unwrap();
                drop(client);
                counted.wait_for(|count| *count > 2 * SILENT_CHECKS_MIN).await.unwrap();
            };
            tokio::select! {
                () = check.abandoned(&mut stream, &mut input, || false, is_congested) => assert!(is_dropped),
                () = close => assert!(!is_dropped),
            }
        }
    }

    #[sim_test::test]
    async fn a_client_that_closes_while_it_waits_for_the_thread_has_left_if_it_was_silent_or_wrote_much() {
        for (open_for, has_left) in [(Duration::ZERO, false), (Duration::from_millis(300), true)] {
            let share = FairShare::default();
            share.spend(1_000, 0);
            let mut ahead = pin!(share.turn());
            assert!(ahead.as_mut().now_or_never().is_none());
            let mut check = HangupCheck::new(&Tasks::default().lifecycle(), Abandonment::default());
            let (mut stream, client) = tokio::io::duplex(1);
            let mut input = Vec::new();
            let others = async {
                sleep(open_for).await;
                drop(client);
                sleep(Duration::from_secs(1)).await;
                ahead.await;
            };
            tokio::join!(check.take_turn(&share, LARGE_INPUT_BYTES, &mut stream, &mut input), others);
            assert_eq!(check.has_left(), has_left);
            assert!(!check.begin_writes(LARGE_WRITE_BYTES - 1));
            assert!(has_left || check.begin_writes(LARGE_WRITE_BYTES));
        }
    }

    #[sim_test::test]
    async fn a_large_write_whose_client_closed_at_once_is_dropped_only_in_a_long_queue() {
        for is_congested in [false, true] {
            let mut check = HangupCheck::new(&Tasks::default().lifecycle(), Abandonment::default());
            assert!(!check.begin_writes(LARGE_WRITE_BYTES));
            let mut closed = tokio::io::empty();
            let mut input = Vec::new();
            let abandoned = check.abandoned(&mut closed, &mut input, || false, || is_congested);
            assert_eq!(timeout(Duration::from_secs(1), abandoned).await.is_ok(), is_congested);
        }
    }

    #[sim_test::test]
    async fn a_closed_stream_abandons_its_request_only_without_a_leader() {
        let (mut stream, mut input) = (&b"next"[..], Vec::new());
        let mut check = HangupCheck::new(&Tasks::default().lifecycle(), Abandonment::default());
        let led = tokio::time::timeout(
            3 * CHECK_INTERVAL,
            check.abandoned(&mut stream, &mut input, || false, || false),
        );
        assert!(led.await.is_err());
        check.abandoned(&mut stream, &mut input, || true, || false).await;
        assert_eq!(input, b"next");
    }

    #[sim_test::test]
    async fn a_closed_stream_abandons_its_requests_after_a_pause() {
        let lifecycle = Tasks::default().lifecycle();
        let mut check = HangupCheck::new(&lifecycle, Abandonment::default());
        let mut input = Vec::new();
        assert!(!check.left_during_pause(&mut tokio::io::empty(), &mut input).await);

        lifecycle.pretend_pause();
        assert!(check.left_during_pause(&mut tokio::io::empty(), &mut input).await);
        check.abandoned(&mut tokio::io::empty(), &mut input, || false, || false).await;

        assert!(check.has_left());

        let mut check = HangupCheck::new(&lifecycle, Abandonment::default());
        lifecycle.pretend_pause();
        let (mut open, _client) = tokio::io::duplex(1);
        assert!(!check.left_during_pause(&mut open, &mut input).await);
    }

    #[sim_test::test]
    async fn a_timer_outlives_its_request_only_on_a_busy_connection() {
        // A time in the future stays recent, however slowly the test runs.
        let (old, recent) = (Instant::now() - BUSY_GAP, Instant::now() + Duration::from_secs(1_000));
        for (set_at, is_kept) in [(None, false), (Some(old), false), (Some(recent), true)] {
            let mut check = HangupCheck {
                set_at,
                ..HangupCheck::new(&Tasks::default().lifecycle(), Abandonment::default())
            };
            assert!(pin!(check.next_check()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
            assert_eq!(check.shared_timer.is_some(), is_kept);
            check.abandoned(&mut tokio::io::empty(), &mut Vec::<u8>::new(), || true, || false).await;
        }
    }
}
