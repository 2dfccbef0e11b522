//! Drives one [`Connection`]: reads its packets, performs its actions and writes its output.
//!
//! The three go on side by side on one task. So a client that is slow to read does not stop its writes from completing, and a slow write
//! does not stop its pings from being answered.

use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use budget::memory::refuse_buffer;
use etcd_machine::Caller;
use serving::failures::Reason;
use serving::lifecycle::RoundTime;
use serving::{ConnectionDriver, Peer};
use tokio::time::sleep;
use trace_spans::{Span, TraceId};
use zookeeper_machine::protocol::{Malformed, Operation, Read, Request, Write};
use zookeeper_machine::{
    Action, CloseReason, Command, Connection, ConnectionId, ConnectionSettings, Credentials, Identity,
    Output, Rights, Settings, Status,
};

use crate::failures;
use crate::login::{Login, Refresh};
use crate::requests::{CONNECT, Covered, Requests};
use crate::service::Service;

/// How long a client may take to send its first packet.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// Ends the silent connections that no session expiry ends: those whose session has moved, or whose output is stuck. It is added to
/// the session's timeout.
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// The least room for one read.
pub(crate) const READ_BYTES: usize = 8 << 10;

/// A buffer that has grown beyond this is not even kept for a moment.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// After so many steps without waiting, other connections get their turn.
const ROUNDS_MAX: usize = 8;

const PROTOCOL: &str = "zookeeper";

/// An action that is under way.
type Pending<'a> = Pin<Box<dyn Future<Output = Performed> + Send + 'a>>;

struct Performed {
    /// The user that a login found, or why the action failed.
    result: Result<Option<Caller>, String>,
    trace: Option<TraceId>,
}

pub(crate) struct Client<'a> {
    driver: &'a mut ConnectionDriver<'static>,
    address: SocketAddr,
    service: &'a Service,
    connection: Connection,
    settings: Arc<Settings>,
    login: Login,
    requests: Requests,
    output: Output,
    /// The capacity of the buffer that the connection has got in exchange for `output`.
    returned_capacity: usize,
    pending: Option<Pending<'a>>,
    /// The proposal of a handshake that has been answered already.
    handshake: Option<Pending<'a>>,
    /// The name for the trace of the next batch.
    batch_name: Option<&'static str>,
    /// Whether a packet has come since the last check for silence.
    is_heard: bool,
    has_logged_quota: bool,
    /// The client has closed its side while it was owed a reply.
    has_given_up: bool,
    /// The service's [`drains`](Service::drains) when the connection began.
    drains: u64,
}

enum Packet {
    Ping,
    Other,
}

/// Why a connection ends.
enum End {
    Closed(CloseReason),
    Broken(io::Error),
    Silent,
    LoginChanged,
}

impl From<io::Error> for End {
    fn from(error: io::Error) -> End {
        End::Broken(error)
    }
}

impl<'a> Client<'a> {
    /// `subject` is that of the client's certificate.
    pub(crate) fn new(
        driver: &'a mut ConnectionDriver<'static>,
        service: &'a Service,
        peer: Peer,
        subject: Option<String>,
    ) -> Client<'a> {
        let identities = subject.map(Identity::x509).into_iter().collect();
        let settings = ConnectionSettings {
            id: ConnectionId(rand::random()),
            password: rand::random(),
            address: peer.address,
            credentials: Credentials {
                identities,
                rights: Rights::Nothing,
                ..Credentials::anonymous(peer.address.ip())
            },
            quota_bytes: service.store.quota_bytes().unwrap_or(u64::MAX),
        };
        Client {
            driver,
            address: peer.address,
            service,
            connection: Connection::open(service.store.replica(), settings),
            settings: service.store.settings(),
            login: Login::new(peer),
            requests: Requests::new(service.counters.meter.clone()),
            output: Output::default(),
            returned_capacity: 0,
            pending: None,
            handshake: None,
            batch_name: None,
            is_heard: false,
            has_logged_quota: false,
            has_given_up: false,
            drains: service.drains(),
        }
    }

    /// Returns whether the client has left without a reply that it was owed.
    pub(crate) async fn serve(mut self) -> bool {
        // The service closes or drains the connections that it finds, and this one may have come too late for that.
        let is_stopping = self.service.host.shutdown().is_requested();
        if is_stopping || self.service.is_closed() || !self.service.store.is_in_force(&self.settings) {
            return false;
        }
        self.connection.configure(self.settings.clone());
        let mut silence = pin!(sleep(HANDSHAKE_TIMEOUT));
        let end = poll_fn(|cx| {
            while silence.as_mut().poll(cx).is_ready() {
                if !std::mem::take(&mut self.is_heard) {
                    return Poll::Ready(End::Silent);
                }
                silence.set(sleep(SILENCE_MAX + Duration::from_millis(self.connection.timeout_ms().into())));
            }
            self.poll_work(cx).map_or_else(Poll::Ready, |()| Poll::Pending)
        });
        let end = end.await;
        self.service.counters.ended.add(1);
        if let End::Closed(reason @ (CloseReason::AuthFailed | CloseReason::SaslFailed)) = &end {
            self.service.counters.auth_failed.add(1);
            self.service.host.users().access_log().login_failed(self.login.client(), reason);
        }
        if let End::Closed(reason) = &end
            && let Some(reason) = failures::of_close(*reason)
        {
            self.service.counters.failed_connections.add(reason);
        }
        let failure = match end {
            End::Closed(CloseReason::Unavailable) => Some(&failures::CONNECTION_LOSS),
            End::Broken(_) if !self.service.is_serving() || self.service.is_stalled() => {
                Some(&failures::CONNECTION_LOSS)
            }
            End::Broken(_) => Some(&Reason::ABANDONED),
            // These are counted among the failed connections, or are no failures.
            End::Closed(_) | End::Silent | End::LoginChanged => None,
        };
        self.requests.end(failure, RoundTime::now().since_boot(), sender(self.address, &self.login));
        self.log(&end);
        self.has_given_up || (self.pending.is_some() && matches!(end, End::Broken(_)))
    }

    /// Goes on until nothing can be done without waiting.
    fn poll_work(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        if self.login.poll_confirmed(self.service, cx).is_pending() {
            return Ok(());
        }
        for _ in 0..ROUNDS_MAX {
            self.poll_handshake(cx);
            self.poll_action(cx);
            self.refresh_rights()?;
            self.poll_input(cx)?;
            if self.handshake.is_some() {
                self.connection.note_epoch(self.service.store.node().epoch());
            }
            let (now, was_full) = (self.service.store.now(), !self.connection.wants_input());
            if let Some(action) = self.connection.step(now) {
                self.pending = Some(self.start(action));
                continue;
            }
            let has_room_again = was_full && self.connection.wants_input();
            if !self.poll_output(cx, now)? && !has_room_again {
                return self.count_buffers(cx);
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Of the buffers besides the input.
    fn capacity(&self) -> usize {
        let output = self.output.bytes.capacity() + self.returned_capacity;
        self.connection.queue_capacity_bytes() + self.requests.capacity_bytes() + output
    }

    /// A large packet that is still leaving keeps its buffer.
    fn shrink_buffers(&mut self) {
        self.output.bytes.shrink_to(2 * self.output.bytes.len());
        self.output.replies.shrink_to_fit();
        self.connection.shrink_buffers();
        self.requests.shrink();
        self.returned_capacity = 0;
    }

    fn count_buffers(&mut self, cx: &mut Context<'_>) -> Result<(), End> {
        let capacity = self.capacity();
        if self.driver.has_spare(capacity) && self.driver.poll_spare(cx, capacity) {
            self.shrink_buffers();
        }
        let held_bytes = self.capacity() + self.connection.queued_bytes();
        match self.driver.hold(held_bytes) {
            true => Err(io::Error::other(refuse_buffer("a ZooKeeper connection's backlog")).into()),
            false => Ok(()),
        }
    }

    fn poll_handshake(&mut self, cx: &mut Context<'_>) {
        if self.connection.detach_handshake() {
            sim_hooks::reached!("a ZooKeeper session moves before the disks have stored the move");
            self.handshake = self.pending.take();
            self.requests.action_ended(None, sender(self.address, &self.login));
        }
        let Some(Poll::Ready(Performed { result, .. })) =
            self.handshake.as_mut().map(|pending| pending.as_mut().poll(cx))
        else {
            return;
        };
        self.handshake = None;
        if let Err(error) = result {
            self.connection.abandon();
            self.note_failure(&error);
        }
    }

    fn note_failure(&self, error: &str) {
        tracing::debug!(client = %self.address, "a ZooKeeper request failed: {error}");
    }

    fn poll_action(&mut self, cx: &mut Context<'_>) {
        let Some(Poll::Ready(Performed { result, trace })) =
            self.pending.as_mut().map(|pending| pending.as_mut().poll(cx))
        else {
            return;
        };
        self.pending = None;
        self.requests.action_ended(trace, sender(self.address, &self.login));
        self.connection.complete(result.is_ok());
        match result {
            Ok(None) => {}
            Ok(Some(caller)) => self.login.accept(caller),
            Err(error) => self.note_failure(&error),
        }
    }

    fn refresh_rights(&mut self) -> Result<(), End> {
        match self.login.refresh(self.service) {
            Refresh::Unchanged => {}
            Refresh::Rights(rights) => self.connection.set_user(self.login.user().map(str::to_owned), rights),
            Refresh::Reconnect => return Err(End::LoginChanged),
        }
        Ok(())
    }

    fn poll_input(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        while self.connection.wants_input() {
            match self.receive_packet() {
                // The client would read old data, with a session that the leader keeps alive.
                Ok(Some(Packet::Other)) if self.service.is_stalled() => {
                    return Err(io::Error::other("the replica has stalled"));
                }
                Ok(Some(_)) => continue,
                Ok(None) => {}
                Err(error) => {
                    self.service.counters.malformed.add(1);
                    self.service.counters.failed_connections.add(failures::MALFORMED);
                    let (keyspace, client) = (&self.service.name, self.address);
                    tracing::warn!(keyspace, %client, "closing a ZooKeeper connection after a malformed packet: {error}");
                    self.connection.finish();
                    break;
                }
            }
            if self.drains != self.service.drains() {
                sim_hooks::reached!("a connection drains while a request is under way", if self.pending.is_some());
                self.connection.finish();
                break;
            }
            match self.driver.poll_input(cx)? {
                // What it has sent would run when a leader appears, after what it has since done elsewhere.
                Poll::Ready(0) if !self.service.is_serving() => {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                Poll::Ready(0) => self.end_input()?,
                Poll::Ready(count) => self.service.counters.bytes_received.add(count as u64),
                Poll::Pending => break,
            }
        }
        Ok(())
    }

    /// Under overload its requests are dropped, since they would delay the clients that still wait. ZooKeeper drops such requests too.
    fn end_input(&mut self) -> io::Result<()> {
        let has_session = self.connection.timeout_ms() > 0;
        self.has_given_up = !has_session || self.pending.is_some() || self.connection.queued_bytes() > 0;
        if self.service.store.node().is_lagging() {
            serving::lifecycle::count_abandoned_writes(self.pending.is_some().into());
            sim_hooks::reached!("a ZooKeeper client leaves an overloaded member");
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.connection.finish();
        Ok(())
    }

    /// `None` unless the input had a whole packet.
    fn receive_packet(&mut self) -> Result<Option<Packet>, Malformed> {
        let Some(packet) =
            self.connection.split_packet(self.driver.input_mut(), self.settings.packet_bytes_max)?
        else {
            return Ok(None);
        };
        if packet.len() > KEPT_BYTES_MAX {
            self.driver.shrink_input();
        }
        self.is_heard = true;
        let request = self.connection.receive(&packet)?;
        self.requests.arrived(
            request.as_ref().map_or(CONNECT, Request::name),
            &packet,
            self.driver.round().since_boot(),
        );
        if let Some(path) = request.as_ref().and_then(path_of) {
            self.service.store.node().metrics().traffic.record(path.as_bytes());
        }
        let kind = if matches!(request, Some(Request::Ping)) { Packet::Ping } else { Packet::Other };
        match request {
            Some(ref request @ Request::Write(ref write)) => {
                self.connection.set_quota(self.service.store.quota_for(write));
                self.batch_name = Some(self.batch_name.map_or(request.name(), |_| "pipeline"));
            }
            Some(Request::Read(Read::GetData { path, .. } | Read::GetChildren { path, .. })) => {
                self.service.host.users().access_log().read(self.login.client(), path.as_bytes(), 1);
            }
            _ => {}
        }
        Ok(Some(kind))
    }

    fn start(&mut self, action: Action) -> Pending<'a> {
        let service = self.service;
        match action {
            Action::Propose(command) => {
                let (name, covered) = match &command {
                    Command::Batch(batch) => {
                        (self.batch_name.take().unwrap_or("pipeline"), Covered::Batch { xids: batch.xids() })
                    }
                    _ => (CONNECT, Covered::Named(CONNECT)),
                };
                self.traced(name, covered, async move {
                    let admitted = service.host.users_check().admit(service.store.node()).await;
                    admitted.map_err(|error| error.to_string())?;
                    let started = Instant::now();
                    let result = service.store.propose(&command).await;
                    service.counters.write_duration.record(started.elapsed());
                    result.map(|_| None).map_err(|error| error.to_string())
                })
            }
            Action::Read(read) => Box::pin(async move {
                service.store.answer(read).await;
                Performed { result: Ok(None), trace: None }
            }),
            Action::Sync => {
                let barrier = async move { service.store.barrier().await.map(|()| None) };
                self.traced("sync", Covered::Named("sync"), barrier)
            }
            Action::LogIn(secret) => {
                let check = self.login.check(service, secret);
                self.traced("auth", Covered::Named("auth"), check)
            }
        }
    }

    fn traced<E: ToString>(
        &mut self,
        name: &'static str,
        covered: Covered,
        action: impl Future<Output = Result<Option<Caller>, E>> + Send + 'a,
    ) -> Pending<'a> {
        self.requests.action_began(covered);
        let address = self.address.ip();
        let keyspace = &self.service.name;
        Box::pin(async move {
            let mut span = Span::server(PROTOCOL, name);
            let result = span.scope(pin!(action)).await;
            let result = result.map_err(|error| error.to_string()).inspect_err(|error| span.fail(error));
            let mut trace = None;
            span.end_with(|own, _| {
                own.attributes.push(("keyspace".into(), keyspace.clone()));
                own.attributes.push(("client".into(), address.to_canonical().to_string()));
                trace = Some(own.trace_id);
            });
            Performed { result, trace }
        })
    }

    /// Returns whether it has written a whole buffer, so that there may be more to answer.
    fn poll_output(&mut self, cx: &mut Context<'_>, now: types::Time) -> Result<bool, End> {
        let capacity = self.output.bytes.capacity();
        let status = self.connection.take_output(now, cx.waker(), &mut self.output);
        if self.output.bytes.capacity() != capacity {
            self.returned_capacity = capacity;
        }
        self.count_output();
        if let Some(user) = self.output.sasl_user.take() {
            self.login.accept_sasl(user);
        }
        if status == Status::AwaitsRenewal {
            self.service.renewal_wanted.notify_one();
        }
        let has_output = !self.output.bytes.is_empty();
        let is_sent = self.driver.poll_send(cx, &mut self.output.bytes)?.is_ready();
        if is_sent {
            self.output.bytes.shrink_to(KEPT_BYTES_MAX);
        }
        match status {
            Status::Closed(reason) if is_sent => Err(End::Closed(reason)),
            _ => Ok(has_output && is_sent),
        }
    }

    fn count_output(&mut self) {
        let counters = &self.service.counters;
        if self.output.packets > 0 {
            counters.sent.add(std::mem::take(&mut self.output.packets));
            counters.bytes_sent.add(self.output.bytes.len() as u64);
        }
        if let Some(path) = self.output.over_quota.take()
            && !std::mem::replace(&mut self.has_logged_quota, true)
        {
            tracing::warn!(keyspace = self.service.name, client = %self.address, path, "a ZooKeeper quota is exceeded");
        }
        if !self.output.replies.is_empty() {
            let now = RoundTime::now().since_boot();
            for reply in self.output.replies.drain(..) {
                self.requests.answered(reply, now, sender(self.address, &self.login));
            }
        }
        for operation in self.output.denied.drain(..) {
            self.service.host.users().access_log().denied(self.login.client(), PROTOCOL, operation);
        }
    }

    fn log(&self, end: &End) {
        use CloseReason::{
            AuthFailed, ClientAhead, SaslFailed, SaslRequired, TooManyWatches, TooMuchOutput, UnknownOpcode,
        };
        let (keyspace, client) = (&self.service.name, self.address);
        match end {
            End::Closed(
                reason @ (AuthFailed | ClientAhead | SaslFailed | SaslRequired | TooManyWatches
                | TooMuchOutput | UnknownOpcode(_)),
            ) => {
                tracing::warn!(keyspace, %client, "closed a ZooKeeper connection: {reason}");
            }
            End::Closed(reason) => {
                tracing::debug!(keyspace, %client, "closed a ZooKeeper connection: {reason}")
            }
            End::Broken(error) => tracing::debug!(keyspace, %client, "a ZooKeeper connection broke: {error}"),
            End::Silent => tracing::debug!(keyspace, %client, "closed a silent ZooKeeper connection"),
            End::LoginChanged => {
                tracing::debug!(keyspace, %client, "closed a ZooKeeper connection: it must log in again")
            }
        }
    }
}

fn sender(address: SocketAddr, login: &Login) -> serving::requests::Client<'_> {
    serving::requests::Client { address: address.ip(), name: login.user().unwrap_or_default() }
}

/// The node that a request reads or writes; the first one of a transaction.
fn path_of<'r>(request: &'r Request<'_>) -> Option<&'r str> {
    let operation = match request {
        Request::Read(
            Read::Exists { path, .. } | Read::GetData { path, .. } | Read::GetChildren { path, .. },
        ) => return Some(path),
        Request::Write(Write::Single(operation)) => operation,
        Request::Write(Write::Multi(operations)) => operations.first()?,
        _ => return None,
    };
    Some(match operation {
        Operation::Create(create) => &create.path,
        Operation::Delete { path, .. } | Operation::SetData { path, .. } | Operation::Check { path, .. } => {
            path
        }
    })
}
