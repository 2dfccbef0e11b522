//! Descriptors other than files: sockets, `epoll` and `eventfd`. Nothing here blocks; a call that would returns `EAGAIN`.

mod epoll;
mod links;
mod ports;
mod tcp;
mod udp;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

use libc::{EAGAIN, EBADF, EINVAL, ENOTCONN, POLLIN, POLLOUT};

use crate::Errno;
use epoll::Interest;
use links::Links;

/// Above any real descriptor. Numbers are never reused.
pub(crate) const FIRST_DESCRIPTOR: i32 = 1 << 30;

pub(crate) enum Kind {
    /// A TCP socket that neither listens nor is connected.
    Tcp,
    /// With the connections that wait for `accept`.
    Listener(VecDeque<u64>),
    Stream(Box<tcp::Stream>),
    Udp(VecDeque<udp::Datagram>),
    /// With the interests whose objects have changed, by descriptor.
    Epoll(BTreeMap<i32, Interest>),
    Counter(u64),
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Options {
    pub(crate) is_nonblocking: bool,
    pub(crate) has_keepalive: bool,
    /// Closing it discards what is unsent, and resets the connection.
    pub(crate) has_zero_linger: bool,
    pub(crate) read_timeout: Option<Duration>,
    pub(crate) write_timeout: Option<Duration>,
    pub(crate) user_timeout: Option<Duration>,
}

/// What descriptors refer to.
pub(crate) struct Object {
    pub(crate) options: Options,
    pub(crate) local: SocketAddrV4,
    pub(crate) remote: Option<SocketAddrV4>,
    pub(crate) error: Option<Errno>,
    kind: Kind,
    host: Ipv4Addr,
    descriptors: usize,
    interests: Vec<Interest>,
}

/// Counts of the TCP segments with data.
#[derive(Clone, Copy, Default)]
pub(crate) struct Segments {
    pub(crate) sent: u64,
    pub(crate) retransmitted: u64,
}

struct Descriptor {
    process: usize,
    object: u64,
}

enum Event {
    Tcp(tcp::Event),
    Udp(udp::Datagram),
}

#[derive(Default)]
pub(crate) struct Net {
    pub(crate) links: Links,
    /// Where a machine's connections to an address really go.
    pub(crate) aliases: BTreeMap<(Ipv4Addr, Ipv4Addr), Ipv4Addr>,
    /// The ports at which a firewall drops attempts to connect.
    pub(crate) blocked_ports: BTreeSet<SocketAddrV4>,
    /// By the machine that sent them.
    pub(crate) segments: BTreeMap<Ipv4Addr, Segments>,
    /// Objects whose waiting threads must look again.
    pub(crate) changed: Vec<u64>,
    now: Duration,
    descriptors: BTreeMap<i32, Descriptor>,
    opened: i32,
    objects: BTreeMap<u64, Object>,
    ports: ports::Ports,
    events: BTreeMap<(Duration, u64), Event>,
    last_id: u64,
}

impl Net {
    pub(crate) fn create(&mut self, host: Ipv4Addr, kind: Kind) -> u64 {
        let (options, local) = (Options::default(), SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0));
        self.last_id += 1;
        let object = Object {
            options,
            local,
            remote: None,
            error: None,
            kind,
            host,
            descriptors: 0,
            interests: Vec::new(),
        };
        self.objects.insert(self.last_id, object);
        self.last_id
    }

    /// Returns a new descriptor for an object.
    pub(crate) fn open(&mut self, process: usize, object: u64) -> Result<i32, Errno> {
        self.object(object)?.descriptors += 1;
        self.opened += 1;
        self.descriptors.insert(FIRST_DESCRIPTOR + self.opened, Descriptor { process, object });
        Ok(FIRST_DESCRIPTOR + self.opened)
    }

    pub(crate) fn find(&self, fd: i32) -> Result<u64, Errno> {
        self.descriptors.get(&fd).map(|descriptor| descriptor.object).ok_or(EBADF)
    }

    pub(crate) fn object(&mut self, id: u64) -> Result<&mut Object, Errno> {
        self.objects.get_mut(&id).ok_or(EBADF)
    }

    pub(crate) fn close(&mut self, fd: i32) -> Result<(), Errno> {
        let id = self.descriptors.remove(&fd).ok_or(EBADF)?.object;
        let object = self.object(id)?;
        object.descriptors -= 1;
        if object.descriptors > 0 {
            return Ok(());
        }
        object.interests.clear();
        if matches!(object.kind, Kind::Stream(_)) {
            self.close_stream(id);
        } else if let Some(Kind::Listener(backlog)) = self.remove(id) {
            backlog.into_iter().for_each(|stream| self.close_stream(stream));
        }
        Ok(())
    }

    pub(crate) fn end_process(&mut self, process: usize) {
        let open = self.descriptors.iter().filter(|(_, descriptor)| descriptor.process == process);
        for fd in open.map(|(fd, _)| *fd).collect::<Vec<_>>() {
            self.close(fd).ok(); // after a power loss the object is gone
        }
    }

    pub(crate) fn lose_power(&mut self, host: Ipv4Addr) {
        self.links.powered_off.insert(host);
        for id in self.select(|object| object.host == host) {
            self.abandon_peer(id);
            self.remove(id);
        }
    }

    pub(crate) fn connect(&mut self, id: u64, mut remote: SocketAddrV4) -> Result<(), Errno> {
        let host = self.object(id)?.host;
        remote.set_ip(*self.aliases.get(&(host, *remote.ip())).unwrap_or(remote.ip()));
        let local = self.source(id, remote)?;
        let object = self.object(id)?;
        (object.local, object.remote) = (local, Some(remote));
        match object.kind {
            Kind::Tcp => self.start_handshake(id, remote),
            Kind::Udp(_) => Ok(()),
            _ => Err(libc::EISCONN),
        }
    }

    pub(crate) fn send(&mut self, id: u64, bytes: &[u8], to: Option<SocketAddrV4>) -> Result<usize, Errno> {
        match &mut self.object(id)?.kind {
            Kind::Stream(_) => return self.write_stream(id, bytes),
            Kind::Udp(_) => self.send_datagram(id, bytes, to)?,
            Kind::Counter(count) => {
                *count += u64::from_ne_bytes(bytes.try_into().or(Err(EINVAL))?);
                self.notify(id);
            }
            _ => return Err(ENOTCONN),
        }
        Ok(bytes.len())
    }

    /// Returns up to `limit` bytes, and the sender of a datagram.
    pub(crate) fn receive(
        &mut self,
        id: u64,
        limit: usize,
        is_peek: bool,
    ) -> Result<(Vec<u8>, Option<SocketAddrV4>), Errno> {
        let (mut bytes, from) = match &mut self.object(id)?.kind {
            Kind::Stream(_) => (self.read_stream(id, limit, is_peek)?, None),
            Kind::Udp(queue) => {
                let datagram =
                    if is_peek { queue.front().cloned() } else { queue.pop_front() }.ok_or(EAGAIN)?;
                (datagram.bytes, Some(datagram.from))
            }
            Kind::Counter(0) => return Err(EAGAIN),
            Kind::Counter(count) => (std::mem::take(count).to_ne_bytes().to_vec(), None),
            _ => return Err(ENOTCONN),
        };
        bytes.truncate(limit);
        Ok((bytes, from))
    }

    /// Those of the `wanted` events of `poll` that hold, and any error or hang-up. `epoll` uses the same bits.
    pub(crate) fn readiness(&self, id: u64, wanted: i16) -> i16 {
        let Some(object) = self.objects.get(&id) else { return 0 };
        let events = match &object.kind {
            Kind::Tcp => 0,
            Kind::Listener(backlog) => flag(!backlog.is_empty(), POLLIN),
            Kind::Stream(stream) => stream.readiness(),
            Kind::Udp(queue) => POLLOUT | flag(!queue.is_empty(), POLLIN),
            Kind::Epoll(changed) => flag(!changed.is_empty(), POLLIN),
            Kind::Counter(count) => POLLOUT | flag(*count > 0, POLLIN),
        };
        (events & (wanted | libc::POLLHUP)) | flag(object.error.is_some(), libc::POLLERR)
    }

    pub(crate) fn next_event(&self) -> Option<Duration> {
        self.events.first_key_value().map(|((at, _), _)| *at)
    }

    pub(crate) fn advance(&mut self, now: Duration) {
        self.now = now;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= now) {
            match entry.remove() {
                Event::Tcp(event) => self.handle(event),
                Event::Udp(datagram) => self.deliver_datagram(datagram),
            }
        }
    }

    fn schedule(&mut self, at: Duration, event: Event) {
        self.last_id += 1;
        self.events.insert((at, self.last_id), event);
    }

    fn select(&self, matches: impl Fn(&Object) -> bool) -> Vec<u64> {
        self.objects.iter().filter(|(_, object)| matches(object)).map(|(id, _)| *id).collect()
    }

    fn remove(&mut self, id: u64) -> Option<Kind> {
        let object = self.objects.remove(&id)?;
        self.ports.release(id, &object);
        Some(object.kind)
    }
}

fn flag(is_set: bool, bits: i16) -> i16 {
    if is_set { bits } else { 0 }
}
