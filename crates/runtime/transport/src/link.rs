//! One outgoing connection: one lane to one peer, from dialing to the last byte.
//!
//! ```text
//!   send ──▶ socket takes it now? ──yes──▶ written by the sending thread itself
//!                   │ no
//!                   ▼
//!            bounded queue ──▶ the link's own thread, when the socket has room again
//! ```
//!
//! - `send` never blocks. A frame is dropped if the queue is full or there is no connection: protocols tolerate loss.
//! - Frames leave whole and in the order of `send`, or the connection is closed.
//! - The link's thread redials for ever with backoff, and at once when the peer was heard from.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use os::Wakeup;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use scheduler::{Flush, flush_after_round};
use tls::rustls::Connection;
use types::sync::lock;
use types::{NodeId, Rope};

use crate::address::Address;
use crate::dialer::{DialError, Dialed, Dialer};
use crate::frame::Purpose;
use crate::peer_metrics::PeerMetrics;
use crate::signal::{Channel, Signal};
use crate::staged::Staged;

/// One lane to one peer.
pub(crate) struct Link {
    dialer: Dialer,
    /// Where the peer's URLs say, tried in turn.
    addresses: Vec<Address>,
    state: Mutex<State>,
    /// The first frame of every connection.
    introduction: Bytes,
    /// Wakes the link's thread: something is queued, the peer is back, or it is time to stop.
    wake: Wakeup,
    counters: Arc<PeerMetrics>,
}

/// What a link reports to its node.
pub trait LinkEvents: Send + Sync {
    /// A connection was made.
    fn connected(&self) {}

    /// A connection to the peer was lost.
    fn lost(&self, peer: NodeId);

    /// Over shared connections, in place of [`lost`](LinkEvents::lost): these are now all the peers that cannot be reached.
    fn absent(&self, _peers: Vec<NodeId>) {}

    /// The peer says that this node was removed.
    fn removed(&self);

    /// The link's thread panicked.
    fn panicked(&self);
}

#[derive(Default)]
struct State {
    stream: Option<Arc<TcpStream>>,
    /// The encryption of the stream. It holds what was encrypted and not written yet.
    seal: Option<Box<Connection>>,
    /// The process that the stream leads to, if it has said.
    process: Option<u64>,
    /// What the socket did not take yet; the first may be half written.
    queue: VecDeque<Rope>,
    queue_bytes: usize,
    /// Follows the queue, once the round that has added to it ends.
    staged: Staged,
    stopping: bool,
}

/// Bytes that wait for a slow peer; beyond this frames are dropped. More than a core's window for one peer.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Pieces of frames handed to the kernel in one call.
const SLICES_MAX: usize = 64;

/// Bytes that are encrypted at a time.
const SEALED_BYTES: usize = 64 << 10;

/// A connected link gives its thread up after this long without a backlog.
const IDLE_AFTER: Timespec = Timespec { tv_sec: 0, tv_nsec: 500_000_000 };

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

impl Link {
    /// Prepares a link; [`run`](Link::run) brings it to life.
    pub(crate) fn new(
        dialer: Dialer,
        addresses: Vec<Address>,
        introduction: Bytes,
        counters: Arc<PeerMetrics>,
    ) -> io::Result<Link> {
        let wake = Wakeup::new()?;
        Ok(Link { dialer, addresses, state: Mutex::default(), introduction, wake, counters })
    }

    pub(crate) fn peer(&self) -> NodeId {
        self.dialer.hello.to
    }

    pub(crate) fn purpose(&self) -> Purpose {
        self.dialer.hello.purpose
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.lock().stream.is_some()
    }

    /// Where the connection leads, if there is one.
    pub(crate) fn peer_address(&self) -> Option<SocketAddr> {
        self.lock().stream.as_ref()?.peer_addr().ok()
    }

    /// Ends the connection if `is_ended` says so of the process that it leads to. The link then dials again.
    pub(crate) fn disconnect_if(&self, is_ended: &dyn Fn(Option<u64>) -> bool) {
        let mut state = self.lock();
        if is_ended(state.process)
            && let Some(stream) = state.stream.take()
        {
            shut(&stream); // wakes the link's thread out of `poll`
        }
    }

    /// What is counted about the peer.
    pub(crate) fn counters(&self) -> &PeerMetrics {
        &self.counters
    }

    /// Sends frames in order without blocking, and leaves `frames` empty. Frames that can be neither written nor queued are dropped.
    pub(crate) fn send(&self, frames: &mut VecDeque<Rope>) {
        self.transmit(self.lock(), frames, QUEUE_BYTES_MAX);
    }

    /// Takes a signal and its frames, all or none, and sends them at the end of this thread's round. Returns whether it has taken them.
    pub(crate) fn stage(self: &Arc<Self>, signal: Signal, channel: Channel, frames: &[Rope]) -> bool {
        let mut state = self.lock();
        if state.stream.is_none() || state.queue_bytes + state.staged.len() >= QUEUE_BYTES_MAX {
            return false;
        }
        state.staged.add(signal, channel, frames);
        drop(state);
        flush_after_round(self);
        true
    }

    /// The next frames that are staged get their signal, even if it is the same as the last.
    pub(crate) fn repeat_signal(&self) {
        self.lock().staged.forget_signal();
    }

    fn transmit(
        &self,
        mut state: MutexGuard<'_, State>,
        frames: &mut VecDeque<Rope>,
        queue_bytes_max: usize,
    ) {
        let Some(stream) = state.stream.clone() else {
            self.count_lost(frames.drain(..).count());
            return;
        };
        let was_idle = state.is_idle();
        if was_idle && !self.write(&stream, &mut state, frames) {
            self.count_lost(frames.drain(..).count());
            return;
        }
        if frames.is_empty() && state.is_idle() {
            return;
        }
        for frame in frames.drain(..) {
            // What is half written must be finished, so the first of an empty queue always gets in.
            if state.queue.is_empty() || state.queue_bytes + frame.len() <= queue_bytes_max {
                state.queue_bytes += frame.len();
                state.queue.push_back(frame);
            } else {
                self.count_lost(1);
            }
        }
        drop(state);
        if was_idle {
            self.wake.wake();
        }
    }

    /// The peer was heard from: dial now if there is no connection.
    pub(crate) fn peer_is_back(&self) {
        if self.lock().stream.is_none() {
            self.wake.wake();
        }
    }

    /// Ends [`run`](Link::run).
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        state.stopping = true;
        if let Some(stream) = state.stream.take() {
            shut(&stream);
        }
        drop(state);
        self.wake.wake();
    }

    /// Serves `stream`, and dials whenever there is no connection. Returns the connection once it is idle, to be passed in again when
    /// its [`poll_fds`](Link::poll_fds) are ready; `None` after [`stop`](Link::stop).
    pub(crate) fn run(
        &self,
        mut stream: Option<Arc<TcpStream>>,
        events: &dyn LinkEvents,
    ) -> Option<Arc<TcpStream>> {
        loop {
            let stream = stream.take().or_else(|| self.connect(events))?;
            if self.serve_until_idle(&stream) {
                return Some(stream);
            }
            self.disconnected();
            events.lost(self.peer());
        }
    }

    /// The socket, and the descriptor by which senders ask for the link's thread.
    pub(crate) fn poll_fds<'a>(&'a self, stream: &'a TcpStream, interest: PollFlags) -> [PollFd<'a>; 2] {
        [PollFd::new(stream, interest), PollFd::new(&self.wake, PollFlags::IN)]
    }

    /// Dials until it succeeds, or until [`stop`](Link::stop).
    fn connect(&self, events: &dyn LinkEvents) -> Option<Arc<TcpStream>> {
        let mut backoff = timing::Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut logged = String::new();
        while !self.lock().stopping {
            match self.dial() {
                Ok(dialed) => {
                    self.counters.note_dial(None);
                    return self.connected(dialed).inspect(|_| events.connected());
                }
                Err(error) => {
                    self.counters.note_dial(Some(error.to_string()));
                    self.log_once(&error, &mut logged);
                    if matches!(error, DialError::Removed { .. }) {
                        events.removed();
                    }
                    self.sleep(backoff.next_pause());
                }
            }
        }
        None
    }

    /// One line for every new reason, not one for every attempt. A peer that is merely down is no news here.
    fn log_once(&self, error: &DialError, logged: &mut String) {
        let text = error.to_string();
        let (peer, purpose) = (self.peer(), self.dialer.hello.purpose);
        if *logged != text {
            match error {
                DialError::Io(_) => {
                    tracing::debug!(%peer, ?purpose, "cannot reach peer: {text}")
                }
                DialError::OtherMember { .. } | DialError::Removed { .. }
                    if matches!(purpose, Purpose::Group(_)) =>
                {
                    tracing::debug!(%peer, "a replica has moved: {text}")
                }
                // Group 0 dials the same member, and reports the same.
                _ if matches!(purpose, Purpose::Shared(_)) => {
                    tracing::debug!(%peer, "peer cannot be used: {text}")
                }
                _ => tracing::error!(%peer, addresses = ?self.addresses, "peer cannot be used: {text}"),
            }
            *logged = text;
        }
    }

    fn dial(&self) -> Result<Dialed, DialError> {
        let mut dialed = self.dialer.dial(&self.addresses, &self.introduction)?;
        if let Some(seal) = &mut dialed.seal {
            seal.set_buffer_limit(None); // `write_sealed` has its own
        }
        dialed.stream.set_nonblocking(true)?;
        Ok(dialed)
    }

    fn connected(&self, Dialed { stream, seal, process }: Dialed) -> Option<Arc<TcpStream>> {
        let (stream, mut state) = (Arc::new(stream), self.lock());
        if state.stopping {
            return None;
        }
        (state.stream, state.seal, state.process) = (Some(stream.clone()), seal, process);
        self.counters.lanes_connected.add(1);
        drop(state);
        // A newer process that has connected since the verdict found no connection here to end.
        if process.is_some_and(|process| self.dialer.starts.is_displaced(self.peer(), process)) {
            self.disconnect_if(&|_| true);
        }
        Some(stream)
    }

    fn disconnected(&self) {
        self.counters.lanes_connected.subtract(1);
        self.counters.lanes_lost.add(1);
        let mut state = self.lock();
        state.stream = None;
        state.seal = None;
        let lost = state.queue.len();
        state.queue.clear();
        state.staged = Staged::default();
        state.queue_bytes = 0;
        drop(state);
        self.count_lost(lost);
    }

    /// Returns `false` if the connection ends first.
    fn serve_until_idle(&self, stream: &TcpStream) -> bool {
        loop {
            let (interest, timeout) = match &*self.lock() {
                // A failed write by a sender, or `stop`, has taken the stream away.
                State { stream: None, .. } => return false,
                state if state.is_idle() => (PollFlags::IN, Some(&IDLE_AFTER)),
                _ => (PollFlags::IN | PollFlags::OUT, None),
            };
            let mut fds = self.poll_fds(stream, interest);
            match poll(&mut fds, timeout) {
                Ok(0) => return true,
                Ok(_) if self.serve(stream, fds[0].revents(), fds[1].revents()) => {}
                Err(rustix::io::Errno::INTR) => {}
                Ok(_) | Err(_) => return false,
            }
        }
    }

    /// Acts on what `poll` has reported. Returns whether the connection goes on.
    fn serve(&self, stream: &TcpStream, socket: PollFlags, wake: PollFlags) -> bool {
        if !wake.is_empty() {
            self.wake.clear();
        }
        if socket.intersects(PollFlags::HUP | PollFlags::ERR) {
            return false;
        }
        // The peer never sends anything on this connection: whatever can be read is its end, or housekeeping of TLS.
        if socket.contains(PollFlags::IN)
            && !self.lock().seal.as_mut().is_some_and(|seal| keeps_house(seal, stream))
        {
            return false;
        }
        if socket.contains(PollFlags::OUT) {
            let mut state = self.lock();
            let mut queue = std::mem::take(&mut state.queue);
            let written = self.write(stream, &mut state, &mut queue);
            state.queue_bytes = queue.iter().map(Rope::len).sum();
            state.queue = queue;
            return written;
        }
        true
    }

    /// Writes as much as the socket takes now. Returns `false`, and gives the connection up, if it failed.
    fn write(&self, stream: &TcpStream, state: &mut State, frames: &mut VecDeque<Rope>) -> bool {
        let written = match &mut state.seal {
            None => write_clear(stream, frames),
            Some(seal) => write_sealed(stream, seal, frames),
        };
        match written {
            Ok(bytes) => {
                self.counters.sent_bytes.add(bytes as u64);
                true
            }
            Err(_) => {
                state.stream = None;
                shut(stream); // wakes the link's thread out of `poll`
                false
            }
        }
    }

    fn sleep(&self, pause: Duration) {
        let timeout = Timespec { tv_sec: 0, tv_nsec: pause.subsec_nanos().into() };
        let mut fds = [PollFd::new(&self.wake, PollFlags::IN)];
        // Woken early or interrupted: dialing early is harmless.
        if poll(&mut fds, Some(&timeout)).is_ok_and(|ready| ready > 0) {
            self.wake.clear();
        }
    }

    fn count_lost(&self, frames: usize) {
        if frames > 0 {
            self.counters.sent_failures.add(frames as u64);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl Flush for Link {
    fn flush(self: Arc<Self>) {
        let mut state = self.lock();
        if let State { stream: Some(stream), seal: None, queue, staged, .. } = &mut *state
            && queue.is_empty()
        {
            staged.write_in_place(|bytes| {
                // After an error all bytes are left for `transmit`, which queues them or gives the connection up.
                let written = (&**stream).write(bytes).unwrap_or(0);
                self.counters.sent_bytes.add(written as u64);
                written
            });
        }
        if state.staged.len() == 0 {
            return;
        }
        let mut frames = state.staged.take();
        // They were admitted when they were staged. To drop a header now would give its frames to another group.
        self.transmit(state, &mut frames, usize::MAX);
    }
}

impl State {
    /// Whether the socket has taken everything.
    fn is_idle(&self) -> bool {
        self.queue.is_empty() && self.seal.as_ref().is_none_or(|seal| !seal.wants_write())
    }
}

/// Writes until everything is written or the socket takes no more. Returns the bytes that it took.
fn write_clear(mut stream: &TcpStream, frames: &mut VecDeque<Rope>) -> io::Result<usize> {
    let mut total = 0;
    while !frames.is_empty() {
        let slices: Vec<IoSlice<'_>> =
            frames.iter().flat_map(Rope::pieces).take(SLICES_MAX).map(IoSlice::new).collect();
        match stream.write_vectored(&slices) {
            Ok(written) => {
                total += written;
                advance(frames, written);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(total)
}

/// The same, encrypted, a little at a time: what is encrypted waits in memory until the socket takes it.
fn write_sealed(
    mut stream: &TcpStream,
    seal: &mut Connection,
    frames: &mut VecDeque<Rope>,
) -> io::Result<usize> {
    let mut total = 0;
    loop {
        while seal.wants_write() {
            match seal.write_tls(&mut stream) {
                Ok(written) => total += written,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(total),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        let mut sealed = 0;
        while sealed < SEALED_BYTES
            && let Some(frame) = frames.front()
        {
            let taken = seal.writer().write(frame.first())?;
            sealed += taken;
            advance(frames, taken);
        }
        if sealed == 0 {
            return Ok(total);
        }
    }
}

/// Reads what TLS itself has to say. Returns whether the connection goes on.
fn keeps_house(seal: &mut Connection, mut stream: &TcpStream) -> bool {
    match seal.read_tls(&mut stream) {
        Ok(0) => false,
        Ok(_) => seal.process_new_packets().is_ok_and(|state| state.plaintext_bytes_to_read() == 0),
        Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
    }
}

/// Removes the first `written` bytes.
fn advance(frames: &mut VecDeque<Rope>, mut written: usize) {
    while let Some(first) = frames.front_mut() {
        if written < first.len() {
            first.advance(written);
            return;
        }
        written -= first.len();
        frames.pop_front();
    }
}

/// Closes both directions; a connection that is closed already is fine.
pub(crate) fn shut(stream: &TcpStream) {
    stream.shutdown(std::net::Shutdown::Both).ok();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_writes_leave_the_rest_in_order() {
        let mut frames: VecDeque<Rope> = ["abc", "de", "fgh"].map(Rope::from).into();
        advance(&mut frames, 4);
        assert_eq!(frames, ["e", "fgh"].map(Rope::from));
        advance(&mut frames, 4);
        assert!(frames.is_empty());
    }
}
