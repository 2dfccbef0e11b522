//! Opens connections to backends, within `--allow-outbound` and `--allow-paths`, with or without TLS.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use balancing::Outcome;
use gateway_routes::Place;
use service_kit::{Outbound, OutboundError};
use socket2::{Domain, TcpKeepalive, Type};
use tls::rustls::ClientConfig;
use tls::rustls::pki_types::ServerName;
use tls::{Tls, TlsError};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio_rustls::TlsConnector;
use types::sync::lock;

use crate::files::AllowedPaths;
use crate::memory::Pool;
use crate::message::Refusal;
use crate::read_limit::READ_BUFFERS_BYTES_MAX;
use crate::socket::{Socket, SocketHandle};
use crate::util::Stream;

/// Probes keep a firewall from forgetting a connection, and find one that it has forgotten. HTTP/2's PING would do that too, but gRPC
/// servers close connections that send many.
const KEEPALIVE: TcpKeepalive =
    TcpKeepalive::new().with_time(Duration::from_secs(10)).with_interval(Duration::from_secs(3));
/// An HTTP connection whose bytes or probes stay unacknowledged for this long is dead (gRPC's default).
const UNACKNOWLEDGED_TIMEOUT: Duration = Duration::from_secs(20);
/// Stands for the one address of a Unix socket.
const UNIX_PEER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// Where a backend is.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Address {
    pub(crate) place: Place,
    /// The name that its certificate must have, and who vouches for that; `None` without TLS.
    pub(crate) tls: Option<(String, Trust)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Trust {
    GatewaysCas,
    CaFile { path: PathBuf, accepts_common_name: bool },
    Unverified,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error("{} is not in --allow-paths", .0.display())]
    PathNotAllowed(PathBuf),
    #[error(transparent)]
    Descriptors(#[from] budget::Shortage),
    #[error("the gateway has no free local port for a connection to {0}")]
    NoLocalPort(SocketAddr, #[source] io::Error),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("connecting timed out")]
    TimedOut,
    #[error("the backend closed the connection instead of speaking HTTP/2")]
    NoHttp2,
    #[error(transparent)]
    Http(#[from] hyper::Error),
}

pub(crate) struct Dialer {
    outbound: Outbound,
    allowed: Arc<AllowedPaths>,
    pub(super) read_buffers: Arc<Pool>,
    options: tls::Options,
    tls: Mutex<HashMap<Trust, Tls<ClientConfig>>>,
}

impl Address {
    /// Whether its addresses can change.
    pub(super) fn is_name(&self) -> bool {
        matches!(&self.place, Place::Tcp(host, _) if host.parse::<IpAddr>().is_err())
    }
}

impl ConnectError {
    pub(super) fn is_not_allowed(&self) -> bool {
        self.refusal() == Refusal::NotAllowed
    }

    /// Whether the backend took the connection, and then failed TLS or HTTP.
    pub(crate) fn is_of_handshake(&self) -> bool {
        matches!(self, ConnectError::Tls(_) | ConnectError::NoHttp2 | ConnectError::Http(_))
    }

    /// What it says about the backend: nothing, if the gateway itself is short of descriptors or ports.
    pub(crate) fn outcome(&self) -> Outcome {
        match self {
            ConnectError::Descriptors(_) | ConnectError::NoLocalPort(..) => Outcome::Abandoned,
            _ => Outcome::Unreachable,
        }
    }

    pub(crate) fn refusal(&self) -> Refusal {
        match self {
            ConnectError::Outbound(OutboundError::NotAllowed(_)) => Refusal::NotAllowed,
            ConnectError::PathNotAllowed(_) => Refusal::PathNotAllowed,
            _ => Refusal::Unreachable,
        }
    }
}

impl Dialer {
    /// Files that `options` names are checked now. The system's CAs are loaded only when a route needs them.
    pub(crate) fn new(
        outbound: Outbound,
        allowed: Arc<AllowedPaths>,
        options: tls::Options,
    ) -> Result<Dialer, TlsError> {
        let mut tls = HashMap::new();
        if options.trusted_ca_file.is_some() || options.cert_file.is_some() {
            tls.insert(Trust::GatewaysCas, Tls::dialing(options.clone())?);
        }
        Ok(Dialer {
            outbound,
            allowed,
            read_buffers: Pool::new(READ_BUFFERS_BYTES_MAX),
            options,
            tls: Mutex::new(tls),
        })
    }

    /// The allowed addresses of a backend.
    pub(super) async fn resolve(&self, address: &Address) -> Result<Vec<SocketAddr>, ConnectError> {
        match &address.place {
            Place::Tcp(host, port) => Ok(self.outbound.resolve(host, *port).await?),
            Place::Unix(_) => Ok(vec![UNIX_PEER]),
        }
    }

    /// `peer` must come from [`resolve`](Dialer::resolve). `preamble` precedes TLS. `alpn` is the version of HTTP, if that is spoken.
    pub(super) async fn connect(
        &self,
        address: &Address,
        peer: SocketAddr,
        preamble: &[u8],
        alpn: Option<&[u8]>,
    ) -> Result<(Stream, SocketHandle), ConnectError> {
        budget::descriptors::admit_outbound()?;
        let (mut stream, handle): (Stream, _) = match &address.place {
            Place::Tcp(host, _) => {
                let socket = Socket::new(match connect_tcp(peer, alpn.is_some()).await {
                    Ok(stream) => stream,
                    // A machine without IPv6 gives the same error for such an address, which then is unreachable.
                    Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable && has_route(peer) => {
                        return Err(ConnectError::NoLocalPort(peer, error));
                    }
                    Err(error) => return Err(broken(host, &error)),
                });
                let handle = socket.handle();
                (Box::new(socket), handle)
            }
            Place::Unix(path) => {
                let connected = UnixStream::connect(self.real_path(path)?).await;
                (
                    Box::new(connected.map_err(|error| broken(&path.display(), &error))?),
                    SocketHandle::default(),
                )
            }
        };
        stream.write_all(preamble).await.map_err(|error| broken(&peer, &error))?;
        let Some((name, trust)) = &address.tls else { return Ok((stream, handle)) };
        let mut config = ClientConfig::clone(&*self.tls_config(trust)?);
        config.alpn_protocols = alpn.into_iter().map(<[u8]>::to_vec).collect();
        let name = ServerName::try_from(name.clone()).map_err(|error| failed(&error))?;
        let secured = TlsConnector::from(Arc::new(config)).connect(name, stream).await;
        Ok((Box::new(secured.map_err(|error| failed(&error))?), handle))
    }

    fn real_path(&self, path: &Path) -> Result<PathBuf, ConnectError> {
        let real = self.allowed.resolve(path).map_err(|error| broken(&path.display(), &error))?;
        real.ok_or_else(|| ConnectError::PathNotAllowed(path.to_owned()))
    }

    fn tls_config(&self, trust: &Trust) -> Result<Arc<ClientConfig>, ConnectError> {
        match lock(&self.tls).entry(trust.clone()) {
            Entry::Occupied(loaded) => Ok(loaded.get().latest()),
            Entry::Vacant(free) => {
                let mut options =
                    tls::Options { skips_verification: *trust == Trust::Unverified, ..self.options.clone() };
                if let Trust::CaFile { path, accepts_common_name } = trust {
                    options.accepts_common_name = *accepts_common_name;
                    self.real_path(path)?;
                    options.trusted_ca_file = Some(path.clone());
                }
                Ok(free.insert(Tls::dialing(options).map_err(|error| failed(&error))?).latest())
            }
        }
    }
}

/// The peer of a TCP route may leave bytes unread for as long as it likes, which the kernel would take for a dead connection.
async fn connect_tcp(peer: SocketAddr, is_http: bool) -> io::Result<TcpStream> {
    let socket = socket2::Socket::new(Domain::for_address(peer), Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&KEEPALIVE)?;
    let stream = std::net::TcpStream::from(socket);
    if is_http {
        os::set_unacknowledged_timeout(&stream, UNACKNOWLEDGED_TIMEOUT)?;
    }
    TcpSocket::from_std_stream(stream).connect(peer).await
}

/// Connecting a UDP socket chooses a source address, and sends nothing.
fn has_route(peer: SocketAddr) -> bool {
    let socket = socket2::Socket::new(Domain::for_address(peer), Type::DGRAM, None);
    socket.and_then(|socket| socket.connect(&peer.into())).is_ok()
}

fn broken(host: &dyn std::fmt::Display, error: &io::Error) -> ConnectError {
    OutboundError::Connect { host: host.to_string(), reason: error.to_string() }.into()
}

fn failed(error: &dyn std::fmt::Display) -> ConnectError {
    ConnectError::Tls(error.to_string())
}
