//! Accepts connections, performs the TLS handshake, and hands each stream to a front-end.

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use budget::descriptors::{Permit, Port};
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;
use tls::rustls::pki_types::CertificateDer;
use tokio::io::AsyncBufReadExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::counted_io::{Counting, Traffic};
use crate::hooked_io::HookedIo;
use crate::lifecycle::{Abandonment, AcceptQueue, ClientSocket, Closing, Shutdown};
use crate::listener::{Accepted, Listener, Stream};
use crate::login::PortPolicy;
use crate::routes::Pending;

/// Before accepting again when the system refuses, most often because the process has no file descriptors left.
const ACCEPT_AGAIN_AFTER: Duration = Duration::from_millis(100);

/// After a stop, the accept queue counts as empty once nothing has come for this long. The runtime looks at the socket meanwhile.
const QUEUE_QUIET: Duration = Duration::from_millis(1);

/// A listener whose clients keep coming is closed this long after a stop.
const QUEUE_WAIT_MAX: Duration = Duration::from_millis(100);

/// A client that refuses a certificate after the handshake closes at once. One that is still there after this long has accepted it.
const NAME_CHECK_WAIT: Duration = Duration::from_millis(500);

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Its address; `127.0.0.1:0` on a Unix socket.
    pub address: SocketAddr,
    /// Whether the connection uses TLS.
    pub is_secure: bool,
    /// The common name of its certificate, if [`Acceptor::certificates_name_users`] is set.
    pub common_name: Option<Arc<str>>,
    /// Whether it is on this machine: it comes from loopback, a Unix socket, or the address that it has dialled.
    pub is_local: bool,
    /// Whether it has shown a certificate that its port trusts.
    pub is_certified: bool,
    /// The rules of the port that it connected to.
    pub policy: PortPolicy,
    /// Whether it has left during a pause of this member.
    pub abandonment: Abandonment,
    /// How its socket is to close.
    pub closing: Closing,
}

impl Peer {
    /// A client of the client port, without TLS.
    pub fn plaintext(address: SocketAddr) -> Peer {
        Peer {
            address,
            is_secure: false,
            common_name: None,
            is_local: address.ip().is_loopback(),
            is_certified: false,
            policy: PortPolicy::default(),
            abandonment: Abandonment::default(),
            closing: Closing::default(),
        }
    }
}

/// A front-end's protocol. It is cloned for each connection.
pub trait Handler: Clone + Send + 'static {
    /// Shows the verified certificate of this connection's client, before [`serve`](Handler::serve).
    fn inspect_certificate(&mut self, _certificate: &CertificateDer<'_>) {}

    /// What a client without TLS is sent if there is no descriptor for it.
    fn refusal(&self, _cause: &str) -> String {
        String::new()
    }

    /// Serves one connection, on a task of its own, until the client leaves or the server stops.
    ///
    /// At a stop it must run what has arrived, deliver the replies that it owes, and only then return. Before each write it must look at
    /// [`Peer::abandonment`]. See [`lifecycle`](crate::lifecycle).
    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()>;
}

/// A [`Handler`] behind a pointer, so that the accept loop and the TLS handshake are compiled once for all protocols.
trait BoxedHandler: Send {
    fn duplicate(&self) -> Box<dyn BoxedHandler>;
    fn refusal_text(&self, cause: &str) -> String;
    fn start(
        self: Box<Self>,
        stream: Box<dyn Stream>,
        peer: Peer,
        certificate: Option<CertificateDer<'static>>,
    ) -> Pending<'static, ()>;
}

impl<H: Handler> BoxedHandler for H {
    fn duplicate(&self) -> Box<dyn BoxedHandler> {
        Box::new(self.clone())
    }

    fn refusal_text(&self, cause: &str) -> String {
        self.refusal(cause)
    }

    fn start(
        mut self: Box<Self>,
        stream: Box<dyn Stream>,
        peer: Peer,
        certificate: Option<CertificateDer<'static>>,
    ) -> Pending<'static, ()> {
        if let Some(certificate) = &certificate {
            self.inspect_certificate(certificate);
        }
        (*self).serve(stream, peer)
    }
}

/// How a server accepts connections.
#[derive(Clone, Debug)]
pub struct Acceptor {
    /// How long a client may take for its TLS handshake.
    pub handshake_timeout: Duration,
    /// Whether the common name of a client certificate identifies a user.
    pub certificates_name_users: bool,
    /// Counts the bytes of all connections.
    pub traffic: Arc<Traffic>,
    /// Closes the listener.
    pub shutdown: Shutdown,
}

/// A new connection, and its listener's TLS settings.
struct Connection {
    stream: Accepted,
    permit: Permit,
    address: SocketAddr,
    tls: Option<Arc<Tls<ServerTls>>>,
    allows_plaintext: bool,
    policy: PortPolicy,
    port_name: Arc<str>,
    /// Whether it may have waited in the accept queue through a pause.
    is_stale: bool,
}

impl Acceptor {
    /// Accepts connections until shutdown has come and none is queued, then waits for them to end. Dropping the future closes them.
    pub fn run(self, listener: Listener, handler: impl Handler) -> Pending<'static, ()> {
        self.run_boxed(listener, Box::new(handler))
    }

    fn run_boxed(self, listener: Listener, handler: Box<dyn BoxedHandler>) -> Pending<'static, ()> {
        Box::pin(self.accept(listener, handler))
    }

    async fn accept(self, listener: Listener, handler: Box<dyn BoxedHandler>) {
        let Listener { socket, tls, allows_plaintext, policy } = listener;
        let (mut connections, port) = (JoinSet::new(), Port::new(socket.name()));
        let port_name: Arc<str> = socket.name().into();
        let mut queue = AcceptQueue::open(self.shutdown.lifecycle().clone()).await;
        let mut has_waited_enough = pin!(async {
            self.shutdown.requested().await;
            sleep(QUEUE_WAIT_MAX).await;
        });
        loop {
            // Closing the listener resets the queued connections, whose clients may have sent a request already.
            let is_empty = async {
                self.shutdown.requested().await;
                sleep(QUEUE_QUIET).await;
            };
            tokio::select! {
                biased;
                () = &mut has_waited_enough => break,
                Some(_) = connections.join_next() => {}
                accepted = queue.accept(&socket) => match accepted {
                    Ok((stream, address)) => match port.admit(address.ip()) {
                        Ok(permit) => {
                            let tls = tls.clone();
                            let port_name = port_name.clone();
                            let is_stale = queue.is_stale();
                            let connection = Connection { stream, permit, address, tls, allows_plaintext, policy, port_name, is_stale };
                            connections.spawn(self.clone().serve(connection, handler.duplicate()));
                        }
                        Err(_) if tls.is_some() => {}
                        Err(shortage) => drop(stream.refuse(handler.refusal_text(&shortage.cause).as_bytes())),
                    },
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a client connection");
                        sleep(ACCEPT_AGAIN_AFTER).await;
                    }
                },
                () = is_empty => break,
            }
        }
        drop(socket);
        while connections.join_next().await.is_some() {}
    }

    async fn serve(self, connection: Connection, handler: Box<dyn BoxedHandler>) {
        let Connection { stream, permit, address, mut tls, allows_plaintext, policy, port_name, is_stale } =
            connection;
        if allows_plaintext {
            match timeout(self.handshake_timeout, stream.is_plaintext()).await {
                Ok(Ok(true)) => tls = None,
                Ok(Ok(false)) => {}
                _ => return tracing::debug!(%address, "a client sent nothing"),
            }
        }
        let abandonment = Abandonment::shared();
        let is_local = stream.is_from_this_machine(address.ip());
        let mut socket = match stream.into_transport() {
            Ok(stream) => {
                ClientSocket::new(stream, self.shutdown.lifecycle().clone(), is_stale, abandonment.clone())
            }
            Err(error) => return tracing::debug!(%address, %error, "a client connection was closed at once"),
        };
        let closer = socket.closer();
        let closing = socket.closing();
        let stream = HookedIo::new(socket, Counting::new(self.traffic, permit));
        let Some(tls) = tls else {
            let peer = Peer { is_local, policy, abandonment, closing, ..Peer::plaintext(address) };
            handler.start(Box::new(stream), peer, None).await;
            return closer.await;
        };
        let handshake = timeout(self.handshake_timeout, TlsAcceptor::from(tls.latest()).accept(stream)).await;
        match handshake {
            Ok(Ok(mut stream)) => {
                // curl and others check the name only now, and leave without an alert. A client that skips the check sends a request.
                if stream.get_ref().1.server_name().is_some_and(|name| tls.lacks_name(name))
                    && matches!(timeout(NAME_CHECK_WAIT, stream.fill_buf()).await, Ok(Ok([]) | Err(_)))
                {
                    let cause = "a client that asks for a host name which the port's certificate lacks";
                    crate::refusals::note(&port_name, cause, crate::health::ErrorKind::Connection);
                    let name = stream.get_ref().1.server_name();
                    return tracing::warn!(%address, name, "a client has left: the certificate lacks the name that it asked for");
                }
                let certificate =
                    stream.get_ref().1.peer_certificates().and_then(|chain| chain.first()).cloned();
                let names_user = policy.certificates_name_users.unwrap_or(self.certificates_name_users);
                let common_name = certificate
                    .as_ref()
                    .filter(|_| names_user)
                    .and_then(|it| tls::common_name(it))
                    .map(Arc::from);
                let is_certified = certificate.is_some();
                let peer = Peer {
                    address,
                    is_secure: true,
                    common_name,
                    is_local,
                    is_certified,
                    policy,
                    abandonment,
                    closing,
                };
                handler.start(Box::new(stream), peer, certificate).await;
                closer.await;
            }
            Ok(Err(error)) => {
                if let Some(cause) = crate::refusals::handshake_failure(&error) {
                    crate::refusals::note(&port_name, cause, crate::health::ErrorKind::Connection);
                }
                let error = tls::explain(&error).unwrap_or_else(|| error.to_string());
                tracing::warn!(%address, error, "refused a client connection: the TLS handshake failed")
            }
            Err(_) => tracing::debug!(%address, "a client did not finish its greeting in time"),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::lifecycle::Tasks;

    /// A protocol that is not HTTP: echoes one byte, and says goodbye when the server stops.
    #[derive(Clone)]
    struct Echo(Shutdown);

    impl Handler for Echo {
        fn serve(self, mut stream: Box<dyn Stream>, _: Peer) -> Pending<'static, ()> {
            Box::pin(async move {
                let byte = stream.read_u8().await.unwrap();
                stream.write_u8(byte).await.unwrap();
                self.0.requested().await;
                stream.write_all(b"bye").await.unwrap();
            })
        }
    }

    #[sim_test::test]
    async fn any_protocol_is_served_counted_and_allowed_to_finish() {
        const MINUTE: Duration = Duration::from_secs(60);
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(socket.local_addr().unwrap()).await.unwrap();
        let (mut tasks, traffic) = (Tasks::default(), Arc::<Traffic>::default());
        let acceptor = Acceptor {
            handshake_timeout: MINUTE,
            certificates_name_users: false,
            traffic: traffic.clone(),
            shutdown: tasks.shutdown(),
        };
        tasks.spawn(acceptor.run(socket.into(), Echo(tasks.shutdown())));

        client.write_u8(7).await.unwrap();
        assert_eq!(client.read_u8().await.unwrap(), 7);
        tasks.stop(MINUTE).await;

        let mut rest = String::new();
        client.read_to_string(&mut rest).await.unwrap();
        assert_eq!(rest, "bye");
        assert_eq!((traffic.received_bytes.get(), traffic.sent_bytes.get()), (1, 4));
    }
}
