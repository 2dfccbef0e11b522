//! Notices that a client has left while its request waits for a leader, in a long queue or on a broken link, or through a pause of the process.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::FutureExt;
use tokio::io::AsyncReadExt;
use tokio::task::unconstrained;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

use crate::Stream;
use crate::fair_share::{FairShare, LARGE_INPUT_BYTES};
use crate::lifecycle::socket::HOLD;
use crate::lifecycle::{Abandonment, Lifecycle, RoundTime};

/// Most requests have ended before the first look at their socket.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A connection is busy if two of its requests start within this time.
const BUSY_GAP: Duration = Duration::from_millis(10);

/// A client that closes its side after so many silent checks has waited for its reply, and has given up.
const SILENT_CHECKS_MIN: u32 = 3;

/// After so many checks, about a second, a request that should have been brief is stuck. A link may carry the leader's heartbeats and drop
/// the request, which would then be sent again long after its client had left.
const STUCK_CHECKS_MIN: u32 = 20;

/// How much is read in search of the end of the stream.
const READ_AHEAD_BYTES: usize = 1 << 20;

/// A write of this size may not fit into the socket's buffer. The end of the stream then waits behind it, and arrives with its last byte.
/// So no silence can be seen before the close, however long the client has waited.
pub(super) const LARGE_WRITE_BYTES: usize = 64 << 10;

/// Why a request waits. That decides what its client's close means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delay {
    /// It runs, however long that takes.
    None,
    /// It is about to be answered. It runs, since a client may close its sending side without waiting. If it gets stuck all the same, it is
    /// dropped if its client has first waited and then closed.
    Brief,
    /// It is in a long queue. It is dropped if its client has first waited and then closed, or if it is large and has waited as long.
    Queue,
    /// There is no leader, or clients are paused. Any close drops it, or it would run after whatever the client has since done elsewhere.
    Indefinite,
}

impl Delay {
    /// The delay of a write to a shard in this state.
    pub fn of(is_leaderless: bool, is_congested: bool) -> Delay {
        match (is_leaderless, is_congested) {
            (true, _) => Delay::Indefinite,
            (false, true) => Delay::Queue,
            (false, false) => Delay::Brief,
        }
    }

    /// The same for a request that must run for as long as the shard has a leader.
    pub fn of_required(is_leaderless: bool) -> Delay {
        if is_leaderless { Delay::Indefinite } else { Delay::None }
    }
}

/// A request was dropped, because its client has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientLeft {
    /// It has had no effect.
    BeforeStart,
    /// It may still take effect.
    WhileWaiting,
}

/// What follows a connection's input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Peeked {
    /// Nothing so far.
    Nothing,
    /// More input.
    Input,
    /// The end of the stream.
    End,
}

/// Watches the socket while one request waits.
#[must_use]
pub struct Watch<'d> {
    /// The connection's input, which the request may borrow.
    pub input: &'d [u8],
    socket: &'d mut WatchedSocket,
    is_large: bool,
    can_be_abandoned: bool,
}

/// A client's stream, with what is known of the client's departure.
pub(super) struct WatchedSocket {
    pub(super) stream: Box<dyn Stream>,
    /// What was read in search of the end of the stream. It follows the connection's input.
    pub(super) read_ahead: Vec<u8>,
    pub(super) lifecycle: Lifecycle,
    /// A request has waited since the last read.
    pub(super) has_waited: bool,
    /// The requests of a busy connection share one timer, because setting one takes a lock of the runtime. Any other request cancels its
    /// timer when it ends. Otherwise each write through a pool of mostly idle connections would wake the thread once more.
    pub(super) shared_timer: Option<SharedTimer>,
    /// When the last timer was set.
    set_at: Option<Instant>,
    /// The pauses that it has dealt with.
    pauses: u64,
    abandonment: Abandonment,
    /// The end of the stream was found after a pause or a long wait for the thread, behind requests that have not run.
    pub(super) has_given_up: bool,
    /// The same, but it came right after the last byte. Only the client of a large write is then taken to have left.
    has_closed_at_once: bool,
}

pub(super) struct SharedTimer {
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
        pin!(unconstrained(self.sleep.as_mut())).poll(cx)
    }
}

impl<'d> Watch<'d> {
    #[inline]
    pub(super) fn new(
        input: &'d [u8],
        socket: &'d mut WatchedSocket,
        bytes_each: usize,
        can_be_abandoned: bool,
    ) -> Self {
        Watch { input, socket, is_large: bytes_each >= LARGE_WRITE_BYTES, can_be_abandoned }
    }

    /// Runs `work`, which is pinned so that it is not copied. `delay` is asked only once `work` has waited for a while.
    /// Just after a pause, any close counts.
    ///
    /// # Errors
    /// The client has given up. The caller must drop `work`, and run no more of this client's requests.
    #[inline]
    pub async fn run<T>(
        self,
        mut work: Pin<&mut impl Future<Output = T>>,
        delay: impl Fn() -> Delay,
    ) -> Result<T, ClientLeft> {
        let Watch { socket, is_large, can_be_abandoned, .. } = self;
        if is_large && can_be_abandoned && socket.has_closed_at_once {
            return Err(ClientLeft::BeforeStart);
        }
        let mut abandoned = pin!(socket.abandoned(is_large, can_be_abandoned, delay));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Ok(output)),
            Poll::Pending => abandoned.as_mut().poll(cx).map(|()| Err(ClientLeft::WhileWaiting)),
        })
        .await
    }
}

impl WatchedSocket {
    pub(super) fn new(
        stream: Box<dyn Stream>,
        lifecycle: &Lifecycle,
        abandonment: Abandonment,
    ) -> WatchedSocket {
        WatchedSocket {
            stream,
            read_ahead: Vec::new(),
            lifecycle: lifecycle.clone(),
            has_waited: false,
            shared_timer: None,
            set_at: None,
            pauses: lifecycle.member.pauses.count(),
            abandonment,
            has_given_up: false,
            has_closed_at_once: false,
        }
    }

    #[inline]
    pub(super) fn has_left(&self) -> bool {
        self.has_given_up || self.abandonment.is_marked()
    }

    /// Whether a pause has just ended. It says so once for each pause.
    #[inline]
    pub(super) fn has_just_been_paused(&mut self, now: RoundTime) -> bool {
        let pauses = self.lifecycle.member.pauses.count_at(now.since_boot());
        std::mem::replace(&mut self.pauses, pauses) != pauses && self.lifecycle.has_noticed_pause()
    }

    pub(super) fn peek(&mut self) -> Peeked {
        if !self.read_ahead.is_empty() {
            return Peeked::Input;
        }
        match unconstrained(self.read_ahead()).now_or_never() {
            None => Peeked::Nothing,
            Some(0) => Peeked::End,
            Some(_) => Peeked::Input,
        }
    }

    /// Finds out whether the client has left during a pause.
    pub(super) async fn look_for_end(&mut self) {
        let has_ended = async {
            while self.read_ahead.len() < READ_AHEAD_BYTES {
                if self.read_ahead().await == 0 {
                    return true;
                }
            }
            false
        };
        let has_ended = timeout(HOLD, has_ended).await.unwrap_or(false);
        self.has_given_up |= has_ended;
    }

    /// Waits for a turn on a thread whose `share` is spent. The wait of a large request also ends if its client closes, and what is read in
    /// search of that joins `input`.
    pub(super) async fn take_turn(&mut self, share: &FairShare, input: &mut BytesMut) {
        if input.len() < LARGE_INPUT_BYTES || self.has_given_up || self.has_closed_at_once {
            return share.turn().await;
        }
        tokio::select! {
            biased;
            () = Box::pin(share.turn_of_large(input.len())) => {}
            () = Box::pin(self.closed_during_turn(share, input)) => {}
        }
    }

    /// Returns if the client has closed its side, but not before a wait as long as a silence.
    async fn closed_during_turn(&mut self, share: &FairShare, input: &mut BytesMut) {
        let silence = SILENT_CHECKS_MIN * CHECK_INTERVAL;
        let long_at = Instant::now() + silence;
        sleep(CHECK_INTERVAL).await;
        let mut was_silent = false;
        let mut has_had_turn = false;
        let len_max = input.len() + READ_AHEAD_BYTES;
        while input.len() < len_max {
            match timeout(silence, self.stream.read_buf(input)).await.map(|read| read.unwrap_or(0)) {
                Err(_) => was_silent = true,
                Ok(0) if was_silent => {
                    self.has_given_up = true;
                    return;
                }
                Ok(0) => {
                    sleep_until(long_at).await;
                    self.has_closed_at_once = true;
                    return;
                }
                Ok(bytes) => {
                    was_silent = false;
                    if !std::mem::replace(&mut has_had_turn, true) {
                        share.turn_to_read_ahead().await;
                        // At once, since most of these bytes are read only to be dropped, and growing would copy them.
                        input.reserve(len_max.saturating_sub(input.len()));
                    }
                    share.spend_on_read(bytes);
                }
            }
        }
        pending().await
    }

    /// Returns once the client has given up on a request that waits. Cancel safe.
    async fn abandoned(&mut self, is_large: bool, can_be_abandoned: bool, delay: impl Fn() -> Delay) {
        self.has_waited = true;
        if !can_be_abandoned {
            return pending().await;
        }
        let mut silent_checks = 0;
        for checks in 1.. {
            self.next_check().await;
            let is_queued = delay() == Delay::Queue;
            // A shared timer can fire at once, and a request that is still brief should not cost a read.
            let is_slow = checks > 1 && delay() == Delay::Brief;
            if self.read_ahead.is_empty() && (is_queued || is_slow) {
                let is_overdue = is_queued || checks >= STUCK_CHECKS_MIN;
                match unconstrained(self.read_ahead()).now_or_never() {
                    None => silent_checks += 1,
                    Some(0) if is_overdue && silent_checks >= SILENT_CHECKS_MIN => return,
                    Some(0) if is_queued && is_large => silent_checks += 1,
                    Some(_) => {}
                }
            }
            while self.does_any_close_count(delay()) && self.read_ahead.len() < READ_AHEAD_BYTES {
                // The read may have waited, so the question is asked again.
                if self.read_ahead().await == 0 && self.does_any_close_count(delay()) {
                    return;
                }
            }
        }
    }

    fn does_any_close_count(&self, delay: Delay) -> bool {
        delay == Delay::Indefinite || self.lifecycle.was_just_paused() || self.has_left()
    }

    /// Returns how much it has read. 0 is the end of the stream, and a stream that has failed has ended too.
    pub(super) async fn read_ahead(&mut self) -> usize {
        self.stream.read_buf(&mut self.read_ahead).await.unwrap_or(0)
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
