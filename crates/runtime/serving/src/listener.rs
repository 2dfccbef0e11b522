//! The sockets that clients connect to.

use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tls::Tls;
use tls::rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::lifecycle::Transport;
use crate::login::PortPolicy;

/// Clients of a Unix socket have no address; they are on this machine.
const UNIX_CLIENT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The first byte of a TLS connection: a handshake record (RFC 8446 §5.1).
const TLS_HANDSHAKE: u8 = 22;

/// A socket that clients connect to, and its certificates if it uses TLS.
#[derive(Debug)]
pub struct Listener {
    pub(crate) socket: Socket,
    pub(crate) tls: Option<Arc<Tls<ServerConfig>>>,
    /// Whether clients may leave TLS out although there are certificates.
    pub(crate) allows_plaintext: bool,
    pub(crate) policy: PortPolicy,
}

impl Listener {
    /// A socket on which everything is encrypted.
    pub fn encrypted(socket: impl Into<Listener>, tls: Arc<Tls<ServerConfig>>) -> Listener {
        Listener { tls: Some(tls), ..socket.into() }
    }

    /// Serves clients without TLS too, on a TCP socket that is listed as both `http://` and `https://`.
    #[must_use]
    pub fn allowing_plaintext(self) -> Listener {
        Listener { allows_plaintext: true, ..self }
    }

    /// Gives the port rules of its own. Front-ends find them in each [`Peer`](crate::Peer).
    #[must_use]
    pub fn with_policy(self, policy: PortPolicy) -> Listener {
        Listener { policy, ..self }
    }

    /// The certificates that clients are shown.
    pub fn tls(&self) -> Option<&Arc<Tls<ServerConfig>>> {
        self.tls.as_ref()
    }

    fn plaintext(socket: Socket) -> Listener {
        Listener { socket, tls: None, allows_plaintext: false, policy: PortPolicy::default() }
    }
}

impl From<TcpListener> for Listener {
    /// Without TLS.
    fn from(socket: TcpListener) -> Listener {
        Listener::plaintext(Socket::Tcp(socket))
    }
}

impl From<UnixListener> for Listener {
    /// Without TLS.
    fn from(socket: UnixListener) -> Listener {
        Listener::plaintext(Socket::Unix(socket))
    }
}

#[derive(Debug)]
pub(crate) enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Socket {
    /// Its address, for messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Socket::Tcp(listener) => listener.local_addr().map(|it| it.to_string()).unwrap_or_default(),
            Socket::Unix(_) => "a Unix socket".to_owned(),
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<(Accepted, SocketAddr)> {
        Ok(match self {
            Socket::Tcp(listener) => {
                let (stream, mut address) = listener.accept().await?;
                // A dual-stack socket reports IPv4 clients as `::ffff:a.b.c.d`.
                address.set_ip(address.ip().to_canonical());
                (Accepted::Tcp(stream), address)
            }
            Socket::Unix(listener) => (Accepted::Unix(listener.accept().await?.0), UNIX_CLIENT),
        })
    }
}

/// A connection from which nothing has been read yet.
#[derive(Debug)]
pub(crate) enum Accepted {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// A client's connection: a TCP or Unix socket, with or without TLS, or a tunnel from another member.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Accepted {
    /// Whether the client at `client` is on this machine. One that dials an address of its own machine gets that address as its source.
    pub(crate) fn is_from_this_machine(&self, client: IpAddr) -> bool {
        let Accepted::Tcp(stream) = self else { return true };
        client.is_loopback() || stream.local_addr().is_ok_and(|own| own.ip().to_canonical() == client)
    }

    /// Waits for the first byte, and returns whether it begins something other than TLS.
    pub(crate) async fn is_plaintext(&self) -> io::Result<bool> {
        let Accepted::Tcp(stream) = self else { return Ok(false) };
        let mut first = [0];
        stream.peek(&mut first).await?;
        Ok(first != [TLS_HANDSHAKE])
    }

    /// Sends a few bytes and closes the connection, without waiting for anything.
    pub(crate) fn refuse(self, reply: &[u8]) -> io::Result<()> {
        // Not through tokio, which has yet to learn that the socket is writable.
        match self {
            Accepted::Tcp(stream) => stream.into_std()?.write_all(reply),
            Accepted::Unix(stream) => stream.into_std()?.write_all(reply),
        }
    }

    pub(crate) fn into_transport(self) -> io::Result<Transport> {
        Ok(match self {
            Accepted::Tcp(stream) => {
                stream.set_nodelay(true)?;
                Transport::Tcp(stream)
            }
            Accepted::Unix(stream) => Transport::Other(Box::new(stream)),
        })
    }
}
