//! `--listen dns=ADDRESS`: the registry's DNS, over UDP and TCP.

use std::io;
use std::sync::Arc;

use registry_service::Registry;
use serving::Tasks;
use tokio::net::{TcpListener, UdpSocket};

use config::ports::BoundPort;
use report::failure::Failure;

/// Serves each socket of the port, and a UDP socket with the same address.
///
/// # Errors
/// TLS is asked for, or the UDP port is taken.
pub fn start(registry: &Arc<Registry>, tasks: &mut Tasks, port: BoundPort) -> Result<(), Failure> {
    for (tcp, tls) in port.sockets {
        if tls.is_some() {
            return Err(
                Failure::new("--listen dns: DNS over TLS is not supported").next("--listen dns=HOST:PORT")
            );
        }
        let (udp, tcp) = open_pair(tcp)
            .map_err(|error| Failure::new(format_args!("--listen dns: cannot open the UDP port: {error}")))?;
        tasks.spawn(registry_service::dns::serve(registry.clone(), udp, tcp));
    }
    Ok(())
}

fn open_pair(tcp: std::net::TcpListener) -> io::Result<(UdpSocket, TcpListener)> {
    let udp = std::net::UdpSocket::bind(tcp.local_addr()?)?;
    udp.set_nonblocking(true)?;
    tcp.set_nonblocking(true)?;
    Ok((UdpSocket::from_std(udp)?, TcpListener::from_std(tcp)?))
}
