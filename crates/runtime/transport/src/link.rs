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
use std::io::{self, IoSlice, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use consensus_dispatch::ProtocolNumber;
use os::Wakeup;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use scheduler::{Flush, flush_after_round};
use tls::rustls::Connection;
use types::NodeId;
use types::sync::lock;

use crate::address::Address;
use crate::frame::{FrameError, Hello, Purpose, VERDICT_LEN, Verdict};
use crate::peer_metrics::PeerMetrics;
use crate::signal::{Channel, Signal};
use crate::staged::Staged;
use crate::stream::{PeerStream, PeerTls};
use crate::version::{MemberVersion, with_version};

/// One lane to one peer.
pub(crate) struct Link {
    hello: Hello,
    /// Shown in every greeting.
    version: Arc<MemberVersion>,
    /// Where the peer's URLs say, tried in turn.
    addresses: Vec<Address>,
    tls: Option<PeerTls>,
    state: Mutex<State>,
    /// The first frame of every connection.
    introduction: Bytes,
    /// Wakes the link's thread: something is queued, the peer is back, or it is time to stop.
    wake: Wakeup,
    counters: Arc<PeerMetrics>,
}

/// A connection, and its encryption.
type Dialed = (TcpStream, Option<Box<Connection>>);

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
    /// What the socket did not take yet; the first may be half written.
    queue: VecDeque<Bytes>,
    queue_bytes: usize,
    /// Follows the queue, once the round that has added to it ends.
    staged: Staged,
    stopping: bool,
}

/// Why a connection was not made.
#[derive(Debug, thiserror::Error)]
enum DialError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error(
        "it belongs to cluster {theirs:x}, we to cluster {ours:x}; check --initial-cluster and the token"
    )]
    OtherCluster { theirs: u64, ours: u64 },
    #[error("it is member {theirs}, not {wanted}; check the peer URLs in --initial-cluster")]
    OtherMember { theirs: NodeId, wanted: NodeId },
    #[error("it says that member {ours} has been removed from the cluster")]
    Removed { ours: NodeId },
    #[error("it runs {theirs}, we run {ours}; start all members with the same --consensus")]
    OtherProtocol { theirs: ProtocolNumber, ours: ProtocolNumber },
    #[error("it knows us by another key than the one in member/key; bring back the right one")]
    OtherKey,
    #[error("it runs a version of althing that is older than the cluster version; upgrade it")]
    TooOld,
    #[error(
        "it has found another process of member {ours}, so this one runs on a copy of that member's disk; stop this one"
    )]
    SecondProcess { ours: NodeId },
}

/// Bytes that wait for a slow peer; beyond this frames are dropped. More than a core's window for one peer.
const QUEUE_BYTES_MAX: usize = 64 << 20;

/// Frames handed to the kernel in one call.
const SLICES_MAX: usize = 64;

/// Bytes that are encrypted at a time.
const SEALED_BYTES: usize = 64 << 10;

pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a peer may take to say whether we are welcome.
pub(crate) const VERDICT_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes unacknowledged for this long end a connection: after a long partition the next dial succeeds within
/// `PAUSE_MAX`, where TCP's own retransmission timer would have backed off to minutes.
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(3);

/// A connected link gives its thread up after this long without a backlog.
const IDLE_AFTER: Timespec = Timespec { tv_sec: 0, tv_nsec: 500_000_000 };

const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

impl Link {
    /// Prepares a link; [`run`](Link::run) brings it to life.
    pub(crate) fn new(
        (hello, version): (Hello, Arc<MemberVersion>),
        (addresses, tls): (Vec<Address>, Option<PeerTls>),
        introduction: Bytes,
        counters: Arc<PeerMetrics>,
    ) -> io::Result<Link> {
        let wake = Wakeup::new()?;
        Ok(Link { hello, version, addresses, tls, state: Mutex::default(), introduction, wake, counters })
    }

    /// What is counted about the peer.
    pub(crate) fn counters(&self) -> &PeerMetrics {
        &self.counters
    }

    /// Sends frames in order without blocking, and leaves `frames` empty. Frames that can be neither written nor queued are dropped.
    pub(crate) fn send(&self, frames: &mut VecDeque<Bytes>) {
        self.transmit(self.lock(), frames, QUEUE_BYTES_MAX);
    }

    /// Takes a signal and its frames, all or none, and sends them at the end of this thread's round. Returns whether it has taken them.
    pub(crate) fn stage(self: &Arc<Self>, signal: Signal, channel: Channel, frames: &[Bytes]) -> bool {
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
        frames: &mut VecDeque<Bytes>,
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
            events.lost(self.hello.to);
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
                Ok(dialed) => return self.connected(dialed).inspect(|_| events.connected()),
                Err(error) => {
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
        let peer = self.hello.to;
        if *logged != text {
            match error {
                DialError::Io(_) => {
                    tracing::debug!(%peer, purpose = ?self.hello.purpose, "cannot reach peer: {text}")
                }
                DialError::OtherMember { .. } | DialError::Removed { .. }
                    if matches!(self.hello.purpose, Purpose::Group(_)) =>
                {
                    tracing::debug!(%peer, "a replica has moved: {text}")
                }
                // Group 0 dials the same member, and reports the same.
                _ if matches!(self.hello.purpose, Purpose::Shared(_)) => {
                    tracing::debug!(%peer, "peer cannot be used: {text}")
                }
                _ => tracing::error!(%peer, addresses = ?self.addresses, "peer cannot be used: {text}"),
            }
            *logged = text;
        }
    }

    fn dial(&self) -> Result<Dialed, DialError> {
        let no_address = io::Error::new(io::ErrorKind::InvalidInput, "the peer has no address");
        let mut last = DialError::Io(no_address);
        for address in &self.addresses {
            match address.authority.to_socket_addrs() {
                Err(error) => last = error.into(),
                Ok(resolved) => {
                    for resolved in resolved {
                        match self.dial_at(address, resolved) {
                            Ok(stream) => return Ok(stream),
                            // What a process says that answers is worth more than that another does not.
                            Err(DialError::Io(_)) if !matches!(last, DialError::Io(_)) => {}
                            Err(error) => last = error,
                        }
                    }
                }
            }
        }
        Err(last)
    }

    fn dial_at(&self, address: &Address, resolved: SocketAddr) -> Result<Dialed, DialError> {
        let stream = TcpStream::connect_timeout(&resolved, CONNECT_TIMEOUT)?;
        stream.set_nodelay(true)?;
        os::set_unacknowledged_timeout(&stream, UNACKNOWLEDGED_TIMEOUT)?;
        stream.set_read_timeout(Some(VERDICT_TIMEOUT))?;
        stream.set_write_timeout(Some(VERDICT_TIMEOUT))?;
        let mut conduit = PeerStream::dial(&stream, address, self.tls.as_ref())?;
        let protocol = with_version(self.hello.protocol, self.version.get());
        conduit.write_all(&Hello { protocol, ..self.hello }.encode())?;
        let mut verdict = [0; VERDICT_LEN];
        conduit.read_exact(&mut verdict)?;
        let Hello { cluster, from, to, .. } = self.hello;
        match Verdict::decode(&verdict)? {
            Verdict::Welcome => {}
            Verdict::OtherCluster(theirs) => return Err(DialError::OtherCluster { theirs, ours: cluster }),
            Verdict::OtherMember(theirs) => return Err(DialError::OtherMember { theirs, wanted: to }),
            Verdict::Removed => return Err(DialError::Removed { ours: from }),
            Verdict::OtherProtocol(theirs) if theirs == self.hello.protocol => return Err(DialError::TooOld),
            Verdict::OtherProtocol(theirs) => {
                return Err(DialError::OtherProtocol { theirs, ours: self.hello.protocol });
            }
            Verdict::SecondProcess => return Err(DialError::SecondProcess { ours: from }),
            Verdict::Process(_) => return Err(io::Error::other("it answers another question").into()),
            Verdict::OtherKey => return Err(DialError::OtherKey),
            Verdict::NoSuchGroup => return Err(io::Error::other("it does not run this group").into()),
            Verdict::NotAMember => return Err(io::Error::other("it does not know us as a member").into()),
        }
        conduit.write_all(&self.introduction)?;
        let mut seal = conduit.seal;
        if let Some(seal) = &mut seal {
            seal.set_buffer_limit(None); // `write_sealed` has its own
        }
        stream.set_nonblocking(true)?;
        Ok((stream, seal))
    }

    fn connected(&self, (stream, seal): Dialed) -> Option<Arc<TcpStream>> {
        let mut state = self.lock();
        if state.stopping {
            return None;
        }
        (state.stream, state.seal) = (Some(Arc::new(stream)), seal);
        self.counters.lanes_connected.add(1);
        state.stream.clone()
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
            state.queue_bytes = queue.iter().map(Bytes::len).sum();
            state.queue = queue;
            return written;
        }
        true
    }

    /// Writes as much as the socket takes now. Returns `false`, and gives the connection up, if it failed.
    fn write(&self, stream: &TcpStream, state: &mut State, frames: &mut VecDeque<Bytes>) -> bool {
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
fn write_clear(mut stream: &TcpStream, frames: &mut VecDeque<Bytes>) -> io::Result<usize> {
    let mut total = 0;
    while !frames.is_empty() {
        let slices: Vec<IoSlice<'_>> =
            frames.iter().take(SLICES_MAX).map(|frame| IoSlice::new(frame)).collect();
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
    frames: &mut VecDeque<Bytes>,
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
            && let Some(frame) = frames.front_mut()
        {
            let taken = seal.writer().write(frame)?;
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
fn advance(frames: &mut VecDeque<Bytes>, mut written: usize) {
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
        let mut frames: VecDeque<Bytes> =
            ["abc", "de", "fgh"].iter().map(|text| Bytes::from_static(text.as_bytes())).collect();
        advance(&mut frames, 4);
        assert_eq!(frames, ["e", "fgh"]);
        advance(&mut frames, 4);
        assert!(frames.is_empty());
    }
}
