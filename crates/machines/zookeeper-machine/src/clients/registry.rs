//! All connections of a member.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::Waker;

use types::{Time, planted};

use super::link::{CloseReason, Link};
use super::moves::Move;
use super::read::Lookup;
use super::read_only::Access;
use super::watches::{Kinds, Watches};
use crate::data::{CONFIG, Change, Credentials, State};
use crate::planted::Bugs;
use crate::protocol::{
    ConnectRequest, ConnectResponse, Encode, ErrorCode, EventKind, PING_XID, Read, Request, SessionId, Write,
    permission,
};
use crate::renewal::{Claim, ConnectionId, Renewal};

/// A connection is closed if it is to get more while this much is unsent.
const OUTPUT_BYTES_MAX: usize = 128 << 20;

/// Of one connection: about a million watches.
const WATCH_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, Default)]
pub(crate) struct Clients {
    pub(crate) links: BTreeMap<ConnectionId, Link>,
    pub(crate) watches: Watches,
    by_session: BTreeSet<Claim>,
    pub(crate) moves: BTreeMap<ConnectionId, Move>,
    /// For the next renewal. A connection stays listed when it ends.
    heard: Vec<Claim>,
    /// To be woken once the lock is released.
    pub(crate) wakers: Vec<Waker>,
    pub(crate) events_sent: u64,
    /// What clients read in `/zookeeper/config`.
    pub(crate) ensemble: Arc<str>,
    pub(crate) access: Access,
    pub(crate) bugs: Bugs,
    /// Empty unless a bug is planted.
    #[cfg(development)]
    late_changes: Vec<Change>,
}

impl Clients {
    /// A connection that may be given more output.
    pub(crate) fn open_link(&mut self, connection: ConnectionId) -> Option<&mut Link> {
        if self.links.get(&connection)?.output.bytes.len() > OUTPUT_BYTES_MAX {
            self.abort(connection, CloseReason::TooMuchOutput);
        }
        self.links.get_mut(&connection).filter(|link| link.closed.is_none())
    }

    pub(crate) fn remove(&mut self, connection: ConnectionId) {
        self.watches.remove_all(connection);
        self.moves.remove(&connection);
        if let Some(link) = self.links.remove(&connection) {
            self.by_session.remove(&Claim { session: link.info.session, connection });
        }
    }

    /// Ends a connection after the output that it has.
    pub(crate) fn close(&mut self, connection: ConnectionId, reason: CloseReason) {
        self.watches.remove_all(connection);
        if let Some(link) = self.links.get_mut(&connection) {
            link.closed.get_or_insert(reason);
            self.wakers.extend(link.waker.take());
        }
    }

    /// Ends a connection, and drops its output.
    pub(crate) fn abort(&mut self, connection: ConnectionId, reason: CloseReason) {
        if let Some(link) = self.links.get_mut(&connection).filter(|link| link.closed.is_none()) {
            link.output = Default::default();
        }
        self.close(connection, reason);
    }

    pub(crate) fn abort_all(&mut self, reason: CloseReason) {
        for connection in self.links.keys().copied().collect::<Vec<_>>() {
            self.abort(connection, reason);
        }
    }

    /// Ends the connections that have a watch, or no session yet.
    pub(crate) fn abort_waiting(&mut self) {
        let waiting = self
            .links
            .iter()
            .filter(|(id, link)| link.info.session == 0 || self.watches.size_bytes_of(**id) > 0);
        for connection in waiting.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.abort(connection, CloseReason::Unavailable);
        }
    }

    /// Answers a handshake, if it came through this member, and retires the session's other connections.
    pub(crate) fn greet(&mut self, connection: ConnectionId, response: ConnectResponse) {
        self.retire_others(connection, response.session);
        match self.moves.remove(&connection).is_some_and(|it| it.is_greeted()) {
            false => self.send_greeting(connection, response),
            true if response.session == 0 => self.close(connection, CloseReason::UnknownSession),
            true => self.wake(connection),
        }
    }

    pub(super) fn wake(&mut self, connection: ConnectionId) {
        self.wakers.extend(self.links.get_mut(&connection).and_then(|link| link.waker.take()));
    }

    pub(super) fn retire_others(&mut self, connection: ConnectionId, session: SessionId) {
        let is_here = self.links.contains_key(&connection);
        for old in self.connections_of(session) {
            planted!(AcceptsMovedSession in self.bugs => break);
            // A connection that was greeted early has its own entry still to come, so it is not an old one.
            if self.moves.contains_key(&old) {
                continue;
            }
            self.watches.remove_all(old);
            match self.links.get_mut(&old) {
                Some(link) if !is_here => link.is_moved = true,
                _ => self.abort(old, CloseReason::SessionMoved),
            }
        }
    }

    pub(super) fn send_greeting(&mut self, connection: ConnectionId, response: ConnectResponse) {
        let is_read_only = self.access != Access::ReadWrite;
        let Some(link) = self.open_link(connection) else { return };
        link.output.packets += 1;
        let start = link.output.bytes.len();
        response.encode(link.has_read_only_flag.then_some(is_read_only), &mut link.output.bytes);
        let bytes = link.output.bytes.len() - start;
        link.output.replies.push(super::ReplySummary { name: "connect", bytes, error: None });
        if response.session == 0 {
            return self.close(connection, CloseReason::UnknownSession);
        }
        (link.info.session, link.info.timeout_ms) = (response.session, response.timeout_ms.cast_unsigned());
        self.by_session.insert(Claim { session: response.session, connection });
        self.hear(connection);
    }

    pub(crate) fn end_session(&mut self, session: SessionId) {
        for connection in self.connections_of(session) {
            self.close(connection, CloseReason::SessionEnded);
        }
    }

    /// Sends the events of a transaction.
    pub(crate) fn notify(&mut self, changes: Vec<Change>) {
        planted!(EventsAreLate in self.bugs =>
            let changes = std::mem::replace(&mut self.late_changes, changes));
        for Change { kind, path, zxid, acl } in changes {
            for connection in self.watches.trigger(kind, &path) {
                let Some(link) = self.open_link(connection) else { continue };
                let credentials = &link.credentials;
                if credentials
                    .rights
                    .check_read(&path)
                    .and_then(|()| credentials.check_acl(&acl, permission::READ))
                    .is_ok()
                {
                    link.event(kind, &path, zxid);
                    let waker = link.waker.take();
                    self.wakers.extend(waker);
                    self.events_sent += 1;
                }
            }
        }
    }

    /// Changes what clients read in `/zookeeper/config`, and tells those who watch it. Everybody may read it.
    pub(crate) fn set_ensemble(&mut self, text: &str) {
        if *std::mem::replace(&mut self.ensemble, text.into()) == *text {
            return;
        }
        for connection in self.watches.trigger(EventKind::DataChanged, CONFIG) {
            let Some(link) = self.open_link(connection) else { continue };
            link.event(EventKind::DataChanged, CONFIG, None);
            let waker = link.waker.take();
            self.wakers.extend(waker);
            self.events_sent += 1;
        }
    }

    /// Answers a request that does not change the replicated state, or that is refused before it could.
    pub(crate) fn answer(
        &mut self,
        state: &State,
        connection: ConnectionId,
        xid: i32,
        request: &Request<'_>,
    ) {
        let is_read_only = self.access != Access::ReadWrite;
        let Some(link) = self.open_link(connection) else { return };
        let (name, zxid) = (request.name(), state.zxid);
        let (code, reason) = match request {
            _ if link.is_moved => (ErrorCode::SessionMoved, CloseReason::SessionMoved),
            Request::Read(_) | Request::Write(_) | Request::Sync { .. } if link.lacks_sasl() => {
                (ErrorCode::SaslRequired, CloseReason::SaslRequired)
            }
            Request::Read(read) => return self.read(state, connection, xid, read),
            Request::Write(Write::CloseSession) if is_read_only => {
                link.reply(name, xid, zxid, |_| Ok(()));
                return self.close(connection, CloseReason::SessionEnded);
            }
            Request::Write(_) if is_read_only => {
                return link.reply(name, xid, zxid, |_| Err(ErrorCode::NotReadOnly));
            }
            Request::Write(_) => return link.reply(name, xid, zxid, |_| Err(ErrorCode::NoAuth)),
            Request::Sync { path } => {
                let login = link.credentials.rights.check_login();
                return link.reply(name, xid, zxid, |out| login.map(|()| out.string(path)));
            }
            Request::Ping => return link.reply(name, PING_XID, zxid, |_| Ok(())),
            Request::Auth { scheme, secret } if link.authenticate(scheme, *secret) => {
                return link.reply(name, xid, 0, |_| Ok(()));
            }
            Request::Sasl { token } => match link.continue_sasl(token) {
                Some(answer) => {
                    return link.reply(name, xid, 0, |out| {
                        out.string(&answer);
                        Ok(())
                    });
                }
                None if link.settings.requires_sasl => (ErrorCode::SaslRequired, CloseReason::SaslFailed),
                None => (ErrorCode::AuthFailed, CloseReason::SaslFailed),
            },
            Request::Auth { .. } => (ErrorCode::AuthFailed, CloseReason::AuthFailed),
            Request::Unknown(opcode) => (ErrorCode::Unimplemented, CloseReason::UnknownOpcode(*opcode)),
        };
        // These carry the placeholders that ZooKeeper sends for a zxid.
        link.reply(name, xid, if code == ErrorCode::Unimplemented { -1 } else { 0 }, |_| Err(code));
        self.close(connection, reason);
    }

    /// Sets the watch of a long read, and keeps a place for its reply. `None` if it is not to run.
    pub(crate) fn reserve_reply(
        &mut self,
        state: &State,
        connection: ConnectionId,
        xid: i32,
        request: &Request<'_>,
    ) -> Option<Arc<Credentials>> {
        let link = self.open_link(connection)?;
        if link.is_moved {
            self.answer(state, connection, xid, request);
            return None;
        }
        link.output.reserved_at = Some(link.output.bytes.len());
        let credentials = link.credentials.clone();
        if let Request::Read(Read::GetChildren { path, watch: true, .. }) = request
            && state.tree.nodes().read(&credentials, path, permission::READ).is_ok()
        {
            self.watches.add(connection, path, Kinds::CHILDREN);
        }
        Some(credentials)
    }

    fn read(&mut self, state: &State, connection: ConnectionId, xid: i32, read: &Read<'_>) {
        let Some(link) = self.links.get_mut(&connection) else { return };
        let (claim, credentials) =
            (Claim { session: link.info.session, connection }, link.credentials.clone());
        let mut lookup = Lookup {
            tree: &state.tree,
            watches: &mut self.watches,
            claim,
            credentials: &credentials,
            exists_checks_acl: state.is_current,
            ensemble: &self.ensemble,
        };
        if let Read::SetWatches(set) = read {
            let missed = lookup.restore_watches(set, state.fork_zxid);
            planted!(ForgetsMissedEvents in self.bugs => let missed = Vec::new());
            self.events_sent += missed.len() as u64;
            missed.into_iter().for_each(|(kind, path)| link.event(kind, path, None));
        }
        link.reply(read.name(), xid, state.zxid, |out| lookup.execute(read, out));
        if self.watches.size_bytes_of(connection) > WATCH_BYTES_MAX {
            self.abort(connection, CloseReason::TooManyWatches);
        }
    }

    /// Notes that a connection's client is alive.
    pub(crate) fn hear(&mut self, connection: ConnectionId) {
        if let Some(link) = self.links.get_mut(&connection)
            && link.info.session != 0
            && self.access == Access::ReadWrite
            && !std::mem::replace(&mut link.lease.is_heard, true)
        {
            self.heard.push(Claim { session: link.info.session, connection });
        }
    }

    /// Notes that a client without a connection is alive, if it knows its session's password.
    pub(crate) fn hear_handshake(&mut self, state: &State, request: &ConnectRequest) {
        if let Some((session, password)) = state.sessions.get(&request.session).zip(request.password)
            && crate::machine::is_same(&session.password, &password)
            && self.access == Access::ReadWrite
        {
            self.heard.push(Claim { session: request.session, connection: session.owner });
        }
    }

    pub(crate) fn take_renewal(&mut self, state: &State, now: Time) -> Option<Renewal> {
        let mut claims = std::mem::take(&mut self.heard);
        claims.extend(self.ordered_claims());
        let old_claims =
            claims.iter().filter_map(|claim| Some((*claim, self.old_claim(state, *claim)?))).collect();
        for claim in &claims {
            if let Some(link) = self.links.get_mut(&claim.connection) {
                (link.lease.is_heard, link.lease.is_unconfirmed) = (false, true);
            }
        }
        (!claims.is_empty()).then_some(Renewal { claims, old_claims, taken: now })
    }

    /// A refused connection stays unconfirmed: the entry that ends or moves its session is on its way.
    pub(crate) fn confirm(&mut self, renewal: &Renewal, refused: &BTreeSet<Claim>) {
        let is_renewed = |claim: &&Claim| {
            !refused.contains(claim)
                || renewal.old_claims.get(claim).is_some_and(|old| !refused.contains(old))
        };
        for claim in renewal.claims.iter().filter(is_renewed) {
            self.note_move_renewed(claim.connection);
            let Some(link) = self.links.get_mut(&claim.connection) else { continue };
            link.lease.renewed = link.lease.renewed.max(renewal.taken);
            link.lease.is_unconfirmed = false;
            if !link.output.bytes.is_empty() {
                self.wakers.extend(link.waker.take());
            }
        }
    }

    fn connections_of(&self, session: SessionId) -> Vec<ConnectionId> {
        let [first, last] = [u64::MIN, u64::MAX].map(|id| Claim { session, connection: ConnectionId(id) });
        self.by_session.range(first..=last).map(|claim| claim.connection).collect()
    }
}
