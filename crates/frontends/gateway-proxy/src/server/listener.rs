//! Accepts connections, and deals them to the workers in turn.

use std::io::{self, Write};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use budget::descriptors;
use gateway_control::ByName;
use gateway_routes::FAMILIES;
use socket2::{Domain, TcpKeepalive, Type};
use tls::Tls;
use tls::rustls::ServerConfig;
use tls::rustls::crypto::aws_lc_rs;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_rustls::LazyConfigAcceptor;

use super::connection::serve_http;
use crate::message::Peer;
use crate::proxy::{Client, Shared, serve_tcp};
use crate::proxy_protocol::{self, Ends};
use crate::socket::Socket;
use crate::util::{Stream, now};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failed accept, such as for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);
/// The most connections that are taken from the queue of a listener that closes.
const LAST_ACCEPTS_MAX: usize = 4096;

/// As on a member's other ports.
const KEEPALIVE: Duration = Duration::from_secs(30);
const BACKLOG: i32 = 4096;

/// A socket that clients connect to.
pub struct Listener {
    /// Bound and listening.
    pub socket: std::net::TcpListener,
    /// Whether clients speak TLS.
    pub is_secure: bool,
    /// Its TLS settings, with the certificate for names that have none of their own.
    pub tls: Option<Arc<Tls<ServerConfig>>>,
    /// The TCP route that gets every connection; `None` for HTTP.
    pub tcp_route: Option<String>,
    /// By this name, or by its port, routes are bound to it. A name that is a number stands in for the port.
    pub name: Option<String>,
}

pub(super) struct Acceptor {
    pub(super) shared: Arc<Shared>,
    pub(super) workers: Arc<[Handle]>,
    pub(super) draining: watch::Receiver<bool>,
    /// Dropped when it ends.
    pub(super) _accepting: mpsc::Sender<()>,
}

/// What all connections of one listener share.
struct Port {
    /// Among the listeners.
    index: usize,
    number: u16,
    shared: Arc<Shared>,
    tls: Option<Handshake>,
    tcp_route: Option<String>,
    descriptors: Arc<descriptors::Port>,
}

enum Handshake {
    WithFallback(Arc<Tls<ServerConfig>>),
    SitesOnly(Arc<ServerConfig>),
}

/// Listens on `address` for its own address family alone, even if it is `0.0.0.0` or `[::]`.
///
/// # Errors
/// It cannot be bound.
pub fn bind_one_family(address: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE))?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

impl Listener {
    /// Those by which routes know its IPv4 connections, and its IPv6 ones.
    pub(super) fn names(&self) -> io::Result<[Vec<String>; 2]> {
        let names: Vec<String> = self.name.iter().cloned().chain([self.port()?.to_string()]).collect();
        Ok(FAMILIES
            .map(|family| names.iter().flat_map(|name| [name.clone(), format!("{name}{family}")]).collect()))
    }

    fn port(&self) -> io::Result<u16> {
        let bound = self.socket.local_addr()?.port();
        Ok(self.name.as_ref().and_then(|name| name.parse().ok()).unwrap_or(bound))
    }
}

impl Acceptor {
    /// Accepts on the first worker, until the gateway drains.
    pub(super) fn start(self, index: usize, listener: Listener) -> io::Result<()> {
        let number = listener.port()?;
        let Listener { socket, is_secure, tls, tcp_route, .. } = listener;
        let tls = match tls {
            Some(tls) => Some(Handshake::WithFallback(tls)),
            None if is_secure => Some(Handshake::SitesOnly(self.default_tls().map_err(io::Error::other)?)),
            None => None,
        };
        let first = self.workers[0].clone();
        let _context = first.enter();
        socket.set_nonblocking(true)?;
        let descriptors = descriptors::Port::new(socket.local_addr()?);
        let port = Arc::new(Port { index, number, shared: self.shared.clone(), tls, tcp_route, descriptors });
        first.spawn(serving::report_panic(
            "gateway listener",
            Box::pin(self.run(TcpListener::from_std(socket)?, port)),
        ));
        Ok(())
    }

    fn default_tls(&self) -> Result<Arc<ServerConfig>, tls::rustls::Error> {
        let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let resolver = Arc::new(ByName { sites: self.shared.certificates.clone(), fallback: None });
        Ok(Arc::new(
            builder.with_safe_default_protocol_versions()?.with_no_client_auth().with_cert_resolver(resolver),
        ))
    }

    async fn run(mut self, socket: TcpListener, port: Arc<Port>) {
        let mut lanes = (0..self.workers.len()).cycle();
        for lane in &mut lanes {
            let accepted = tokio::select! {
                accepted = socket.accept() => accepted,
                _ = self.draining.wait_for(|draining| *draining) => break,
            };
            match accepted.and_then(|(stream, address)| Ok((stream.into_std()?, address))) {
                Ok(accepted) => self.deal(accepted, &port, lane),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "the gateway cannot accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
        // Closing the socket would reset the connections that wait in its queue.
        let Ok(socket) = socket.into_std() else { return };
        for lane in lanes.take(LAST_ACCEPTS_MAX) {
            match socket.accept().and_then(|accepted| accepted.0.set_nonblocking(true).map(|()| accepted)) {
                Ok(accepted) => self.deal(accepted, &port, lane),
                Err(_) => return,
            }
        }
    }

    fn deal(&self, (stream, address): (std::net::TcpStream, SocketAddr), port: &Arc<Port>, lane: usize) {
        let ip = address.ip().to_canonical();
        let Some(permit) = port.admit(&stream, ip) else { return };
        let (port, draining, slot) =
            (port.clone(), self.draining.clone(), self.shared.stats.connections.enter());
        self.workers[lane].spawn(async move {
            if let Err(error) = port.serve(stream, (ip, permit), lane, draining).await {
                tracing::debug!(client = %ip, %error, "a gateway connection failed before its first request");
            }
            drop(slot);
        });
    }
}

impl Port {
    fn admit(&self, mut stream: &std::net::TcpStream, ip: IpAddr) -> Option<descriptors::Permit> {
        let admitted = self.descriptors.admit(ip);
        if let (Err(_), None, None) = (&admitted, &self.tls, &self.tcp_route) {
            // The gateway's clients are the public, who need not learn its limits.
            stream.write_all(serving::http::refusal("too many connections").as_bytes()).ok();
        }
        admitted.ok()
    }

    async fn serve(
        &self,
        stream: std::net::TcpStream,
        (mut ip, mut _permit): (IpAddr, descriptors::Permit),
        lane: usize,
        draining: watch::Receiver<bool>,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        // The family is that of the connection, whatever a PROXY header says of the client.
        let listener = self.index * FAMILIES.len() + usize::from(ip.is_ipv6());
        let (mut stream, mut ends) = (TcpStream::from_std(stream)?, None);
        if self.shared.proxy_protocol.allows("", ip) {
            ends = Box::pin(tokio::time::timeout(HANDSHAKE_TIMEOUT, proxy_protocol::read(&mut stream)))
                .await??;
        }
        if let Some(ends) = ends {
            ip = ends.client.ip();
            // The connection counts against the client's share, not against that of the load balancer.
            _permit = self.descriptors.admit(ip).map_err(io::Error::other)?;
        } else if self.tcp_route.is_some() {
            ends = Some(Ends::new(stream.peer_addr()?, stream.local_addr()?));
        }
        let mut stream: Stream = Box::new(Socket::new(stream));
        // A TCP route's client may well send its data and leave.
        if self.tcp_route.is_none() {
            stream = self.shared.lifecycle.guard(stream);
        }
        // Rare and large futures are boxed, so that they take no room in every connection's task.
        if let Some(tls) = &self.tls {
            stream = Box::pin(self.handshake(tls, listener, stream)).await?;
        }
        if let Some((route, ends)) = self.tcp_route.as_ref().zip(ends) {
            Box::pin(serve_tcp(&self.shared, route, stream, ends, lane)).await;
            return Ok(());
        }
        let peer = Peer::new(ip, self.tls.is_some(), &self.shared.trusted_proxies);
        let client = Arc::new(Client {
            shared: self.shared.clone(),
            lane,
            listener,
            port: self.number,
            peer,
            activity: Arc::default(),
            next_head: Arc::default(),
            spare_timer: Mutex::default(),
            event_stream: Mutex::default(),
            login: OnceLock::new(),
        });
        serve_http(client, stream, draining).await
    }

    async fn handshake(&self, tls: &Handshake, listener: usize, stream: Stream) -> io::Result<Stream> {
        let mut config = match tls {
            Handshake::SitesOnly(config) => ServerConfig::clone(config),
            Handshake::WithFallback(tls) => {
                let mut config = ServerConfig::clone(&tls.latest());
                let fallback = Some(config.cert_resolver);
                config.cert_resolver = Arc::new(ByName { sites: self.shared.certificates.clone(), fallback });
                config
            }
        };
        config.alpn_protocols =
            if self.tcp_route.is_some() { Vec::new() } else { vec![b"h2".to_vec(), b"http/1.1".to_vec()] };
        let mut is_scanner = false;
        let accepting = async {
            let hello = LazyConfigAcceptor::new(Default::default(), stream).await?;
            is_scanner = self.asks_for_no_site(tls, listener, hello.client_hello().server_name());
            hello.into_stream(Arc::new(config)).await
        };
        let accepted = tokio::time::timeout(HANDSHAKE_TIMEOUT, accepting).await?;
        if is_scanner {
            return Ok(Box::new(accepted?));
        }
        let handshakes = &self.shared.stats.handshakes;
        handshakes.all.add(1);
        if let Some(cause) = accepted.as_ref().err().and_then(serving::refusals::handshake_failure) {
            let advice = "check the sites' certificates, and the clients' URLs";
            handshakes.failures.add(serving::failures::Reason::rejection(cause, advice).usual_below(50));
        }
        Ok(Box::new(accepted?))
    }

    /// Whether a client names a host that has no route and has lost none. Its handshake then says nothing about the certificates.
    fn asks_for_no_site(&self, tls: &Handshake, listener: usize, name: Option<&str>) -> bool {
        if self.tcp_route.is_some() {
            return false;
        }
        if name.is_none() && matches!(tls, Handshake::SitesOnly(_)) {
            return true;
        }
        let (host, table) = (name.unwrap_or_default(), self.shared.table.load());
        table.as_ref().is_some_and(|table| {
            table.of_host(listener, host).is_none() && table.former.paths_of(now(), host).next().is_none()
        })
    }
}
