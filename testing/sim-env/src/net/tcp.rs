//! TCP as a program sees it: ordered bytes, a window, retransmission with backoff, resets and timeouts.
//!
//! There are no acknowledgements: the sender knows at once whether a segment is lost, and when the receiver has read it.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use libc::{EAGAIN, ECONNRESET, ENOTCONN, ETIMEDOUT, POLLHUP, POLLIN, POLLOUT, POLLRDHUP};

use super::ports::{Protocol, host_of};
use super::{Kind, Net, Object, flag};
use crate::Errno;

const WINDOW_BYTES: usize = 256 << 10;
const SEGMENT_BYTES: usize = 16 << 10;
const BACKOFF_MIN: Duration = Duration::from_millis(200);
const BACKOFF_MAX: Duration = Duration::from_secs(3);

/// When a connection without `TCP_USER_TIMEOUT` gives up retransmitting. This is Linux's default.
const GIVE_UP: Duration = Duration::from_secs(924);

/// When keepalive probes find that the other end is gone.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(50);

enum Segment {
    Syn { from: SocketAddrV4, to: SocketAddrV4 },
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

pub(super) struct Packet {
    sender: u64,
    receiver: Option<u64>,
    from: Ipv4Addr,
    to: Ipv4Addr,
    segment: Segment,
}

pub(super) enum Event {
    Arrive(Packet),
    Retransmit(u64),
    Fail(u64, Errno),
}

#[derive(Default)]
pub(crate) struct Stream {
    /// `None` during the handshake.
    peer: Option<u64>,
    received: VecDeque<u8>,
    unsent: VecDeque<Segment>,
    /// Written here, and not yet read by the peer.
    unread_bytes: usize,
    last_arrival: Duration,
    /// When the first of `unsent` was first lost.
    lost_since: Option<Duration>,
    is_read_shut: bool,
    is_write_shut: bool,
    has_failed: bool,
    /// No descriptor is left. The stream remains until it has sent everything.
    is_closed: bool,
}

impl Stream {
    pub(super) fn readiness(&self) -> i16 {
        flag(!self.received.is_empty(), POLLIN)
            | flag(self.is_read_shut, POLLIN | POLLRDHUP)
            | flag(self.is_write_shut || self.room() > 0, POLLOUT)
            | flag(self.is_read_shut && self.is_write_shut, POLLHUP)
    }

    fn room(&self) -> usize {
        self.peer.map_or(0, |_| WINDOW_BYTES - self.unread_bytes)
    }
}

impl Net {
    pub(crate) fn listen(&mut self, id: u64) -> Result<(), Errno> {
        let object = self.object(id)?;
        if matches!(object.kind, Kind::Tcp) {
            object.kind = Kind::Listener(VecDeque::new());
        }
        Ok(())
    }

    pub(crate) fn accept(&mut self, id: u64) -> Result<u64, Errno> {
        let Kind::Listener(backlog) = &mut self.object(id)?.kind else { return Err(libc::EINVAL) };
        backlog.pop_front().ok_or(EAGAIN)
    }

    /// Two connected streams, as from `socketpair`.
    pub(crate) fn pair(&mut self, host: Ipv4Addr) -> Result<[u64; 2], Errno> {
        let first = self.create(host, Kind::Stream(Box::default()));
        let second = self.create(host, connected_to(first));
        self.stream(first)?.peer = Some(second);
        Ok([first, second])
    }

    pub(crate) fn shutdown(&mut self, id: u64, how: i32) -> Result<(), Errno> {
        let stream = self.stream(id)?;
        stream.is_read_shut |= how != libc::SHUT_WR;
        if how != libc::SHUT_RD && !std::mem::replace(&mut stream.is_write_shut, true) {
            self.enqueue(id, Segment::Fin);
        }
        self.notify(id);
        Ok(())
    }

    pub(crate) fn reset_between(&mut self, a: Ipv4Addr, b: Ipv4Addr) {
        for id in self.select(|object| [(a, b), (b, a)].contains(&ends(object))) {
            self.fail(id, ECONNRESET);
        }
    }

    pub(super) fn start_handshake(&mut self, id: u64, to: SocketAddrV4) -> Result<(), Errno> {
        let object = self.object(id)?;
        object.kind = Kind::Stream(Box::default());
        let from = object.local;
        self.enqueue(id, Segment::Syn { from, to });
        Ok(())
    }

    pub(super) fn write_stream(&mut self, id: u64, bytes: &[u8]) -> Result<usize, Errno> {
        let stream = self.stream(id)?;
        if stream.is_write_shut {
            return Err(self.object(id)?.error.take().unwrap_or(libc::EPIPE));
        }
        if stream.room() == 0 {
            return Err(EAGAIN);
        }
        let count = bytes.len().min(stream.room());
        stream.unread_bytes += count;
        bytes[..count]
            .chunks(SEGMENT_BYTES)
            .for_each(|chunk| self.enqueue(id, Segment::Data(chunk.to_vec())));
        Ok(count)
    }

    pub(super) fn read_stream(&mut self, id: u64, limit: usize, is_peek: bool) -> Result<Vec<u8>, Errno> {
        let stream = self.stream(id)?;
        if stream.received.is_empty() {
            let otherwise = if stream.is_read_shut || limit == 0 { Ok(Vec::new()) } else { Err(EAGAIN) };
            return self.object(id)?.error.take().map_or(otherwise, Err);
        }
        let count = limit.min(stream.received.len());
        let bytes = stream.received.make_contiguous()[..count].to_vec();
        if !is_peek {
            stream.received.drain(..count);
            if let Some(peer) = stream.peer
                && let Ok(sender) = self.stream(peer)
            {
                let was_full = sender.room() == 0;
                sender.unread_bytes -= count;
                if was_full {
                    self.notify(peer);
                }
            }
        }
        Ok(bytes)
    }

    pub(super) fn close_stream(&mut self, id: u64) {
        let is_aborted = self.object(id).is_ok_and(|object| object.options.has_zero_linger);
        let Ok(stream) = self.stream(id) else { return };
        stream.is_closed = true;
        if stream.has_failed || stream.peer.is_none() {
            self.remove(id);
        } else if is_aborted {
            stream.unsent.clear();
            self.enqueue(id, Segment::Reset);
        } else {
            let last = if stream.received.is_empty() { Segment::Fin } else { Segment::Reset };
            self.enqueue(id, last);
        }
    }

    /// This end vanishes. The other learns it only when it sends data, a keepalive probe or a window probe.
    pub(super) fn abandon_peer(&mut self, id: u64) {
        if let Ok(&mut Stream { peer: Some(peer), .. }) = self.stream(id)
            && let Ok(Object { kind: Kind::Stream(stream), options, .. }) = self.object(peer)
            && (options.has_keepalive || stream.room() == 0)
        {
            let timeout = options.user_timeout.unwrap_or(KEEPALIVE_TIMEOUT);
            self.schedule_tcp(self.now + timeout, Event::Fail(peer, ETIMEDOUT));
        }
    }

    pub(super) fn handle(&mut self, event: Event) {
        match event {
            Event::Retransmit(id) => self.transmit(id),
            Event::Fail(id, errno) => self.fail(id, errno),
            Event::Arrive(packet) => {
                if self.deliver(&packet).is_none() {
                    self.refuse(packet);
                }
            }
        }
    }

    /// Returns `None` if no socket takes the packet.
    fn deliver(&mut self, packet: &Packet) -> Option<()> {
        if let Segment::Syn { from, to } = packet.segment {
            return self.answer_syn(packet, from, to);
        }
        let id = packet.receiver?;
        let stream = self.stream(id).ok().filter(|stream| !stream.is_closed && !stream.has_failed)?;
        stream.peer = Some(packet.sender);
        match &packet.segment {
            Segment::Syn { .. } | Segment::SynAck => {}
            Segment::Data(bytes) => stream.received.extend(bytes),
            Segment::Fin => stream.is_read_shut = true,
            Segment::Reset => self.fail(id, ECONNRESET),
        }
        self.notify(id);
        Some(())
    }

    fn answer_syn(&mut self, packet: &Packet, from: SocketAddrV4, to: SocketAddrV4) -> Option<()> {
        if self.blocked_ports.contains(&to) {
            return Some(());
        }
        let listener = self.ports.find(packet.to, Protocol::Tcp, to)?;
        let Object { kind: Kind::Listener(_), options, .. } = *self.object(listener).ok()? else {
            return None;
        };
        let id = self.create(packet.to, connected_to(packet.sender));
        let object = self.object(id).ok()?;
        (object.local, object.remote, object.options) = (to, Some(from), options);
        if let Kind::Listener(backlog) = &mut self.object(listener).ok()?.kind {
            backlog.push_back(id);
        }
        self.enqueue(id, Segment::SynAck);
        self.notify(listener);
        Some(())
    }

    /// Answers with a reset. If that is lost, the sender retransmits.
    fn refuse(&mut self, packet: Packet) {
        let errno = match packet.segment {
            _ if !self.objects.contains_key(&packet.sender) => return,
            Segment::Fin | Segment::Reset => return,
            Segment::Syn { .. } => libc::ECONNREFUSED,
            Segment::SynAck | Segment::Data(_) => ECONNRESET,
        };
        match self.links.arrival(self.now, packet.to, packet.from, 0) {
            Some(at) => self.schedule_tcp(at, Event::Fail(packet.sender, errno)),
            None => self.schedule_tcp(self.now + BACKOFF_MAX, Event::Arrive(packet)),
        }
    }

    fn enqueue(&mut self, id: u64, segment: Segment) {
        let Ok(stream) = self.stream(id) else { return };
        stream.unsent.push_back(segment);
        if stream.lost_since.is_none() {
            self.transmit(id);
        }
    }

    /// Sends segments until one is lost.
    fn transmit(&mut self, id: u64) {
        while let Some(object) = self.objects.get_mut(&id) {
            let ((from, to), now) = (ends(object), self.now);
            let Kind::Stream(stream) = &mut object.kind else { return };
            let Some(segment) = stream.unsent.pop_front() else {
                if stream.is_closed {
                    self.remove(id);
                }
                return;
            };
            let bytes = if let Segment::Data(bytes) = &segment { bytes.len() } else { 0 };
            if bytes > 0 && object.remote.is_some() {
                let counts = self.segments.entry(from).or_default();
                match stream.lost_since {
                    None => counts.sent += 1,
                    Some(_) => counts.retransmitted += 1,
                }
            }
            let Some(at) = self.links.arrival(now, from, to, bytes) else {
                stream.unsent.push_front(segment);
                let waited = now - *stream.lost_since.get_or_insert(now);
                if waited < object.options.user_timeout.unwrap_or(GIVE_UP) {
                    return self
                        .schedule_tcp(now + (waited + BACKOFF_MIN).min(BACKOFF_MAX), Event::Retransmit(id));
                }
                self.abandon_peer(id);
                return self.fail(id, ETIMEDOUT);
            };
            let (at, receiver) = (at.max(stream.last_arrival), stream.peer);
            (stream.last_arrival, stream.lost_since) = (at, None);
            let arrive = Event::Arrive(Packet { sender: id, receiver, from, to, segment });
            // A socket pair has no delay at all: its bytes can be read when the write returns.
            if object.remote.is_none() { self.handle(arrive) } else { self.schedule_tcp(at, arrive) }
        }
    }

    fn fail(&mut self, id: u64, errno: Errno) {
        let Ok(Object { kind: Kind::Stream(stream), error, .. }) = self.object(id) else { return };
        if stream.is_closed {
            self.remove(id);
        } else if !std::mem::replace(&mut stream.has_failed, true) {
            (stream.is_read_shut, stream.is_write_shut, *error) = (true, true, Some(errno));
            stream.unsent.clear();
            self.notify(id);
        }
    }

    fn schedule_tcp(&mut self, at: Duration, event: Event) {
        self.schedule(at, super::Event::Tcp(event));
    }

    fn stream(&mut self, id: u64) -> Result<&mut Stream, Errno> {
        match &mut self.object(id)?.kind {
            Kind::Stream(stream) => Ok(stream),
            _ => Err(ENOTCONN),
        }
    }
}

fn connected_to(peer: u64) -> Kind {
    Kind::Stream(Box::new(Stream { peer: Some(peer), ..Stream::default() }))
}

/// The machine of a socket, and that of its peer.
fn ends(object: &Object) -> (Ipv4Addr, Ipv4Addr) {
    (object.host, object.remote.map_or(object.host, |remote| host_of(object.host, remote)))
}
