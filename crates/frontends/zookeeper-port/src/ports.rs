//! Serves a keyspace's port, whether or not the keyspace exists yet. A member without a replica relays the connection to a host.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::BytesMut;
use forwarding::{Forwarder, Incoming, Origin};
use keyspaces::Keyspaces;
use service_kit::Host;
use serving::health::Report;
use serving::lifecycle::{Received, close};
use serving::prometheus::{Collector, Text};
use serving::routes::Pending;
use serving::{Acceptor, ConnectionDriver, Handler, Listener, Peer, Shutdown, Stream, Tasks};
use tls::rustls::pki_types::CertificateDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use types::sync::lock;
use zookeeper_machine::protocol::{ConnectRequest, split_packet_within};
use zookeeper_store::Store;

use crate::client::{Client, HANDSHAKE_TIMEOUT, READ_BYTES};
use crate::metrics;
use crate::packet_writes::PacketWrites;
use crate::service::Service;
use crate::word_only::word_only;
use crate::words::Word;

/// How long a new connection to a member that is ready waits for the keyspace to be created, and a new session for an election.
const SERVICE_WAIT: Duration = Duration::from_secs(3);

/// A start that takes longer is worth an operator's attention.
const ORDINARY_START: Duration = Duration::from_secs(10);

/// How long a new connection waits for the catalog, if this member does not know the keyspace.
const LOCATE_WAIT: Duration = Duration::from_millis(500);

/// The protocol of tunnels that lead to a ZooKeeper keyspace.
const PROTOCOL: &str = "zookeeper";

/// A keyspace's service, while this member has a replica that serves.
type Current = watch::Receiver<Option<Arc<Service>>>;

/// All ZooKeeper ports of a member.
pub struct Ports {
    host: Host,
    keyspaces: Keyspaces,
    forwarder: Forwarder,
    acceptor: Acceptor,
    /// By keyspace: those with a port here, and those whose clients other members have passed on.
    services: Mutex<BTreeMap<String, Current>>,
}

/// Serves one connection.
#[derive(Clone)]
struct Server {
    service: Current,
    shutdown: Shutdown,
    opened: Instant,
    /// The subject of the client's certificate.
    subject: Option<String>,
}

/// Serves one connection to a port, or relays it.
#[derive(Clone)]
struct PortHandler {
    forwarder: Forwarder,
    keyspace: Arc<str>,
    server: Server,
}

impl Ports {
    /// No port is served yet, but the clients that other members pass on are.
    pub fn new(host: Host, keyspaces: Keyspaces, forwarder: Forwarder, acceptor: Acceptor) -> Arc<Ports> {
        let ports = Arc::new(Ports { host, keyspaces, forwarder, acceptor, services: Mutex::default() });
        let serving = ports.clone();
        let opened = Instant::now();
        ports.forwarder.serve(PROTOCOL, move |Incoming { stream, keyspace, mut origin, shutdown }| {
            let stream = shutdown.lifecycle().guard_marking(Box::new(stream), &mut origin.peer.abandonment);
            let stream = word_only(stream, origin.peer.abandonment.clone());
            let server =
                Server { service: serving.service(&keyspace), shutdown, opened, subject: origin.subject };
            server.serve(stream, origin.peer)
        });
        ports
    }

    /// Serves the keyspace `name` on `listeners` until `tasks` are stopped.
    pub fn serve(self: &Arc<Self>, name: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        let server = Server {
            service: self.service(name),
            shutdown: tasks.shutdown(),
            opened: Instant::now(),
            subject: None,
        };
        let handler = PortHandler { forwarder: self.forwarder.clone(), keyspace: name.into(), server };
        let acceptor = Acceptor { shutdown: tasks.shutdown(), ..self.acceptor.clone() };
        for listener in listeners {
            tasks.spawn(acceptor.clone().run(listener, handler.clone()));
        }
    }

    /// Follows the keyspace `name` from the first call until the member has drained its ports, whose replies need renewed sessions.
    fn service(self: &Arc<Self>, name: &str) -> Current {
        let start = || {
            let (current, service) = watch::channel(None);
            let (ports, name) = (self.clone(), name.to_owned());
            serving::spawn(async move {
                let follow = serving::supervise("ZooKeeper service", (), |()| ports.follow(&name, &current));
                tokio::select! {
                    () = follow => {}
                    () = ports.host.shutdown().completed() => {}
                }
                current.send_replace(None).inspect(|service| service.close());
            });
            service
        };
        self.services().entry(name.to_owned()).or_insert_with(start).clone()
    }

    /// Keeps a service for as long as the keyspace exists.
    async fn follow(&self, name: &str, current: &watch::Sender<Option<Arc<Service>>>) {
        // Until then this member may not know that authentication is on.
        self.keyspaces.default_store().wait_ready().await;
        loop {
            // Left by an earlier keyspace of this name, or by a run that has failed.
            current.send_replace(None).inspect(|service| service.close());
            let open = self.keyspaces.wait_for(name).await;
            tokio::select! {
                () = self.run(name, Store::of(&open), current) => {}
                () = self.keyspaces.closed(open.groups[0].id) => {}
            }
        }
    }

    /// Never returns.
    async fn run(&self, name: &str, store: Option<Store>, current: &watch::Sender<Option<Arc<Service>>>) {
        let Some(store) = store else { return std::future::pending().await };
        store.node().wait_ready().await;
        let service = Arc::new(Service::new(name, self.host.clone(), &self.keyspaces, store));
        current.send_replace(Some(service.clone()));
        tokio::join!(service.run(), crate::ensemble::publish(&self.keyspaces, &service));
    }

    fn services(&self) -> MutexGuard<'_, BTreeMap<String, Current>> {
        lock(&self.services)
    }
}

impl Collector for Ports {
    fn report_health(&self, report: &mut Report) {
        for service in self.services().values().filter_map(|current| current.borrow().clone()) {
            service.counters.report(&service.name, report);
        }
    }

    fn write_metrics(&self, text: &mut Text) {
        metrics::write_keyspaces(text, &self.keyspaces);
        let services: Vec<_> =
            self.services().values().filter_map(|current| current.borrow().clone()).collect();
        let open = services.iter().filter(|service| !service.is_closed());
        metrics::write_ports(
            text,
            &open.map(|service| (service.name.as_str(), &service.counters)).collect::<Vec<_>>(),
        );
    }
}

impl Server {
    async fn serve(self, mut stream: Box<dyn Stream>, peer: Peer) {
        let mut start = [0; 4];
        tokio::select! {
            biased;
            read = timeout(HANDSHAKE_TIMEOUT, stream.read_exact(&mut start)) => if !matches!(read, Ok(Ok(_))) {
                return;
            },
            () = self.shutdown.requested() => return,
        }
        if let Some(word) = Word::parse(start) {
            let service = self.service.borrow().clone();
            let answer = word.answer(service.as_deref(), &peer).await;
            timeout(HANDSHAKE_TIMEOUT, stream.write_all(answer.as_bytes())).await.ok();
            return close(stream).await;
        }
        let mut driver = ConnectionDriver::new(stream, &start, &peer, self.shutdown.lifecycle())
            .with_read_bytes(READ_BYTES);
        self.serve_session(&mut driver, peer).await;
        driver.close().await;
    }

    /// The protocol has no refusal: the connection closes, and the client tries again.
    async fn serve_session(mut self, driver: &mut ConnectionDriver<'static>, peer: Peer) {
        // A starting member sends its clients on at once: they know other members, and their sessions are running out.
        let is_starting = self.shutdown.lifecycle().is_starting();
        let wait = if is_starting { Duration::ZERO } else { SERVICE_WAIT };
        let started = timeout(wait, self.service.wait_for(Option::is_some)).await;
        let service = started.ok().and_then(|service| service.ok()?.clone());
        // A client that has a session must not spend its timeout here, and is sent on at once.
        if let Some(service) = service.as_ref().filter(|service| service.is_electing())
            && peek_handshake(driver).await.is_some_and(|request| request.session == 0)
        {
            timeout(SERVICE_WAIT, service.election_ended()).await.ok();
        }
        if let Some(service) = service.as_ref().filter(|service| service.is_stalled()) {
            // A client that knows no other member keeps its session for as long as it keeps trying.
            if let Some(request) = peek_handshake(driver).await {
                service.store.replica().hear_handshake(&request);
            }
            return tracing::debug!(client = %peer.address, "refused a ZooKeeper client: the replica has stalled");
        }
        let Some(service) = service.filter(|service| service.is_serving()) else {
            // Refusals are a part of every restart, and say nothing about the member's health unless they last.
            if !is_starting || self.opened.elapsed() >= ORDINARY_START {
                serving::refusals::note_failure("ZooKeeper connections", crate::failures::NOT_SERVED);
            }
            return tracing::debug!(client = %peer.address, "refused a ZooKeeper client: the keyspace is not served");
        };
        let admitted =
            service.admission.admit(peer.address.ip(), service.store.settings().address_connections_max);
        match admitted {
            Ok(_permit) => serve_in_turn(driver, &service, peer, self.subject).await,
            Err(reason) => {
                service.counters.rejected.add(1);
                tracing::warn!(client = %peer.address, "refused a ZooKeeper client: {reason}");
            }
        }
    }
}

impl PortHandler {
    async fn serve_or_relay(self, mut stream: Box<dyn Stream>, peer: Peer) {
        stream = word_only(stream, peer.abandonment.clone());
        if peer.is_secure {
            stream = Box::new(PacketWrites::new(stream));
        }
        // A member that cannot read the catalog still answers `ruok`.
        let wait = if self.server.shutdown.lifecycle().is_starting() { Duration::ZERO } else { LOCATE_WAIT };
        let located = timeout(wait, self.forwarder.locate(&self.keyspace, 0)).await;
        let Ok(Ok(Some(group))) = located else { return self.server.serve(stream, peer).await };
        let origin = Origin { peer, subject: self.server.subject };
        match self.forwarder.relay(group, PROTOCOL, &origin, &mut stream).await {
            Ok(()) => close(stream).await,
            Err(error) => {
                tracing::debug!(client = %origin.peer.address, "refused a ZooKeeper client: {error}")
            }
        }
    }
}

impl Handler for PortHandler {
    fn inspect_certificate(&mut self, certificate: &CertificateDer<'_>) {
        self.server.subject = tls::subject(certificate);
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(self.serve_or_relay(stream, peer))
    }
}

/// A new session waits while the threads are saturated. A client that returns to its session does not.
async fn serve_in_turn(
    driver: &mut ConnectionDriver<'static>,
    service: &Service,
    peer: Peer,
    subject: Option<String>,
) {
    let arrived = Instant::now();
    let ticket = tokio::select! {
        biased;
        ticket = service.intake.enter() => Some(ticket),
        end = Box::pin(end_of_wait(driver)) => match end {
            EndOfWait::HasSession => None,
            EndOfWait::HasLeft => return,
        },
    };
    let has_given_up = Client::new(driver, service, peer, subject).serve().await;
    // The age of a session that has lasted says nothing about how long its client would wait.
    if let Some(ticket) = ticket
        && (!has_given_up || arrived.elapsed() > HANDSHAKE_TIMEOUT)
    {
        ticket.finish(());
    }
}

/// Why a connection waits no longer for its turn.
enum EndOfWait {
    HasSession,
    HasLeft,
}

/// Cancel safe.
async fn end_of_wait(driver: &mut ConnectionDriver<'static>) -> EndOfWait {
    const READ_AHEAD_BYTES: usize = 64 << 10;
    // On idle threads the turn comes first, so a client that closes only its sending side is served.
    sleep(Duration::from_millis(50)).await;
    if peek_handshake(driver).await.is_some_and(|request| request.session != 0) {
        return EndOfWait::HasSession;
    }
    while driver.input().len() < READ_AHEAD_BYTES {
        if !matches!(driver.read().await, Ok(Received::Input)) {
            return EndOfWait::HasLeft;
        }
    }
    std::future::pending().await
}

/// Reads until the input has the handshake. `None` if the client leaves, is too slow, or sends something else.
async fn peek_handshake(driver: &mut ConnectionDriver<'static>) -> Option<ConnectRequest> {
    const BYTES_MAX: usize = 1024;
    let read = async {
        loop {
            if let Some(packet) = split_packet_within(&mut BytesMut::from(driver.input()), BYTES_MAX).ok()? {
                return ConnectRequest::decode(&packet).ok();
            }
            driver.read().await.ok().filter(|received| *received == Received::Input)?;
        }
    };
    timeout(HANDSHAKE_TIMEOUT, read).await.ok()?
}
