//! One client's connection: it decides what is executed here and now, and what goes through the log.
//!
//! A driver passes packets to [`Connection::receive`], and calls [`Connection::step`] and [`Connection::take_output`] after every input.
//! When `step` returns an action, the driver performs it and calls [`Connection::complete`].

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Waker;

use bytes::{Bytes, BytesMut};
use types::{Time, planted};

use crate::clients::{Access, CloseReason, Link, Move, Output, Status};
use crate::command::{Batch, Command, Connect};
use crate::data::{Credentials, Nodes, Rights, certain_failure};
use crate::long_read::{LongRead, is_long, may_be_long, reply_bytes};
use crate::protocol::{
    ConnectRequest, Decoder, ErrorCode, Malformed, PING_XID, Password, Read, Request, Write, opcode,
    split_packet_within,
};
use crate::renewal::{Claim, ConnectionId};
use crate::replica::{Replica, Shared};
use crate::sasl;
use crate::settings::Settings;

/// While this much waits, the driver should read no more.
const QUEUE_REQUESTS_MAX: usize = 4_096;
const QUEUE_BYTES_MAX: usize = 4 << 20;

/// A batch ends with the request that reaches one of these.
const BATCH_REQUESTS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 512 << 10;

/// Reads in a batch are answered whether or not the client takes its replies. So beyond the first few, their replies are estimated and
/// bounded. Another client may enlarge the nodes meanwhile; then only the limit of a connection's output applies.
const BATCH_READS_FREE: usize = 32;
const BATCH_REPLY_BYTES_MAX: usize = 4 << 20;

/// ZooKeeper's C client restores all its watches in one packet. If that is refused, it reconnects for ever.
const SET_WATCHES_BYTES_MAX: usize = 16 << 20;

/// Other reads wait while this much output has not been taken.
const OUTPUT_BYTES_PAUSE: usize = 256 << 10;

/// What a connection starts with.
#[derive(Clone, Debug)]
pub struct ConnectionSettings {
    /// Its id.
    pub id: ConnectionId,
    /// Random bytes, in case it opens a session.
    pub password: Password,
    /// The client's address.
    pub address: SocketAddr,
    /// What the client has proved so far.
    pub credentials: Credentials,
    /// The keyspace's quota.
    pub quota_bytes: u64,
}

/// What a connection waits for before it goes on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Replicate this command, and wait until this member has applied it.
    Propose(Command),
    /// Wait until this member has applied every write that has been acknowledged.
    Sync,
    /// The client has sent `user:password`. If that is a user of the cluster, call [`Connection::set_user`].
    LogIn(String),
    /// Pass this to [`Replica::answer`], on a thread that may be busy for long.
    Read(LongRead),
}

/// See the module's description. Dropping it removes its watches; its session goes on.
#[derive(Debug)]
pub struct Connection {
    replica: Replica,
    id: ConnectionId,
    password: Password,
    quota_bytes: u64,
    handshake: Handshake,
    queue: VecDeque<Queued>,
    queued_bytes: usize,
    /// They do not wait behind an action.
    pings: usize,
    /// Packets since the last step.
    received: u64,
    is_busy: bool,
    is_finishing: bool,
    /// It has sent a read or a write. A client restores its watches before those.
    has_begun_work: bool,
}

#[derive(Clone, Copy, Debug)]
enum Handshake {
    Awaited,
    Received(ConnectRequest),
    Proposed,
    /// The driver no longer waits for it.
    Done,
}

#[derive(Debug)]
struct Queued {
    packet: Bytes,
    route: Route,
    /// An [`Action::Sync`] has begun since this write came to the front of the queue.
    is_synced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Route {
    Write,
    Close,
    /// Answered by this member, at once or between the writes of a batch.
    Read,
    /// The same, unless it turns out to be long.
    Scan,
    Sync,
    Digest,
    /// Answered by this member, and never part of a batch.
    Alone,
}

impl Connection {
    /// A connection that awaits its handshake.
    pub fn open(replica: &Replica, settings: ConnectionSettings) -> Connection {
        let ConnectionSettings { id, password, address, credentials, quota_bytes } = settings;
        replica.lock().clients.links.insert(id, Link::new(address, credentials, sasl::nonce(&password)));
        Connection {
            replica: replica.clone(),
            id,
            password,
            quota_bytes,
            handshake: Handshake::Awaited,
            queue: VecDeque::new(),
            queued_bytes: 0,
            pings: 0,
            received: 0,
            is_busy: false,
            is_finishing: false,
            has_begun_work: false,
        }
    }

    /// Replaces the default settings. Call it before the handshake.
    pub fn configure(&mut self, settings: Arc<Settings>) {
        if let Some(link) = self.replica.lock().clients.links.get_mut(&self.id) {
            link.settings = settings;
        }
    }

    /// The timeout of its session; 0 before the handshake.
    pub fn timeout_ms(&self) -> u32 {
        self.replica.lock().clients.links.get(&self.id).map_or(0, |link| link.info.timeout_ms)
    }

    /// Whether the driver should read more packets.
    pub fn wants_input(&self) -> bool {
        !self.is_finishing && self.queued() < QUEUE_REQUESTS_MAX && self.queued_bytes < QUEUE_BYTES_MAX
    }

    /// The size of the requests that have not been started.
    pub fn queued_bytes(&self) -> usize {
        self.queued_bytes
    }

    /// The memory of the queue itself, however few requests it holds.
    pub fn queue_capacity_bytes(&self) -> usize {
        self.queue.capacity() * size_of::<Queued>()
    }

    /// Frees the unused capacity of the queue, and of the output that has not been taken.
    pub fn shrink_buffers(&mut self) {
        self.queue.shrink_to(2 * self.queue.len());
        if let Some(link) = self.replica.lock().clients.links.get_mut(&self.id) {
            link.output.bytes.shrink_to(2 * link.output.bytes.len());
            link.output.replies.shrink_to(2 * link.output.replies.len());
        }
    }

    /// How many requests have not been started.
    fn queued(&self) -> usize {
        self.queue.len() + self.pings
    }

    /// Takes the first packet from what the client has sent; `None` if it is not complete yet. The `setWatches` that follows a
    /// handshake may exceed `bytes_max`.
    ///
    /// # Errors
    /// Its length is out of range.
    pub fn split_packet(&self, input: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>, Malformed> {
        split_packet_within(input, bytes_max).or_else(|too_long| {
            let mut header = Decoder::new(input);
            // The length, the xid and the opcode. They may arrive apart.
            let code = header.int().and_then(|_| header.int()).and_then(|_| header.int());
            let may_restore = matches!(code, Ok(opcode::SET_WATCHES | opcode::SET_WATCHES2) | Err(_));
            if may_restore && !self.has_begun_work && !matches!(self.handshake, Handshake::Awaited) {
                split_packet_within(input, bytes_max.max(SET_WATCHES_BYTES_MAX))
            } else {
                Err(too_long)
            }
        })
    }

    /// Queues a packet, without the length in front. Returns its request, unless it is the handshake.
    ///
    /// # Errors
    /// It is malformed, and is dropped. Call [`finish`](Connection::finish).
    pub fn receive<'p>(&mut self, packet: &'p Bytes) -> Result<Option<Request<'p>>, Malformed> {
        if matches!(self.handshake, Handshake::Awaited) {
            self.handshake = Handshake::Received(ConnectRequest::decode(packet)?);
            self.received += 1;
            return Ok(None);
        }
        let (_, request) = Request::decode(packet)?;
        self.received += 1;
        let route = match &request {
            Request::Ping => {
                self.pings += 1;
                return Ok(Some(request));
            }
            Request::Write(Write::CloseSession) => Route::Close,
            Request::Write(_) => Route::Write,
            Request::Read(read) if may_be_long(read) => Route::Scan,
            Request::Read(_) => Route::Read,
            Request::Sync { .. } => Route::Sync,
            Request::Auth { scheme, .. } if scheme == "digest" => Route::Digest,
            Request::Auth { .. } | Request::Sasl { .. } | Request::Unknown(_) => Route::Alone,
        };
        self.has_begun_work |= matches!(route, Route::Write | Route::Read | Route::Scan)
            && !matches!(request, Request::Read(Read::SetWatches(_)));
        self.queued_bytes += packet.len();
        self.queue.push_back(Queued { packet: packet.clone(), route, is_synced: false });
        Ok(Some(request))
    }

    /// No more packets will come. The connection closes once those before are answered.
    pub fn finish(&mut self) {
        self.is_finishing = true;
    }

    /// Answers what can be answered now, and returns the next action unless one is under way.
    pub fn step(&mut self, now: Time) -> Option<Action> {
        let has_work = !self.is_busy && (!self.queue.is_empty() || self.is_finishing);
        if !has_work && self.received == 0 && self.pings == 0 {
            return None;
        }
        let replica = self.replica.clone();
        let shared = &mut *replica.lock();
        let link = shared.clients.open_link(self.id)?;
        let (received, queued) = (std::mem::take(&mut self.received), self.queue.len());
        link.info.received += received;
        if received > 0 {
            link.info.activity.awaited_since.get_or_insert(now);
        }
        let has_session = link.info.session != 0;
        let action = match self.handshake {
            Handshake::Received(request) => {
                let connect = self.connect(request, link, now);
                if shared.clients.access == Access::ReadWrite {
                    if connect.session != 0 {
                        shared.clients.moves.insert(self.id, Move::new(connect.clone(), now));
                    }
                    Some(Action::Propose(Command::Connect(connect)))
                } else {
                    shared.clients.greet_read_only(&shared.state, &connect, request.read_only == Some(true));
                    self.advance(shared)
                }
            }
            _ if self.is_busy => {
                planted!(ReadOvertakesWrite in shared.clients.bugs =>
                    if has_session { self.overtake(shared) });
                None
            }
            _ => self.advance(shared),
        };
        if has_session {
            for _ in 0..std::mem::take(&mut self.pings) {
                shared.clients.answer(&shared.state, self.id, PING_XID, &Request::Ping);
            }
        }
        // Progress counts too: while the queue is full, the client's pings are not read.
        if received > 0 || self.queue.len() < queued {
            shared.clients.hear(self.id);
        }
        if let Some(link) = shared.clients.links.get_mut(&self.id) {
            link.info.queued = self.queue.len();
        }
        self.is_busy |= action.is_some();
        if self.is_finishing && !self.is_busy && self.queue.is_empty() {
            shared.clients.close(self.id, CloseReason::EndOfInput);
        }
        action
    }

    /// The action has ended. If it failed or its outcome is unknown, the connection closes: SessionOrder.
    pub fn complete(&mut self, has_succeeded: bool) {
        (self.is_busy, self.handshake) = (false, Handshake::Done);
        if !has_succeeded {
            self.abandon();
        }
    }

    /// Returns true, once, if the handshake has been answered while its proposal is still under way ([`Replica::preview`]). The driver
    /// must then let that proposal go on beside further actions. It does not [`complete`](Connection::complete) it, but calls
    /// [`abandon`](Connection::abandon) if it fails.
    pub fn detach_handshake(&mut self) -> bool {
        let is_detached = matches!(self.handshake, Handshake::Proposed)
            && self.is_busy
            && self.replica.lock().clients.moves.get(&self.id).is_some_and(Move::is_greeted);
        if is_detached {
            self.complete(true);
        }
        is_detached
    }

    /// Takes this member's epoch. While a detached handshake is under way, call it before each [`step`](Connection::step).
    pub fn note_epoch(&mut self, epoch: u64) {
        if let Some(it) = self.replica.lock().clients.moves.get_mut(&self.id) {
            it.note_epoch(epoch);
        }
    }

    /// Closes the connection, because a proposal has failed or its outcome is unknown.
    pub fn abandon(&mut self) {
        self.replica.lock().clients.abort(self.id, CloseReason::Unavailable);
    }

    /// Changes the quota of the writes that have not been started. With 0, large ones do not even reach the log.
    pub fn set_quota(&mut self, bytes: u64) {
        self.quota_bytes = bytes;
    }

    /// The replica that answers its long reads.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Changes the cluster user, or what it may do.
    pub fn set_user(&mut self, user: Option<String>, rights: Rights) {
        if let Some(link) = self.replica.lock().clients.links.get_mut(&self.id) {
            let credentials = Arc::make_mut(&mut link.credentials);
            (credentials.user, credentials.rights) = (user, rights);
        }
    }

    /// If `output` has no bytes, replaces it by what is to be sent next. `waker` is woken when an event or a close comes from elsewhere.
    pub fn take_output(&mut self, now: Time, waker: &Waker, output: &mut Output) -> Status {
        let mut shared = self.replica.lock();
        let link = shared.clients.links.get_mut(&self.id).expect("a link lives as long as its connection");
        link.waker.get_or_insert_with(|| waker.clone()).clone_from(waker);
        if link.output.reserved_at.is_some() {
            return Status::Open;
        }
        if link.output.bytes.is_empty() {
            return link.closed.map_or(Status::Open, Status::Closed);
        }
        if link.must_hold_output(now) && !link.is_moved {
            return Status::AwaitsRenewal;
        }
        if !output.bytes.is_empty() {
            return Status::Open;
        }
        output.packets = 0;
        output.denied.clear();
        output.replies.clear();
        std::mem::swap(output, &mut link.output);
        link.info.sent += output.packets;
        link.info.activity.respond(now);
        link.closed.map_or(Status::Open, Status::Closed)
    }

    fn connect(&mut self, request: ConnectRequest, link: &mut Link, now: Time) -> Connect {
        self.handshake = Handshake::Proposed;
        link.has_read_only_flag = request.read_only.is_some();
        (link.lease.renewed, link.info.activity.established) = (now, now);
        Connect {
            connection: self.id,
            session: request.session,
            // The random password is that of no existing session.
            password: request.password.filter(|_| request.session != 0).unwrap_or(self.password),
            timeout_ms: request
                .timeout_ms
                .max(link.settings.timeout_ms_min)
                .min(link.settings.timeout_ms_max)
                .cast_unsigned(),
            last_zxid: request.last_zxid,
        }
    }

    /// Answers requests from the front of the queue until one needs an action.
    fn advance(&mut self, shared: &mut Shared) -> Option<Action> {
        let is_read_only = shared.clients.access != Access::ReadWrite;
        let early_reads = shared.clients.moves.get(&self.id).map(Move::may_read);
        loop {
            let link = shared
                .clients
                .open_link(self.id)
                .filter(|link| link.output.bytes.len() < OUTPUT_BYTES_PAUSE)?;
            let (next, has_rights) = (self.queue.front_mut()?, link.credentials.rights != Rights::Nothing);
            let nodes = shared.state.tree.nodes();
            match next.route {
                _ if link.is_moved => {}
                // The session's move to this connection has not been applied yet.
                Route::Write | Route::Close | Route::Sync if early_reads.is_some() => return None,
                Route::Read | Route::Scan if early_reads == Some(false) => return None,
                Route::Write | Route::Scan | Route::Sync if link.lacks_sasl() => {}
                Route::Write | Route::Close if is_read_only => {}
                Route::Write if has_rights => {
                    if let Some((xid, name)) = refused_write(&next.packet, self.quota_bytes) {
                        link.reply(name, xid, shared.state.zxid, |_| Err(ErrorCode::QuotaExceeded));
                        self.pop();
                        continue;
                    }
                    let Some((xid, name, error)) = self.failing_write(nodes, &link.credentials) else {
                        return Some(self.batch(link, nodes));
                    };
                    // A write is linearizable even if it fails, so a state that may be stale gives only a forecast.
                    let next = self.queue.front_mut()?;
                    if !next.is_synced {
                        next.is_synced = true;
                        return Some(Action::Sync);
                    }
                    link.reply(name, xid, shared.state.zxid, |_| Err(error));
                    self.pop();
                    continue;
                }
                Route::Close => return Some(self.batch(link, nodes)),
                Route::Sync if has_rights => {
                    next.route = Route::Alone;
                    return Some(Action::Sync);
                }
                // It holds back the output, so earlier replies leave first.
                Route::Scan if is_long(nodes, &next.packet) => {
                    let packet = link.output.bytes.is_empty().then(|| self.pop())??;
                    return Some(Action::Read(LongRead { connection: self.id, packet }));
                }
                Route::Digest => {
                    next.route = Route::Alone;
                    if let Ok((_, Request::Auth { secret: Some(secret), .. })) = Request::decode(&next.packet)
                    {
                        return Some(Action::LogIn(String::from_utf8_lossy(secret).into()));
                    }
                }
                Route::Write | Route::Read | Route::Scan | Route::Sync | Route::Alone => {}
            }
            self.answer_next(shared);
        }
    }

    /// The xid, name and error of the write at the front of the queue, if it would fail and change nothing.
    fn failing_write(
        &self,
        nodes: &Nodes,
        credentials: &Credentials,
    ) -> Option<(i32, &'static str, ErrorCode)> {
        // Several writes share one entry, which is quicker than a barrier for each.
        if self.queue.iter().skip(1).any(|queued| matches!(queued.route, Route::Write | Route::Close)) {
            return None;
        }
        let Ok((xid, Request::Write(write))) = Request::decode(&self.queue.front()?.packet) else {
            return None;
        };
        let name = write.name();
        Some((xid, name, certain_failure(nodes, credentials, write)?))
    }

    #[cfg(development)]
    fn overtake(&mut self, shared: &mut Shared) {
        while self.queue.front().is_some_and(|next| matches!(next.route, Route::Read | Route::Scan)) {
            self.answer_next(shared);
        }
    }

    fn answer_next(&mut self, shared: &mut Shared) {
        if let Some(packet) = self.pop()
            && let Ok((xid, request)) = Request::decode(&packet)
        {
            shared.clients.answer(&shared.state, self.id, xid, &request);
        }
    }

    /// The writes at the front of the queue, with the reads between them.
    fn batch(&mut self, link: &Link, nodes: &Nodes) -> Action {
        let count = self.batch_len(nodes);
        Action::Propose(Command::Batch(Batch {
            claim: Claim { session: link.info.session, connection: self.id },
            credentials: link.credentials.clone(),
            quota_bytes: self.quota_bytes,
            enforces_quotas: link.settings.enforces_quotas,
            packets: std::iter::from_fn(|| self.pop()).take(count).collect(),
        }))
    }

    /// How many requests the next batch takes. It ends with a write.
    fn batch_len(&self, nodes: &Nodes) -> usize {
        let is_write = |queued: &Queued| matches!(queued.route, Route::Write | Route::Close);
        let last_write = self.queue.iter().take(BATCH_REQUESTS_MAX).rposition(is_write).unwrap_or(0);
        let (mut count, mut bytes, mut written_bytes) = (0, 0, 0);
        let (mut reads, mut replies_bytes) = (0, 0);
        for (position, queued) in self.queue.iter().enumerate().take(last_write + 1) {
            match queued.route {
                Route::Write | Route::Close => {
                    count = position + 1;
                    written_bytes = queued.packet.len().max(written_bytes);
                }
                Route::Scan if is_long(nodes, &queued.packet) => break,
                // A large `setWatches` stays out of the log.
                Route::Read if queued.packet.len() > BATCH_BYTES_MAX => break,
                Route::Read | Route::Scan | Route::Sync if reads < BATCH_READS_FREE => reads += 1,
                Route::Read | Route::Scan | Route::Sync => {
                    replies_bytes += reply_bytes(nodes, &queued.packet, written_bytes)
                }
                Route::Digest | Route::Alone => break,
            }
            bytes += queued.packet.len();
            if queued.route == Route::Close
                || replies_bytes > BATCH_REPLY_BYTES_MAX
                || bytes >= BATCH_BYTES_MAX
            {
                break;
            }
        }
        count
    }

    fn pop(&mut self) -> Option<Bytes> {
        let packet = self.queue.pop_front()?.packet;
        self.queued_bytes -= packet.len();
        Some(packet)
    }
}

/// The xid and name of a write that is refused before the log. A small one may shrink a node, which the machine allows.
fn refused_write(packet: &[u8], quota_bytes: u64) -> Option<(i32, &'static str)> {
    const SMALL_BYTES: usize = 1 << 10;
    let (xid, request) =
        (quota_bytes == 0 && packet.len() > SMALL_BYTES).then(|| Request::decode(packet).ok())??;
    matches!(&request, Request::Write(write) if write.stores_data()).then(|| (xid, request.name()))
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.replica.lock().clients.remove(self.id);
    }
}
