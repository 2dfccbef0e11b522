//! A UDP socket that answers from the address that was asked. On a wildcard address the kernel would choose by its routes, and
//! clients discard an answer from elsewhere.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd;

use nix::libc::{in_pktinfo, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use tokio::io::Interest;
use tokio::net::UdpSocket;

pub(super) struct Socket(UdpSocket);

/// Where a query came from, and on a wildcard socket where it went.
pub(super) struct ReturnPath {
    pub client: SocketAddr,
    asked_v4: Option<in_pktinfo>,
    asked_v6: Option<in6_pktinfo>,
}

impl Socket {
    pub fn new(socket: UdpSocket) -> Socket {
        let enabled = match socket.local_addr().map(|address| address.ip()) {
            Ok(IpAddr::V4(ip)) if ip.is_unspecified() => setsockopt(&socket, sockopt::Ipv4PacketInfo, &true),
            Ok(IpAddr::V6(ip)) if ip.is_unspecified() => {
                setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)
            }
            _ => Ok(()),
        };
        if let Err(error) = enabled {
            tracing::warn!(%error, "DNS may answer from another address than the one asked; listen on a specific address");
        }
        Socket(socket)
    }

    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, ReturnPath)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let receive = || {
            let mut buffers = [IoSliceMut::new(buffer)];
            let message = recvmsg::<SockaddrStorage>(
                self.0.as_raw_fd(),
                &mut buffers,
                Some(&mut control),
                MsgFlags::empty(),
            )?;
            let client =
                message.address.as_ref().and_then(socket_address).ok_or(io::ErrorKind::InvalidData)?;
            let mut path = ReturnPath { client, asked_v4: None, asked_v6: None };
            // Without an interface, the answer is routed as usual.
            match message.cmsgs()?.next() {
                Some(ControlMessageOwned::Ipv4PacketInfo(info)) => {
                    path.asked_v4 = Some(in_pktinfo { ipi_ifindex: 0, ipi_spec_dst: info.ipi_addr, ..info })
                }
                Some(ControlMessageOwned::Ipv6PacketInfo(info)) => {
                    path.asked_v6 = Some(in6_pktinfo { ipi6_ifindex: 0, ..info })
                }
                _ => {}
            }
            Ok((message.bytes, path))
        };
        self.0.async_io(Interest::READABLE, receive).await
    }

    pub async fn reply(&self, response: &[u8], path: &ReturnPath) -> io::Result<usize> {
        let send = || {
            let source = path
                .asked_v4
                .as_ref()
                .map(ControlMessage::Ipv4PacketInfo)
                .or(path.asked_v6.as_ref().map(ControlMessage::Ipv6PacketInfo));
            let client = SockaddrStorage::from(path.client);
            Ok(sendmsg(
                self.0.as_raw_fd(),
                &[IoSlice::new(response)],
                source.as_slice(),
                MsgFlags::empty(),
                Some(&client),
            )?)
        };
        self.0.async_io(Interest::WRITABLE, send).await
    }
}

fn socket_address(address: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = address.as_sockaddr_in().map(|v4| SocketAddr::V4((*v4).into()));
    v4.or_else(|| address.as_sockaddr_in6().map(|v6| SocketAddr::V6((*v6).into())))
}
