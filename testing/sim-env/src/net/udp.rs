//! Datagrams, which can be lost and reordered.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::ports::{Protocol, host_of};
use super::{Event, Kind, Net, Object};
use crate::Errno;

const QUEUE_MAX: usize = 256;

#[derive(Clone)]
pub(crate) struct Datagram {
    pub(super) from: SocketAddrV4,
    pub(super) bytes: Vec<u8>,
    host: Ipv4Addr,
    to: SocketAddrV4,
}

impl Net {
    pub(super) fn send_datagram(
        &mut self,
        id: u64,
        bytes: &[u8],
        to: Option<SocketAddrV4>,
    ) -> Result<(), Errno> {
        let Object { host: here, remote, .. } = *self.object(id)?;
        let to = to.or(remote).ok_or(libc::EDESTADDRREQ)?;
        let (from, host) = (self.source(id, to)?, host_of(here, to));
        if let Some(at) = self.links.arrival(self.now, here, host, bytes.len()) {
            self.schedule(at, Event::Udp(Datagram { from, bytes: bytes.to_vec(), host, to }));
        }
        Ok(())
    }

    pub(super) fn deliver_datagram(&mut self, datagram: Datagram) {
        if let Some(id) = self.ports.find(datagram.host, Protocol::Udp, datagram.to)
            && let Ok(Object { kind: Kind::Udp(queue), .. }) = self.object(id)
            && queue.len() < QUEUE_MAX
        {
            queue.push_back(datagram);
            self.notify(id);
        }
    }
}
