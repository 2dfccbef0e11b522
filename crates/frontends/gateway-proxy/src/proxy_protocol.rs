//! HAProxy's PROXY protocol, versions 1 and 2: a header before a connection's bytes that names the real client.

use std::io;
use std::net::SocketAddr;

use gateway_routes::ProxyVersion;
use ppp::{v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt};

/// No header of either version is shorter than `PROXY UNKNOWN\r\n`.
const BYTES_MIN: usize = 15;
const V1_BYTES_MAX: usize = 107;

/// The addresses of a client's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ends {
    pub(crate) client: SocketAddr,
    pub(crate) server: SocketAddr,
}

impl Ends {
    pub(crate) fn new(client: impl Into<SocketAddr>, server: impl Into<SocketAddr>) -> Ends {
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        Ends { client: canonical(client.into()), server: canonical(server.into()) }
    }
}

/// Reads a header and no byte beyond it. `None` if it names no client, as that of a health check.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Ends>> {
    let of_v4 = |it: v1::IPv4| {
        Ends::new((it.source_address, it.source_port), (it.destination_address, it.destination_port))
    };
    let of_v6 = |it: v1::IPv6| {
        Ends::new((it.source_address, it.source_port), (it.destination_address, it.destination_port))
    };
    let mut bytes = vec![0; BYTES_MIN];
    stream.read_exact(&mut bytes).await?;
    if bytes.starts_with(v2::PROTOCOL_PREFIX) {
        bytes.push(stream.read_u8().await?);
        let (start, length) = (bytes.len(), u16::from_be_bytes([bytes[BYTES_MIN - 1], bytes[BYTES_MIN]]));
        bytes.resize(start + usize::from(length), 0);
        stream.read_exact(&mut bytes[start..]).await?;
        let header = v2::Header::try_from(&bytes[..]).map_err(io::Error::other)?;
        return Ok(match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(addresses)) => Some(of_v4(addresses)),
            (v2::Command::Proxy, v2::Addresses::IPv6(addresses)) => Some(of_v6(addresses)),
            _ => None,
        });
    }
    while bytes.starts_with(b"PROXY ") && !bytes.ends_with(b"\n") && bytes.len() < V1_BYTES_MAX {
        bytes.push(stream.read_u8().await?);
    }
    if !(bytes.is_ascii() && bytes.ends_with(b"\r\n")) {
        return Err(io::Error::other("the connection does not begin with a PROXY protocol header"));
    }
    Ok(match v1::Header::try_from(&bytes[..]).map_err(io::Error::other)?.addresses {
        v1::Addresses::Tcp4(addresses) => Some(of_v4(addresses)),
        v1::Addresses::Tcp6(addresses) => Some(of_v6(addresses)),
        v1::Addresses::Unknown => None,
    })
}

pub(crate) fn encode(version: ProxyVersion, ends: Ends) -> Vec<u8> {
    let addresses = (ends.client, ends.server);
    match version {
        ProxyVersion::V1 => v1::Addresses::from(addresses).to_string().into(),
        ProxyVersion::V2 => v2::Builder::with_addresses(
            v2::Version::Two | v2::Command::Proxy,
            v2::Protocol::Stream,
            addresses,
        )
        .build()
        .expect("two addresses fit a header"),
    }
}

/// The header of a connection that the gateway opens for itself.
pub(crate) fn without_client(version: ProxyVersion) -> Vec<u8> {
    match version {
        ProxyVersion::V1 => v1::Addresses::Unknown.to_string().into(),
        ProxyVersion::V2 => v2::Builder::with_addresses(
            v2::Version::Two | v2::Command::Local,
            v2::Protocol::Unspecified,
            v2::Addresses::Unspecified,
        )
        .build()
        .expect("no addresses fit a header"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[sim_test::test]
    async fn the_header_of_a_probe_is_valid_and_names_no_client() {
        for version in [ProxyVersion::V1, ProxyVersion::V2] {
            assert_eq!(read(&mut &without_client(version)[..]).await.unwrap(), None);
        }
    }
}
