//! Dials and accepts the connections of the peer RPC. They pass the same greeting and TLS as group 0's, and then belong to tokio.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tls::rustls::Connection;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use types::NodeId;

use crate::address::Address;
use crate::dialer::{CONNECT_TIMEOUT, VERDICT_TIMEOUT};
use crate::frame::{Hello, Purpose, VERDICT_LEN, Verdict};
use crate::peer_set::Peers;
use crate::starts::Starts;
use crate::stream::{PeerStream, PeerTls};

/// Connections that have been greeted, and wait for the listener.
const BACKLOG: usize = 64;

/// A connection between two members, after the greeting.
pub trait RpcSocket: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> RpcSocket for T {}

/// The RPC connections that other members open.
#[derive(Debug)]
pub struct RpcListener {
    greeted: mpsc::Receiver<Greeted>,
    tls: Option<PeerTls>,
    starts: Arc<Starts>,
}

/// A connection that fails once a newer process of its member has connected.
struct ToProcess {
    socket: Box<dyn RpcSocket>,
    starts: Arc<Starts>,
    member: NodeId,
    process: u64,
}

/// A connection on its way from the thread that has read its greeting.
pub(crate) struct Greeted {
    from: NodeId,
    process: u64,
    socket: std::net::TcpStream,
    session: Option<Box<Connection>>,
}

impl Peers {
    /// Takes the RPC connections from now on, in place of any earlier listener.
    pub fn listen_rpc(&self) -> RpcListener {
        let (sender, greeted) = mpsc::channel(BACKLOG);
        *self.rpc_listener() = Some(sender);
        RpcListener { greeted, tls: self.tls().cloned(), starts: self.starts().clone() }
    }

    /// Opens an RPC connection to a member, at the first of its addresses that works.
    ///
    /// # Errors
    /// `TimedOut` if the member accepts the connection and is then silent; any other kind if it cannot be reached, or refuses this one.
    pub async fn dial_rpc(&self, member: NodeId) -> io::Result<Box<dyn RpcSocket>> {
        let mut last = io::Error::other("the member has no address");
        for address in self.addresses(member) {
            let resolved = dial::resolve(&address.authority).await.unwrap_or_else(|error| {
                last = error;
                Vec::new()
            });
            for resolved in resolved {
                match self.dial_rpc_at(member, &address, resolved).await {
                    Ok(socket) => return Ok(socket),
                    Err(error) => last = error,
                }
            }
        }
        Err(last)
    }

    async fn dial_rpc_at(
        &self,
        member: NodeId,
        address: &Address,
        resolved: SocketAddr,
    ) -> io::Result<Box<dyn RpcSocket>> {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(resolved)).await;
        let socket = connected.map_err(|_| io::ErrorKind::HostUnreachable)??;
        socket.set_nodelay(true)?;
        let greeted = async {
            let mut socket = self.secure(socket, address).await?;
            socket.write_all(&self.greeting(member, Purpose::Rpc).encode()).await?;
            socket.flush().await?;
            let mut verdict = [0; VERDICT_LEN];
            socket.read_exact(&mut verdict).await?;
            let verdict = Verdict::decode(&verdict).map_err(io::Error::other)?;
            io::Result::Ok(
                match self.dialer(member, Purpose::Rpc).judge(verdict).map_err(io::Error::other)? {
                    Some(process) => {
                        Box::new(ToProcess { socket, starts: self.starts().clone(), member, process })
                    }
                    None => socket,
                },
            )
        };
        timeout(VERDICT_TIMEOUT, greeted).await?
    }

    async fn secure(&self, socket: TcpStream, address: &Address) -> io::Result<Box<dyn RpcSocket>> {
        if !address.is_secure {
            return Ok(Box::new(socket));
        }
        let tls = self
            .tls()
            .ok_or_else(|| io::Error::other("its URL is https://, and we have no --peer-cert-file"))?;
        let name = ServerName::try_from(address.host().to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(tls.dialing.latest()).connect(name, socket).await?))
    }

    /// Passes a welcomed connection to the listener. If there is none, or it is behind, the dialer finds the connection closed.
    pub(crate) fn hand_to_rpc(&self, hello: &Hello, stream: &mut PeerStream<'_>) {
        if let (Ok(socket), Some(listener)) = (stream.socket().try_clone(), &*self.rpc_listener()) {
            let (from, process) = (hello.from, hello.incarnation);
            listener.try_send(Greeted { from, process, socket, session: stream.seal.take() }).ok();
        }
    }
}

impl RpcListener {
    /// The next connection, and the member that has opened it. `None` once another listener has taken over.
    pub async fn accept(&mut self) -> Option<(NodeId, Box<dyn RpcSocket>)> {
        loop {
            let greeted = self.greeted.recv().await?;
            let (from, process) = (greeted.from, greeted.process);
            match timeout(VERDICT_TIMEOUT, greeted.into_async(self.tls.as_ref())).await {
                Ok(Ok(socket)) => {
                    let socket = ToProcess { socket, starts: self.starts.clone(), member: from, process };
                    return Some((from, Box::new(socket)));
                }
                _ => tracing::debug!(peer = %from, "an RPC connection broke after its greeting"),
            }
        }
    }
}

impl Greeted {
    async fn into_async(self, tls: Option<&PeerTls>) -> io::Result<Box<dyn RpcSocket>> {
        self.socket.set_nonblocking(true)?;
        self.socket.set_nodelay(true)?;
        let socket = TcpStream::from_std(self.socket)?;
        let (Some(Connection::Server(session)), Some(tls)) = (self.session.map(|session| *session), tls)
        else {
            return Ok(Box::new(socket));
        };
        // The handshake is over, so this only wraps the session.
        let resumed = TlsAcceptor::from(tls.accepting.latest()).accept_with(socket, |new| *new = session);
        Ok(Box::new(resumed.await?))
    }
}

impl ToProcess {
    fn current(&mut self) -> io::Result<Pin<&mut Box<dyn RpcSocket>>> {
        if self.starts.is_displaced(self.member, self.process) {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "another process has become that member",
            ));
        }
        Ok(Pin::new(&mut self.socket))
    }
}

impl AsyncRead for ToProcess {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.get_mut().current()?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for ToProcess {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().current()?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().current()?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().socket).poll_shutdown(cx)
    }
}
