//! The one owner of a connection's socket, input, turn and departure. A port adds its protocol.
//!
//! ```text
//!   read ──▶ begin_round ──▶ the port parses and runs ──▶ watch, while a request waits ──▶ send ──▶ read … ──▶ close
//!    │        │ its turn on the thread                     │ the client leaves
//!    │        │ a look at the socket after a pause         ▼
//!    ▼        ▼                                            the request is dropped
//!   the end of the stream, a stop, or no memory
//! ```
//!
//! Invariants:
//!   InputInOrder     what is read while a request waits joins the input after all earlier bytes, and never during a round
//!   StaleIsChecked   input that was read before a wait gets a new time, and a check for a pause, before its round begins
//!
//! Not here: parsing, replies, and which requests ask for one.

mod departure;
mod pipelined_input;
mod sending;
mod spare_buffers;
#[cfg(test)]
mod tests;

use std::future::poll_fn;
use std::io;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use budget::memory::Buffer;
use bytes::BytesMut;
use tokio::task::unconstrained;

use self::departure::WatchedSocket;
pub use self::departure::{ClientLeft, Delay, Peeked, Watch};
use self::pipelined_input::read_arrived;
use self::spare_buffers::SpareBuffers;
use super::round_time::poll_round;
use super::{Closing, Lifecycle, RoundTime};
use crate::routes::Pending;
use crate::{FairShare, Peer, Stream};

/// The least room for one read, unless the port chooses another.
const READ_BYTES: usize = 16 << 10;

/// The input has room for at most this many times what has arrived of a large request. So a mere announcement takes no memory, and
/// growing copies only a small part of the request.
const GROWTH_MAX: usize = 64;

/// How much of one request is read in one turn. If each read needed a turn, a crowd's large requests would advance together, and all be late.
const TURN_BYTES: usize = 1 << 20;

/// One client's connection to a port that has a wire protocol of its own.
pub struct ConnectionDriver<'a> {
    socket: WatchedSocket,
    share: Option<&'a FairShare>,
    input: BytesMut,
    /// The size of the input's allocation. Its own `capacity` leaves out what has been split off.
    input_capacity: usize,
    read_bytes: usize,
    /// What the request that is arriving still lacks, as far as the port knows.
    missing_bytes: usize,
    /// How much more of that request may be read before it needs another turn.
    turn_bytes: usize,
    /// The latest reading of the clock. It is later than all of `input`, unless that is stale.
    round: RoundTime,
    /// The socket has just returned the input, so it has timed it and has checked for a pause.
    is_fresh: bool,
    /// The client sends no more.
    has_ended: bool,
    /// How much of the port's output the socket has taken.
    sent: usize,
    needs_flush: bool,
    /// The size of the last output that the socket has taken whole.
    last_output_bytes: usize,
    closing: Closing,
    /// The one read that follows a stop has been made.
    has_read_last: bool,
    /// Counts the input, and what the port says that it holds besides.
    held: Buffer,
    spare: SpareBuffers,
    /// Set by the first [`read`](Self::read) that has to wait.
    stop: Option<StopWait>,
}

/// Wakes an idle connection when its port stops.
struct StopWait {
    _stopping: Pending<'static, ()>,
    /// What `_stopping` will wake. Polling it again would take a lock that all of the port's connections share.
    waker: Waker,
}

/// What [`ConnectionDriver::read`] has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Received {
    /// The input has grown.
    Input,
    /// The client sends no more, or the port is stopping.
    End,
    /// The request that is arriving exceeds the connection's share of the member's memory.
    TooMuch,
}

impl<'a> ConnectionDriver<'a> {
    /// Takes over the stream of `peer`. The port has read `input` from it already.
    pub fn new(stream: Box<dyn Stream>, input: &[u8], peer: &Peer, lifecycle: &Lifecycle) -> Self {
        ConnectionDriver {
            socket: WatchedSocket::new(stream, lifecycle, peer.abandonment.clone()),
            share: None,
            input: input.into(),
            input_capacity: input.len(),
            read_bytes: READ_BYTES,
            missing_bytes: 0,
            turn_bytes: 0,
            round: RoundTime::now(),
            is_fresh: false,
            has_ended: false,
            sent: 0,
            needs_flush: false,
            last_output_bytes: 0,
            closing: peer.closing.clone(),
            has_read_last: false,
            held: Buffer::default(),
            spare: SpareBuffers::default(),
            stop: None,
        }
    }

    /// Has the connection wait for its turn while `share` is spent. The driver charges reads to it, and the port its commands.
    #[must_use]
    pub fn with_share(self, share: &'a FairShare) -> Self {
        ConnectionDriver { share: Some(share), ..self }
    }

    /// Sets the least room for one read, which an idle connection keeps.
    #[must_use]
    pub fn with_read_bytes(self, read_bytes: usize) -> Self {
        ConnectionDriver { read_bytes, ..self }
    }

    /// Waits for more input. A port that also waits for other events uses [`poll_input`](Self::poll_input). Cancel safe.
    ///
    /// # Errors
    /// Those of the stream.
    #[inline]
    pub fn read(&mut self) -> impl Future<Output = io::Result<Received>> {
        poll_fn(|cx| self.poll_read(cx))
    }

    #[inline]
    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Received>> {
        // Before the read, which a client that never pauses would always win.
        if self.is_stopping() {
            return Poll::Ready(self.read_last(cx));
        }
        if self.hold(0) {
            self.shrink_input();
            if self.hold(0) {
                return Poll::Ready(Ok(Received::TooMuch));
            }
        }
        if let Poll::Ready(count) = self.poll_input(cx)? {
            return Poll::Ready(Ok(if count == 0 { Received::End } else { Received::Input }));
        }
        if self.has_spare(0) {
            self.poll_spare(cx, 0);
            self.hold(0);
        }
        self.poll_stop(cx).map(|()| Ok(Received::End))
    }

    /// What has arrived by the time of a stop, and what was read ahead, has been accepted. It still runs.
    #[cold]
    fn read_last(&mut self, cx: &mut Context<'_>) -> io::Result<Received> {
        let is_first = !std::mem::replace(&mut self.has_read_last, true);
        let may_read = is_first || !self.socket.read_ahead.is_empty();
        if may_read && matches!(self.poll_input(cx)?, Poll::Ready(1..)) {
            sim_hooks::reached!("a request is answered during a stop");
            return Ok(Received::Input);
        }
        Ok(Received::End)
    }

    /// What follows the input, as far as that has arrived. It does not wait, and may change which task the stream wakes.
    pub fn peek(&mut self) -> Peeked {
        self.socket.peek()
    }

    /// Adds what has arrived to the input, and returns how much that is. 0 is the end of the stream.
    ///
    /// # Errors
    /// Those of the stream.
    #[inline]
    pub fn poll_input(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if !self.socket.read_ahead.is_empty() {
            return Poll::Ready(Ok(self.take_read_ahead()));
        }
        self.make_room();
        let (mut count, time) = ready!(poll_round(&mut self.socket.stream, &mut self.input, cx))?;
        self.round = time;
        self.is_fresh = true;
        self.has_ended = count == 0;
        if let Some(share) = self.share {
            share.spend_on_read(count);
        }
        if std::mem::take(&mut self.socket.has_waited) {
            let len = self.input.len();
            read_arrived(&mut self.socket.stream, &mut self.input, count, cx);
            if self.input.len() > len {
                count += self.input.len() - len;
                self.round = RoundTime::now();
                self.note_capacity();
            }
        }
        self.missing_bytes = self.missing_bytes.saturating_sub(count);
        self.turn_bytes = self.turn_bytes.saturating_sub(count);
        Poll::Ready(Ok(count))
    }

    /// Call it after each round with what the incomplete request still lacks, or 0 if there is none or that is not known. A large
    /// request is then read straight to its place, and keeps its turn.
    #[inline]
    pub fn expect(&mut self, missing_bytes: usize) {
        self.missing_bytes = missing_bytes;
        // A round that has run a request has used its turn.
        if missing_bytes == 0 || self.socket.has_waited {
            self.turn_bytes = 0;
        }
    }

    #[inline]
    fn make_room(&mut self) {
        if !self.is_large_arriving() {
            self.input.reserve(self.read_bytes);
        } else if self.unfilled_bytes() < self.room_for_missing() {
            // With room for what follows the announced bytes, such as options.
            self.input.reserve(self.room_for_missing() + self.read_bytes);
        }
        self.note_capacity();
    }

    #[inline]
    fn is_large_arriving(&self) -> bool {
        self.missing_bytes > 0 && self.input.len() + self.missing_bytes > self.read_bytes
    }

    fn room_for_missing(&self) -> usize {
        self.missing_bytes.min(self.read_bytes.max(GROWTH_MAX * self.input.len()))
    }

    #[inline]
    fn unfilled_bytes(&self) -> usize {
        self.input.capacity() - self.input.len()
    }

    /// Returns when the input may be run. Call it before each round of parsing. `has_pending` says that the port has work besides the input.
    ///
    /// For input that has just been read, on a thread that is not behind, it does nothing.
    #[inline]
    pub async fn begin_round(&mut self, has_pending: bool) {
        let mut is_fresh = std::mem::take(&mut self.is_fresh);
        if self.input.is_empty() && !has_pending {
            return;
        }
        if self.turn_bytes == 0 {
            if let Some(share) = self.share
                && share.is_spent()
            {
                Box::pin(self.take_turn(share)).await;
                is_fresh = false;
            }
            self.turn_bytes = TURN_BYTES;
        }
        if !is_fresh {
            if !self.socket.read_ahead.is_empty() {
                self.take_read_ahead();
            }
            self.resume_round().await;
        }
    }

    async fn take_turn(&mut self, share: &FairShare) {
        // First, since the wait may read on into the input (InputInOrder).
        self.take_read_ahead();
        self.socket.take_turn(share, &mut self.input).await;
        self.note_capacity();
    }

    /// Call it after a wait within a round, before the round's other requests run. Returns [`has_left`](Self::has_left).
    ///
    /// The socket checks the input that it returns for a pause, but these requests were read earlier. Without a pause, it only reads the clock.
    #[inline]
    pub async fn resume_round(&mut self) -> bool {
        self.round = RoundTime::now();
        if self.socket.has_just_been_paused(self.round) {
            Box::pin(self.socket.look_for_end()).await;
            self.round = RoundTime::now();
        }
        self.has_left()
    }

    /// Returns how long the round has taken. Whatever runs next sees all that has happened until now.
    #[inline]
    pub fn end_round(&mut self) -> Duration {
        let began = std::mem::replace(&mut self.round, RoundTime::now());
        self.round.since(began)
    }

    /// Prepares the wait of a request whose commands have `bytes_each` on average. Only writes that ask for a reply `can_be_abandoned`:
    /// the client of any other request may close without giving up.
    #[inline]
    pub fn watch(&mut self, bytes_each: usize, can_be_abandoned: bool) -> Watch<'_> {
        Watch::new(&self.input, &mut self.socket, bytes_each, can_be_abandoned)
    }

    /// Removes the first `count` bytes of the input. The rest moves to the front, so the buffer is used again.
    #[inline]
    pub fn consume(&mut self, count: usize) {
        let rest = self.input.len() - count;
        if rest > 0 && count > 0 {
            self.input.copy_within(count.., 0);
        }
        self.input.truncate(rest);
    }

    /// Hands the stream and all input to code that no longer runs requests, such as a link to a follower.
    pub fn detach(&mut self) -> (&mut Box<dyn Stream>, Vec<u8>) {
        self.take_read_ahead();
        self.input_capacity = 0;
        (&mut self.socket.stream, std::mem::take(&mut self.input).into())
    }

    /// What has arrived and has not been consumed.
    #[inline]
    pub fn input(&self) -> &[u8] {
        &self.input
    }

    /// The same, for a parser that takes its requests off the front, or changes them in place.
    #[inline]
    pub fn input_mut(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// The time of the current round.
    #[inline]
    pub fn round(&self) -> RoundTime {
        self.round
    }

    /// Whether the client is known to have left during a pause or a wait for its turn. From then on, a write that asks for a reply must be dropped.
    #[inline]
    pub fn has_left(&self) -> bool {
        self.socket.has_left()
    }

    /// Whether a read has found the end of the stream. The client may still wait for its replies.
    #[inline]
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Whether the port is stopping, or has stopped.
    #[inline]
    pub fn is_stopping(&self) -> bool {
        // The signal changes only once, and a life cycle is older than that change. Reading the value would take a lock.
        self.socket.lifecycle.stopping.has_changed().unwrap_or(true)
    }

    #[inline]
    fn poll_stop(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &self.stop {
            Some(stop) if stop.waker.will_wake(cx.waker()) => Poll::Pending,
            _ => self.wait_for_stop(cx),
        }
    }

    #[cold]
    fn wait_for_stop(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let lifecycle = self.socket.lifecycle.clone();
        // A task that has used up its budget would not be registered.
        let mut stopping = Box::pin(unconstrained(async move { lifecycle.stopping().await }));
        let polled = stopping.as_mut().poll(cx);
        self.stop = Some(StopWait { _stopping: stopping, waker: cx.waker().clone() });
        polled
    }

    /// Returns how many bytes it has added to the input.
    #[cold]
    fn take_read_ahead(&mut self) -> usize {
        let read_ahead = std::mem::take(&mut self.socket.read_ahead);
        self.input.extend_from_slice(&read_ahead);
        self.note_capacity();
        self.is_fresh = false;
        read_ahead.len()
    }

    #[inline]
    fn note_capacity(&mut self) {
        self.input_capacity = self.input_capacity.max(self.input.capacity());
    }
}

/// The connection's memory. `other_bytes` is what the port holds for it, such as its output.
impl ConnectionDriver<'_> {
    /// Counts the connection's buffers. Returns whether they exceed its share of the member's memory.
    #[inline]
    pub fn hold(&mut self, other_bytes: usize) -> bool {
        // The room ahead of a large request has not been touched, so it is not resident yet.
        let is_filling = self.is_large_arriving() || self.input.len() > self.read_bytes;
        let untouched = if is_filling { self.unfilled_bytes() } else { 0 };
        self.held.set(self.input_capacity.saturating_sub(untouched) + other_bytes);
        self.held.is_over_share()
    }

    /// Whether the buffers are larger than an idle connection may keep.
    #[inline]
    pub fn has_spare(&self, other_bytes: usize) -> bool {
        self.input_capacity + other_bytes > SpareBuffers::IDLE_BYTES_MAX
    }

    /// Call it while the connection [has spare buffers](Self::has_spare). Returns whether the port must shrink its own now, as the
    /// driver has. Otherwise `cx` is woken when that is due.
    #[cold]
    pub fn poll_spare(&mut self, cx: &mut Context<'_>, other_bytes: usize) -> bool {
        if self.input.is_empty() && self.input_capacity + other_bytes > SpareBuffers::KEPT_BYTES_MAX {
            // Half of what may be kept still spares the next large request most of its growth.
            self.shrink_input_to(SpareBuffers::KEPT_BYTES_MAX / 2);
        }
        let is_due = self.spare.poll_due(cx, self.input_capacity + other_bytes).is_ready();
        if is_due {
            self.shrink_input();
        }
        is_due
    }

    /// Gives back the room that earlier requests have needed.
    pub fn shrink_input(&mut self) {
        let needed = self.input.len() + self.room_for_missing() + self.read_bytes;
        // A large request that is still arriving keeps the room that it has grown into, or each read would copy it.
        self.shrink_input_to(if needed < 2 * self.read_bytes { needed } else { 2 * needed });
    }

    fn shrink_input_to(&mut self, capacity: usize) {
        if self.input_capacity > capacity {
            let old = std::mem::replace(&mut self.input, BytesMut::with_capacity(capacity));
            self.input.extend_from_slice(&old);
            self.input_capacity = capacity;
        }
    }
}
