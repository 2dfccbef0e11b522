//! Incoming peer connections: the handshake, and reading frames.
//!
//! ```text
//!   accept ──▶ hello within 2 s? ──▶ same cluster, meant for us, not removed? ──▶ welcome ──▶ frames ──▶ Deliver
//!                  └─ no: one log line, closed        └─ no: verdict, one log line, closed
//! ```
//!
//! - Bad input costs one log line and a closed connection; it never ends the process.
//! - At most [`GREETINGS_MAX`] connections may be waiting for their handshake at a time.
//! - A member has one connection per lane: a new one replaces the old, unless it is from a process that is not followed (`starts`).

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use consensus::Lane;
use consensus_dispatch::ProtocolNumber;
use member_starts::Admission;
use os::Wakeup;
use rustix::event::{PollFd, PollFlags, poll};
use sim_hooks::reached;
use state_machine::Version;
use types::sync::lock;
use types::{NodeId, Wire};

use crate::frame::{Assembler, Frame, FrameError, HELLO_LEN, Hello, Purpose, Verdict, answer_frame};
use crate::introduction;
use crate::link::shut;
use crate::peer_set::Peers;
use crate::port::{GroupAcceptor, PeerPort};
use crate::shared::Demux;
use crate::starts::announces_start;
use crate::stream::PeerStream;
use crate::version::{split_version, with_version};

/// Takes what peers send. Called on the connection's own thread, which may be blocked to slow the peer down.
pub trait Deliver: Send + Sync + 'static {
    /// A connection was opened.
    fn connected(&self, from: NodeId);

    /// Frames arrived, `bytes` long together. Takes them out of `frames`.
    ///
    /// # Errors
    /// [`FrameError`] if one of them makes no sense: the connection is then closed.
    fn deliver(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError>;

    /// The same for frames of a shared connection. It must not block, and is called only if the [`Peers`] were made to share.
    ///
    /// # Errors
    /// [`FrameError`] if one of them makes no sense.
    fn deliver_shared(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError> {
        self.deliver(from, lane, frames, bytes)
    }
}

/// A socket that peers connect to.
#[derive(Debug)]
pub struct Listening {
    /// The bound socket.
    pub socket: TcpListener,
    /// Whether they do so over TLS.
    pub is_secure: bool,
}

/// The accepting side of a node.
pub struct Acceptor<D> {
    /// Who we are: `from` and `to` are both this member.
    me: Hello,
    deliver: D,
    peers: Arc<Peers>,
    port: Arc<PeerPort>,
    connections: Mutex<Connections>,
    greetings: AtomicUsize,
    /// Only group 0 listens, and needs one.
    stop: Option<Wakeup>,
}

#[derive(Default)]
struct Connections {
    next: u64,
    /// Everything that is open, so that it can be closed.
    open: BTreeMap<u64, Arc<TcpStream>>,
    /// Which of them carries a lane, of the shared connections or not.
    lanes: BTreeMap<(NodeId, Lane, bool), u64>,
    stopping: bool,
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error(
        "it belongs to cluster {theirs:x}, we to cluster {ours:x}; check --initial-cluster and the token"
    )]
    OtherCluster { theirs: u64, ours: u64 },
    #[error("it wants member {wanted}, we are {ours}; check the peer URLs in its --initial-cluster")]
    OtherMember { wanted: NodeId, ours: NodeId },
    #[error("member {theirs} has been removed from the cluster")]
    Removed { theirs: NodeId },
    #[error("it runs {theirs}, we run {ours}; start all members with the same --consensus")]
    OtherProtocol { theirs: ProtocolNumber, ours: ProtocolNumber },
    #[error(
        "member {theirs} runs a release before 0.8.0, which cannot run beside this one; install this release there, and restart it"
    )]
    OldRelease { theirs: NodeId },
    #[error("it says that it is member {theirs}, whose key is another")]
    OtherKey { theirs: NodeId },
    #[error("{theirs} is not a member, as far as this one knows")]
    NotAMember { theirs: NodeId },
    #[error("it is a second process of member {theirs}")]
    SecondProcess { theirs: NodeId },
    #[error("it is not the process that is followed for member {theirs}")]
    NotFollowed { theirs: NodeId },
}

/// Takes the bodies of the frames that so many more bytes have completed.
type DeliverBodies<'a> = dyn FnMut(&mut Vec<Bytes>, u64) -> Result<(), FrameError> + 'a;

/// How many connections may be open without having completed the handshake.
const GREETINGS_MAX: usize = 64;

const HELLO_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes asked of the kernel at a time: many frames per call.
const READ_BYTES: usize = 256 << 10;

/// Bytes that are delivered at a time.
const DELIVERY_BYTES_MAX: u64 = 4 << 20;

/// Well below the pause after which Linux stops delaying ACKs, which is 40 ms.
const DELAY_ACKS_EVERY: Duration = Duration::from_millis(10);

/// A peer that vanished without a word is noticed after about this long.
const KEEPALIVE: Duration = Duration::from_secs(5);

impl<D: Deliver> Acceptor<D> {
    /// Prepares an acceptor; [`run`](Acceptor::run) accepts.
    pub fn new(me: Hello, deliver: D, peers: Arc<Peers>, port: Arc<PeerPort>) -> io::Result<Acceptor<D>> {
        Ok(Acceptor {
            me,
            deliver,
            peers,
            port,
            connections: Mutex::default(),
            greetings: AtomicUsize::new(0),
            stop: matches!(me.purpose, Purpose::Talk(_)).then(Wakeup::new).transpose()?,
        })
    }

    /// Accepts connections on `listener`, each on a thread of its own, until [`stop`](Acceptor::stop).
    pub fn run(self: &Arc<Self>, Listening { socket: listener, is_secure }: &Listening) {
        let stop = self.stop.as_ref().expect("only group 0 listens");
        loop {
            let mut fds = [PollFd::new(listener, PollFlags::IN), PollFd::new(stop, PollFlags::IN)];
            if poll(&mut fds, None).is_err() {
                continue; // interrupted
            }
            if !fds[1].revents().is_empty() {
                break;
            }
            match listener.accept() {
                Ok((stream, address)) => self.welcome(stream, address, *is_secure),
                // Out of descriptors, or the peer is gone already. Not a reason to spin or to give up.
                Err(error) => {
                    tracing::warn!("cannot accept a peer's connection: {error}");
                    std::thread::sleep(Duration::from_millis(50));
                }
            }
        }
        self.wait_closed();
    }

    /// Takes this group's connections from the port that group 0 listens on, until [`detach`](Acceptor::detach).
    ///
    /// # Errors
    /// The system refuses the thread that watches the shared connections.
    pub fn attach(self: &Arc<Self>) -> io::Result<()> {
        if self.peers.is_sharing() {
            self.port.shared.attach(self.me.cluster, self.clone())?;
            self.peers.open_routes();
        }
        self.port.attach(self.me.cluster, self.clone());
        Ok(())
    }

    /// Takes no more connections from the shared port, closes those that are open, and waits for their readers.
    pub fn detach(&self) {
        self.port.detach(self.me.cluster);
        self.port.shared.detach(self.me.cluster);
        self.stop();
        self.wait_closed();
    }

    fn wait_closed(&self) {
        // Every thread removes its connection when it ends.
        while !self.lock().open.is_empty() {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Closes every connection and ends [`run`](Acceptor::run).
    pub fn stop(&self) {
        let mut connections = self.lock();
        connections.stopping = true;
        connections.open.values().for_each(|stream| shut(stream));
        drop(connections);
        self.stop.iter().for_each(Wakeup::wake);
    }

    fn welcome(self: &Arc<Self>, stream: TcpStream, address: SocketAddr, is_secure: bool) {
        if self.greetings.load(Ordering::Relaxed) >= GREETINGS_MAX {
            tracing::warn!(%address, "too many connections without a greeting ({GREETINGS_MAX}): one closed");
            return;
        }
        let stream = Arc::new(stream);
        let Some(number) = self.register(&stream) else { return };
        self.greetings.fetch_add(1, Ordering::Relaxed);
        let acceptor = self.clone();
        let spawned = std::thread::Builder::new().name("peer-reader".into()).spawn(move || {
            acceptor.serve(&stream, number, address, is_secure);
            acceptor.unregister(number);
        });
        if let Err(error) = spawned {
            tracing::warn!(%address, "cannot start a thread for a peer's connection: {error}");
            self.greetings.fetch_sub(1, Ordering::Relaxed);
            self.unregister(number);
        }
    }

    fn serve(&self, stream: &TcpStream, number: u64, address: SocketAddr, is_secure: bool) {
        let mut stream = match PeerStream::accept(stream, self.peers.tls().filter(|_| is_secure)) {
            Ok(conduit) => conduit,
            Err(error) => {
                self.greetings.fetch_sub(1, Ordering::Relaxed);
                return tracing::error!("cannot set up TLS for peers: {error}");
            }
        };
        let stream = &mut stream;
        let hello = read_hello(stream);
        self.greetings.fetch_sub(1, Ordering::Relaxed);
        match hello {
            Ok(hello) if self.is_for_other_group(&hello) => match self.port.find(hello.cluster) {
                Some(group) => group.adopt(stream, hello, address),
                None => drop(stream.write_all(&Verdict::NoSuchGroup.encode())), // the peer dials again
            },
            Ok(hello) => self.converse(stream, hello, number, address),
            Err(Ended::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(Ended::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                tracing::warn!(%address, "closed a connection to the peer port that was silent for {HELLO_TIMEOUT:?}");
            }
            Err(reason) => self.note_refusal(address, &reason),
        }
    }

    fn is_for_other_group(&self, hello: &Hello) -> bool {
        matches!(hello.purpose, Purpose::Group(_))
            || (hello.purpose == Purpose::AskProcess && hello.cluster != self.me.cluster)
    }

    fn note_refusal(&self, address: SocketAddr, reason: &Ended) {
        tracing::warn!(%address, "connection on the peer port refused: {reason}");
        let is_stranger = match reason {
            Ended::Frame(_) | Ended::OtherCluster { .. } | Ended::OtherKey { .. } => true,
            // A failed TLS handshake. Other errors are those of a connection that broke.
            Ended::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            Ended::OtherMember { .. }
            | Ended::Removed { .. }
            | Ended::OtherProtocol { .. }
            | Ended::OldRelease { .. }
            | Ended::NotFollowed { .. }
            | Ended::SecondProcess { .. } => false,
            // It may have just been added, so it is noted like any other node that shows an id.
            Ended::NotAMember { theirs } => {
                return self.peers.metrics().visitors.note(address.ip(), Ok(*theirs));
            }
        };
        if is_stranger {
            self.peers.metrics().visitors.note(address.ip(), Err(reason.to_string()));
        }
    }

    /// Answers a greeting, and serves the connection until it ends.
    fn converse(&self, stream: &mut PeerStream<'_>, hello: Hello, number: u64, address: SocketAddr) {
        match (self.answer(stream, &hello, address), hello.purpose) {
            (Ok(()), _) => {}
            // It keeps dialing, and was logged the first time.
            (Err(Ended::SecondProcess { .. } | Ended::NotFollowed { .. }), _) => return,
            // After a move, a replica that is behind still dials the one that has gone. Group 0 reports wrong addresses.
            (Err(reason @ (Ended::OtherMember { .. } | Ended::Removed { .. })), Purpose::Group(_)) => {
                return tracing::debug!(%address, "a replica has moved: {reason}");
            }
            (Err(reason), _) => return self.note_refusal(address, &reason),
        }
        let (from, lane, is_shared) = match hello.purpose {
            Purpose::Talk(lane) | Purpose::Group(lane) => (hello.from, lane, false),
            Purpose::Shared(lane) => (hello.from, lane, true),
            Purpose::AskMembers => return self.tell_members(stream, &hello),
            Purpose::AskProcess => return,
            Purpose::Rpc => return self.peers.hand_to_rpc(&hello, stream),
        };
        self.peers.metrics().visitors.note(address.ip(), Ok(from));
        self.take_lane((from, lane, is_shared), number);
        let is_of_group_0 = matches!(hello.purpose, Purpose::Talk(_));
        let _connected = is_of_group_0.then(|| self.port.starts.connected(from, hello.incarnation));
        self.deliver.connected(from);
        let ended = if is_shared {
            let mut demux = Demux::new(&self.port.shared, from, lane);
            self.read(stream, &hello, &mut |bodies, _| demux.deliver(bodies))
        } else {
            self.read_own(stream, &hello, lane)
        };
        match ended {
            Ok(()) => tracing::debug!(peer = %from, ?lane, "peer disconnected"),
            Err(Ended::Io(error)) => tracing::debug!(peer = %from, ?lane, "peer disconnected: {error}"),
            Err(reason @ (Ended::Removed { .. } | Ended::NotFollowed { .. })) => {
                tracing::info!(peer = %from, ?lane, "peer disconnected: {reason}");
            }
            Err(reason) => {
                self.peers.metrics().of(from).received_failures.add(1);
                tracing::error!(peer = %from, %address, "peer disconnected: {reason}");
            }
        }
    }

    /// Answers a node that wants to know who it is. It asks again, perhaps elsewhere, if the answer is lost.
    fn tell_members(&self, stream: &mut PeerStream<'_>, hello: &Hello) {
        let supported = if is_anonymous(hello) { 0 } else { Version::SUPPORTED.0 };
        let mut answer = answer_frame(supported.into(), &self.peers.join_response().to_bytes()).to_vec();
        if !is_anonymous(hello) {
            answer.extend(answer_frame(0, &self.port.version.report().to_bytes()));
        }
        stream.write_all(&answer).ok();
        shut(stream.socket());
    }

    fn answer(&self, stream: &mut PeerStream<'_>, hello: &Hello, address: SocketAddr) -> Result<(), Ended> {
        let socket = stream.socket();
        let (protocol, version) = split_version(hello.protocol);
        let (verdict, refusal) = self.judge(&Hello { protocol, ..*hello });
        if refusal.is_none() && !is_anonymous(hello) && !self.peers.is_byzantine() {
            // Before this peer can send an entry that an older program would misread. A Byzantine peer could use it to cut off older members.
            self.port.version.raise(version)?;
        }
        let (verdict, refusal) = match verdict {
            Verdict::Welcome if hello.purpose != Purpose::AskMembers => {
                self.judge_process(stream, hello, address)?
            }
            _ => (verdict, refusal),
        };
        stream.write_all(&verdict.encode())?;
        if let Some(refusal) = refusal {
            return Err(refusal);
        }
        socket.set_read_timeout(None)?;
        let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
        socket2::SockRef::from(socket).set_tcp_keepalive(&keepalive)?;
        Ok(())
    }

    fn judge(&self, hello: &Hello) -> (Verdict, Option<Ended>) {
        let me = &self.me;
        if is_anonymous(hello) {
            return (Verdict::Welcome, None);
        }
        if hello.cluster != me.cluster {
            let refusal = Ended::OtherCluster { theirs: hello.cluster, ours: me.cluster };
            return (Verdict::OtherCluster(me.cluster), Some(refusal));
        }
        if hello.to != me.to {
            let refusal = Ended::OtherMember { wanted: hello.to, ours: me.to };
            return (Verdict::OtherMember(me.to), Some(refusal));
        }
        if self.peers.is_removed(hello.from) {
            return (Verdict::Removed, Some(Ended::Removed { theirs: hello.from }));
        }
        if hello.protocol != me.protocol {
            let refusal = Ended::OtherProtocol { theirs: hello.protocol, ours: me.protocol };
            return (Verdict::OtherProtocol(me.protocol), Some(refusal));
        }
        if !self.peers.is_genuine(hello) {
            return (Verdict::OtherKey, Some(Ended::OtherKey { theirs: hello.from }));
        }
        // Consensus lets an unknown node in, because it may be the new leader. Nothing else needs to.
        if hello.purpose == Purpose::Rpc && !self.peers.is_member(hello.from) {
            return (Verdict::NotAMember, Some(Ended::NotAMember { theirs: hello.from }));
        }
        match hello.purpose {
            Purpose::AskProcess => (Verdict::Process(me.incarnation), None),
            _ => (Verdict::Welcome, None),
        }
    }

    /// Decides whether the process that greets as a member is that member.
    fn judge_process(
        &self,
        stream: &mut PeerStream<'_>,
        hello: &Hello,
        address: SocketAddr,
    ) -> Result<(Verdict, Option<Ended>), Ended> {
        let (starts, theirs) = (&self.port.starts, hello.from);
        let not_followed = (Verdict::NotFollowed, Some(Ended::NotFollowed { theirs }));
        if !announces_start(hello.incarnation) {
            // That release then reports that this member runs a later one.
            let protocol = with_version(self.me.protocol, Version::SUPPORTED);
            return Ok((Verdict::OtherProtocol(protocol), Some(Ended::OldRelease { theirs })));
        }
        let welcome = (Verdict::Process(self.me.incarnation), None);
        if !matches!(hello.purpose, Purpose::Talk(_)) {
            return Ok(if starts.admits(theirs, hello.incarnation) { welcome } else { not_followed });
        }
        stream.write_all(&Verdict::Introduce(self.me.incarnation).encode())?;
        match introduction::receive(stream, &self.peers, hello, address.ip().to_canonical()) {
            Ok(Admission::Known | Admission::Replaces) => Ok(welcome),
            Ok(Admission::Undecided | Admission::OldDisk) => Ok(not_followed),
            Ok(Admission::SecondProcess | Admission::PartOfCopy) => {
                reached!("a second process of a member is refused");
                Ok((Verdict::SecondProcess, Some(Ended::SecondProcess { theirs })))
            }
            // The dialer hangs up if it follows another process of this member.
            Err(error) => {
                tracing::debug!(peer = %theirs, %address, "a peer has not announced its start: {error}");
                Err(Ended::NotFollowed { theirs })
            }
        }
    }

    /// Reads a connection that this group has to itself.
    fn read_own(&self, stream: &mut PeerStream<'_>, hello: &Hello, lane: Lane) -> Result<(), Ended> {
        let from = hello.from;
        let (counters, mut frames) = (self.peers.metrics().of(from), Vec::new());
        self.read(stream, hello, &mut |bodies, bytes| {
            counters.received_bytes.add(bytes);
            for body in bodies.drain(..) {
                frames.push(Frame::decode(body)?);
            }
            if frames.is_empty() { Ok(()) } else { self.deliver.deliver(from, lane, &mut frames, bytes) }
        })
    }

    /// Reads until the connection ends.
    fn read(
        &self,
        stream: &mut PeerStream<'_>,
        hello: &Hello,
        deliver: &mut DeliverBodies<'_>,
    ) -> Result<(), Ended> {
        let mut assembler = Assembler::default();
        let mut bodies = Vec::new();
        let mut chunk = vec![0; READ_BYTES];
        let mut delay_acks_at = Instant::now();
        loop {
            // Nothing ever goes the other way, so the system would confirm each frame with a packet of its own before it lets us
            // read it. It forgets this setting after every pause, and nothing but time is lost if it refuses.
            let now = Instant::now();
            if now >= delay_acks_at {
                os::delay_acks(stream.socket());
                delay_acks_at = now + DELAY_ACKS_EVERY;
            }
            let mut count = match stream.read(&mut chunk) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error.into()),
            };
            let mut bytes = 0;
            // Everything that has arrived: a follower has each delivery synced before it reads on.
            loop {
                assembler.feed(&chunk[..count], &mut bodies)?;
                bytes += count as u64;
                if bytes >= DELIVERY_BYTES_MAX {
                    break;
                }
                let Some(more) = stream.read_on(&mut chunk, count)? else { break };
                count = more;
            }
            if self.peers.is_removed(hello.from) {
                return Err(Ended::Removed { theirs: hello.from });
            }
            if !self.port.starts.admits(hello.from, hello.incarnation) {
                return Err(Ended::NotFollowed { theirs: hello.from });
            }
            deliver(&mut bodies, bytes)?;
        }
    }

    fn register(&self, stream: &Arc<TcpStream>) -> Option<u64> {
        let mut connections = self.lock();
        if connections.stopping {
            return None;
        }
        let number = connections.next;
        connections.next += 1;
        connections.open.insert(number, stream.clone());
        Some(number)
    }

    fn take_lane(&self, lane: (NodeId, Lane, bool), number: u64) {
        let mut connections = self.lock();
        if let Some(old) = connections.lanes.insert(lane, number)
            && let Some(stream) = connections.open.get(&old)
        {
            shut(stream);
        }
    }

    fn unregister(&self, number: u64) {
        let mut connections = self.lock();
        connections.open.remove(&number);
        connections.lanes.retain(|_, holder| *holder != number);
    }

    fn lock(&self) -> MutexGuard<'_, Connections> {
        lock(&self.connections)
    }
}

impl<D: Deliver> GroupAcceptor for Acceptor<D> {
    fn adopt(&self, stream: &mut PeerStream<'_>, hello: Hello, address: SocketAddr) {
        let Ok(socket) = stream.socket().try_clone() else { return };
        let Some(number) = self.register(&Arc::new(socket)) else { return };
        self.converse(stream, hello, number, address);
        self.unregister(number);
    }

    fn peers(&self) -> &Peers {
        &self.peers
    }

    fn deliver_shared(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError> {
        self.deliver.deliver_shared(from, lane, frames, bytes)
    }
}

/// Whether the dialer asks for the members without knowing the cluster.
fn is_anonymous(hello: &Hello) -> bool {
    hello.purpose == Purpose::AskMembers && hello.to == NodeId(0)
}

fn read_hello(stream: &mut PeerStream<'_>) -> Result<Hello, Ended> {
    let socket = stream.socket();
    socket.set_nonblocking(false)?; // on BSD and macOS it inherits the mode of the listener
    socket.set_read_timeout(Some(HELLO_TIMEOUT))?;
    socket.set_write_timeout(Some(HELLO_TIMEOUT))?;
    let mut bytes = [0; HELLO_LEN];
    read_greeting(stream, &mut bytes)?;
    Ok(Hello::decode(&bytes)?)
}

/// Reads a whole greeting, but gives up on the first bytes that cannot begin one: a stranger who sends little
/// and waits is told so at once.
fn read_greeting(stream: &mut PeerStream<'_>, bytes: &mut [u8; HELLO_LEN]) -> Result<(), Ended> {
    let (magic, rest) = bytes.split_at_mut(8);
    stream.read_exact(magic)?;
    crate::frame::check_magic(magic)?;
    stream.read_exact(rest)?;
    Ok(())
}
