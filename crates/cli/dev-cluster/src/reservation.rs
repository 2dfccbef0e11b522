//! Keeps outgoing connections off the cluster's ports.
//!
//! From the fourth node on, the ports are in the range from which the kernel picks the local ports of connections. Nobody can listen
//! on such a port until a minute after its connection has ended. Linux does not pick a port to which a socket is bound, and with
//! `SO_REUSEADDR` on both sockets, a node can still listen there.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::{fs, io};

use tokio::net::TcpSocket;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

/// A loopback port that no connection gets while this exists.
#[derive(Debug)]
pub struct Reservation {
    pub port: u16,
    /// Bound, and not listening. Only on Linux: elsewhere it would keep the node out too.
    _socket: Option<TcpSocket>,
}

impl Reservation {
    /// Reserves `port`, or any free port for 0.
    pub fn new(port: u16) -> io::Result<Reservation> {
        if !cfg!(target_os = "linux") {
            check_wildcards(port)?;
        }
        let socket = bind(Ipv4Addr::LOCALHOST.into(), port)?;
        let port = socket.local_addr()?.port();
        Ok(Reservation { port, _socket: cfg!(target_os = "linux").then_some(socket) })
    }

    /// As [`Reservation::new`], but returns `None` if the port is in use and no server listens on it.
    pub fn unless_connected(port: u16) -> io::Result<Option<Reservation>> {
        match Reservation::new(port) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && !may_have_listener(port) => Ok(None),
            reserved => reserved.map(Some),
        }
    }
}

fn bind(address: IpAddr, port: u16) -> io::Result<TcpSocket> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(address, port))?;
    Ok(socket)
}

/// On macOS, `SO_REUSEADDR` lets a node listen on loopback beside a server on all addresses, and take its local clients.
fn check_wildcards(port: u16) -> io::Result<()> {
    let wildcards: [IpAddr; 2] = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
    let mut errors = wildcards.into_iter().filter_map(|address| bind(address, port).err());
    errors.find(|error| error.kind() == io::ErrorKind::AddrInUse).map_or(Ok(()), Err)
}

/// Asks the kernel, because a trial connection would reach somebody else's server.
fn may_have_listener(port: u16) -> bool {
    let Ok(ipv4) = fs::read_to_string("/proc/net/tcp") else { return true };
    let ipv6 = fs::read_to_string("/proc/net/tcp6").unwrap_or_default(); // IPv6 may be off
    let suffix = format!(":{port:04X}");
    ipv4.lines().chain(ipv6.lines()).any(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        matches!(fields[..], [_, local, _, LISTEN, ..] if local.ends_with(&suffix))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_server_on_all_addresses_is_taken() {
        let server = std::net::TcpListener::bind("0.0.0.0:0").unwrap();
        let port = server.local_addr().unwrap().port();
        assert_eq!(check_wildcards(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert_eq!(Reservation::new(port).unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
