//! Which socket has which port.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};

use super::{Kind, Net, Object};
use crate::Errno;

const FIRST_EPHEMERAL: u16 = 32_768;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Protocol {
    Tcp,
    Udp,
}

#[derive(Default)]
pub(super) struct Ports {
    bound: BTreeMap<(Ipv4Addr, Protocol, SocketAddrV4), u64>,
    last_ephemeral: u16,
}

impl Ports {
    /// The socket of `host` that receives what is sent to `address`.
    pub(super) fn find(&self, host: Ipv4Addr, protocol: Protocol, address: SocketAddrV4) -> Option<u64> {
        with_wildcard(address).iter().find_map(|address| self.bound.get(&(host, protocol, *address))).copied()
    }

    pub(super) fn release(&mut self, id: u64, object: &Object) {
        for address in with_wildcard(object.local) {
            let key = (object.host, protocol_of(object), address);
            if self.bound.get(&key) == Some(&id) {
                self.bound.remove(&key);
            }
        }
    }
}

impl Net {
    pub(crate) fn bind(&mut self, id: u64, mut address: SocketAddrV4) -> Result<(), Errno> {
        let (object, ports) = (self.objects.get_mut(&id).ok_or(libc::EBADF)?, &mut self.ports);
        let (host, protocol, is_ephemeral) = (object.host, protocol_of(object), address.port() == 0);
        if host_of(host, address) != host {
            return Err(libc::EADDRNOTAVAIL);
        }
        while address.port() == 0 || ports.find(host, protocol, address).is_some() {
            if !is_ephemeral {
                return Err(libc::EADDRINUSE);
            }
            ports.last_ephemeral = ports.last_ephemeral.wrapping_add(1).max(FIRST_EPHEMERAL);
            address.set_port(ports.last_ephemeral);
        }
        object.local = address;
        ports.bound.insert((host, protocol, address), id);
        Ok(())
    }

    /// The address that `remote` sees. Binds the socket if it has no port yet.
    pub(super) fn source(&mut self, id: u64, remote: SocketAddrV4) -> Result<SocketAddrV4, Errno> {
        let local = self.object(id)?.local;
        if local.port() == 0 {
            self.bind(id, local)?;
        }
        let Object { mut local, host, .. } = *self.object(id)?;
        if local.ip().is_unspecified() {
            local.set_ip(if remote.ip().is_loopback() { Ipv4Addr::LOCALHOST } else { host });
        }
        Ok(local)
    }
}

/// The machine that `address` means on the machine `here`.
pub(super) fn host_of(here: Ipv4Addr, address: SocketAddrV4) -> Ipv4Addr {
    if address.ip().is_loopback() || address.ip().is_unspecified() { here } else { *address.ip() }
}

fn protocol_of(object: &Object) -> Protocol {
    if matches!(object.kind, Kind::Udp(_)) { Protocol::Udp } else { Protocol::Tcp }
}

fn with_wildcard(address: SocketAddrV4) -> [SocketAddrV4; 2] {
    [address, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, address.port())]
}
