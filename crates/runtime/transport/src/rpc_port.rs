//! Dials and accepts the connections of the peer RPC. They pass the same greeting and TLS as group 0's, and then belong to tokio.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tls::rustls::Connection;
use tls::rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsConnector};
use types::NodeId;

use crate::address::Address;
use crate::frame::{Purpose, VERDICT_LEN, Verdict};
use crate::link::{CONNECT_TIMEOUT, VERDICT_TIMEOUT};
use crate::peer_set::Peers;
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
}

/// A connection on its way from the thread that has read its greeting.
pub(crate) struct Greeted {
    from: NodeId,
    socket: std::net::TcpStream,
    session: Option<Box<Connection>>,
}

impl Peers {
    /// Takes the RPC connections from now on, in place of any earlier listener.
    pub fn listen_rpc(&self) -> RpcListener {
        let (sender, greeted) = mpsc::channel(BACKLOG);
        *self.rpc_listener() = Some(sender);
        RpcListener { greeted, tls: self.tls().cloned() }
    }

    /// Opens an RPC connection to a member, at the first of its addresses that works.
    ///
    /// # Errors
    /// `TimedOut` if the member accepts the connection and is then silent; any other kind if it cannot be reached, or refuses this one.
    pub async fn dial_rpc(&self, member: NodeId) -> io::Result<Box<dyn RpcSocket>> {
        let mut last = io::Error::other("the member has no address");
        for address in self.addresses(member) {
            for resolved in resolve(&address).await {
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
            match Verdict::decode(&verdict).map_err(io::Error::other)? {
                Verdict::Welcome => Ok(socket),
                refusal => Err(io::Error::other(format!("the member refuses the connection: {refusal:?}"))),
            }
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
    pub(crate) fn hand_to_rpc(&self, from: NodeId, stream: &mut PeerStream<'_>) {
        if let (Ok(socket), Some(listener)) = (stream.socket().try_clone(), &*self.rpc_listener()) {
            listener.try_send(Greeted { from, socket, session: stream.seal.take() }).ok();
        }
    }
}

impl RpcListener {
    /// The next connection, and the member that has opened it. `None` once another listener has taken over.
    pub async fn accept(&mut self) -> Option<(NodeId, Box<dyn RpcSocket>)> {
        loop {
            let greeted = self.greeted.recv().await?;
            let from = greeted.from;
            match timeout(VERDICT_TIMEOUT, greeted.into_async(self.tls.as_ref())).await {
                Ok(Ok(socket)) => return Some((from, socket)),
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

async fn resolve(address: &Address) -> Vec<SocketAddr> {
    const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);
    let resolved = timeout(RESOLVE_TIMEOUT, lookup_host(&address.authority)).await;
    resolved.ok().and_then(Result::ok).into_iter().flatten().collect()
}
