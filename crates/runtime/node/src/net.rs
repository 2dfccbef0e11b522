//! Binds TCP listeners for clients and peers the way Go does, and with it etcd.
//!
//! - `0.0.0.0` and `[::]` both accept IPv4 and IPv6, where the system has both.
//! - A host name is bound on its IPv4 address first, and then on those of its other addresses that are free.
//! - Accepted connections inherit TCP keepalive, so a peer that vanished is noticed.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, ToSocketAddrs};
use std::time::Duration;

use socket2::{Domain, Socket, TcpKeepalive, Type};
use types::ColdSort;

/// etcd's period of TCP keepalive probes.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// Connections that may wait to be accepted; the system may allow fewer.
const BACKLOG: i32 = 4096;

/// An address that cannot be listened on.
#[derive(Debug)]
pub struct BindError {
    /// Its position among those that were given.
    pub index: usize,
    /// What the system said.
    pub source: io::Error,
}

/// Listens on every `HOST:PORT` in `authorities`, and returns the non-blocking sockets of each, in the same order. A
/// host name has none if the other entries cover all its addresses.
///
/// # Errors
/// An address cannot be resolved or bound.
pub fn bind_tcp(authorities: &[String], reuse_port: bool) -> Result<Vec<Vec<TcpListener>>, BindError> {
    // Exact addresses go first, so that names and wildcards take only what is left.
    let mut order: Vec<_> = authorities.iter().enumerate().collect();
    order.cold_sort_by_key(|(_, authority)| match authority.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_unspecified() => 2,
        Ok(_) => 0,
        Err(_) => 1,
    });
    let mut listeners: Vec<Vec<TcpListener>> = authorities.iter().map(|_| Vec::new()).collect();
    for (index, authority) in order {
        let bound = match authority.parse() {
            Ok(address) => bind_address(address, reuse_port).map(|listener| vec![listener]),
            Err(_) => {
                let taken = listeners.iter().flatten().filter_map(|listener| listener.local_addr().ok());
                bind_name(authority, &taken.collect::<Vec<_>>(), reuse_port)
            }
        };
        listeners[index] = bound.map_err(|source| BindError { index, source })?;
    }
    Ok(listeners)
}

fn bind_name(authority: &str, taken: &[SocketAddr], reuse_port: bool) -> io::Result<Vec<TcpListener>> {
    let mut addresses: Vec<_> = authority.to_socket_addrs()?.collect();
    addresses.cold_sort_by_key(SocketAddr::is_ipv6);
    let mut listeners = Vec::new();
    let mut is_covered = addresses.iter().any(|address| taken.contains(address));
    let mut failure = io::Error::new(ErrorKind::NotFound, "the name has no address");
    for address in addresses.into_iter().filter(|address| !taken.contains(address)) {
        match bind_address(address, reuse_port) {
            Ok(listener) => {
                listeners.push(listener);
                is_covered = true;
            }
            // Serving only the other addresses would hide that clients reach another process.
            Err(error) if error.kind() == ErrorKind::AddrInUse && !is_covered => return Err(error),
            Err(error) => failure = error,
        }
    }
    if is_covered { Ok(listeners) } else { Err(failure) }
}

fn bind_address(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    if address.is_ipv4()
        && address.ip().is_unspecified()
        && let Ok(both) = listen((Ipv6Addr::UNSPECIFIED, address.port()).into(), reuse_port)
    {
        return Ok(both);
    }
    listen(address, reuse_port)
}

fn listen(address: SocketAddr, reuse_port: bool) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(reuse_port)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn bind(authority: &str, reuse_port: bool) -> Result<(TcpListener, u16), BindError> {
        let listener = bind_tcp(&[authority.to_owned()], reuse_port)?.remove(0).remove(0);
        let port = listener.local_addr().unwrap().port();
        Ok((listener, port))
    }

    #[sim_test::test(real)]
    fn the_ipv4_wildcard_accepts_every_family_that_the_machine_has() {
        let (_listener, port) = bind("0.0.0.0:0", false).unwrap();
        TcpStream::connect(("127.0.0.1", port)).unwrap();
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        assert_eq!(TcpStream::connect(("::1", port)).is_ok(), has_ipv6);
    }

    #[sim_test::test(real)]
    fn a_name_whose_ipv4_address_is_in_use_is_refused() {
        let (_listener, port) = bind("127.0.0.1:0", false).unwrap();
        let error = bind(&format!("localhost:{port}"), false).unwrap_err();
        assert_eq!(error.source.kind(), ErrorKind::AddrInUse);
    }

    #[sim_test::test(real)]
    fn a_port_is_shared_only_on_request() {
        let (_listener, port) = bind("127.0.0.1:0", true).unwrap();
        let authority = format!("127.0.0.1:{port}");
        assert!(bind(&authority, false).is_err());
        assert!(bind(&authority, true).is_ok());
        let both = bind_tcp(&[format!("localhost:{port}"), authority], true).unwrap();
        assert!(both[0].iter().all(|listener| listener.local_addr().unwrap().is_ipv6()));
    }
}
