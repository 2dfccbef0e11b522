//! The state machine: applies commands, and answers those that came through this member.

use state_machine::mirror::MirrorChange;
use state_machine::{
    EntryContext, Fatal, Feature, Header, InstallError, Record, Records, StateMachine, Version,
};
use types::planted;

use crate::clients::CloseReason;
use crate::command::{Batch, Command, Connect};
use crate::data::{Change, Import, ImportError, Session, State, Writer};
use crate::protocol::{ConnectResponse, Password, Request, SessionId, Write};
use crate::renewal::Claim;
use crate::replica::{Guard, Replica, Shared};
use crate::snapshot::{Loader, Snapshot};

/// Bounds the pause that one sweep causes. It is ZooKeeper's limit too.
const SWEEP_NODES_MAX: usize = 10_000;

/// An entry deletes so many ephemeral nodes while the replica is locked. Beyond that, pings and reads are answered meanwhile.
pub(crate) const LOCKED_DELETIONS_MAX: usize = 1_000;

/// One replica of a ZooKeeper keyspace.
#[derive(Debug, Default)]
pub struct Machine {
    pub(crate) replica: Replica,
    changes: Changes,
}

/// What happened to sessions, for the leader's timers: each session with its new state, or `None` if it has ended.
#[derive(Debug, Default)]
pub struct Changes(pub(crate) Vec<(SessionId, Option<Session>)>);

impl Machine {
    /// Plants a bug. The timers take it from the machine.
    #[cfg(development)]
    pub fn plant(&mut self, bug: crate::Planted) {
        self.replica.lock().clients.bugs = crate::planted::Bugs(Some(bug));
    }
}

impl StateMachine for Machine {
    type Command = Command;
    /// Clients get their replies through their [`Connection`](crate::Connection).
    type Reply = Result<(), ImportError>;
    type Changes = Changes;
    type Reader = Replica;
    type Snapshot = Snapshot;

    fn apply(
        &mut self,
        at: &EntryContext,
        commands: Vec<Option<Command>>,
        replies: &mut Vec<Self::Reply>,
    ) -> Result<(), Fatal> {
        let shared = self.replica.lock();
        let mut executor = Executor {
            shared,
            changes: &mut self.changes,
            now_ms: at.wall.0,
            version: at.version,
            deleted: 0,
        };
        executor.shared.state.set_version(at.version);
        replies.extend(
            commands.into_iter().map(|command| command.map_or(Ok(()), |command| executor.execute(command))),
        );
        Ok(())
    }

    fn commit(&mut self, header: &Header) -> Result<Changes, Fatal> {
        let Shared { state, clients, .. } = &mut *self.replica.lock();
        state.set_version(header.data_version());
        clients.set_access(header);
        Ok(std::mem::take(&mut self.changes))
    }

    fn reader(&self) -> Replica {
        self.replica.clone()
    }

    fn snapshot(&self, header: &Header) -> Result<Snapshot, Fatal> {
        Ok(Snapshot::new(header.to_record(), &self.replica.lock().state))
    }

    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError> {
        self.replica.drop_nodes();
        let mut loader = Loader::default();
        while let Some(chunk) = records.next_chunk()? {
            chunk.iter().try_for_each(|record| loader.load(record))?;
        }
        let (header, mut state) = loader.finish()?;
        state.is_current = header.data_version().has(Feature::CurrentZooKeeper);
        state.records_forks = header.data_version().has(Feature::ZooKeeperForks);
        let mut shared = self.replica.lock();
        std::mem::swap(&mut shared.state, &mut state);
        shared.dropped = None;
        shared.clients.abort_all(CloseReason::StateReplaced);
        shared.clients.set_access(&header);
        Ok(header)
    }

    fn is_readable(record: &Record) -> bool {
        Loader::is_readable(record)
    }

    fn mirror(&mut self, change: MirrorChange<'_>) -> Result<bool, Fatal> {
        let Shared { state, clients, .. } = &mut *self.replica.lock();
        match change {
            MirrorChange::Clear => {
                *state = State::default();
                clients.abort_all(CloseReason::StateReplaced);
            }
            MirrorChange::Load { records, source } => return Ok(Loader::extend(state, records, source)),
            MirrorChange::Open { bump: Some(bump), .. } => state.fork(bump.raise(state.zxid)),
            MirrorChange::Loaded | MirrorChange::Open { bump: None, .. } => {}
        }
        Ok(true)
    }
}

/// Executes the commands of one entry.
struct Executor<'a> {
    shared: Guard<'a>,
    changes: &'a mut Changes,
    now_ms: i64,
    version: Version,
    /// The ephemeral nodes that this entry has deleted while the replica was locked.
    deleted: usize,
}

impl Executor<'_> {
    fn execute(&mut self, command: Command) -> Result<(), ImportError> {
        match command {
            Command::Connect(connect) => self.connect(&connect),
            Command::Batch(batch) => self.batch(&batch),
            Command::Expire(claims) => claims.into_iter().for_each(|claim| self.expire(claim)),
            Command::Sweep { with_containers } => self.sweep(with_containers),
            Command::SweepUnused { age_ms } => self.sweep_unused(age_ms),
            Command::Import(step) => return self.import(step),
        }
        Ok(())
    }

    fn connect(&mut self, connect: &Connect) {
        let Shared { state, clients, .. } = &mut *self.shared;
        let &Connect { connection, password, timeout_ms, .. } = connect;
        if connect.last_zxid > state.zxid {
            return clients.abort(connection, CloseReason::ClientAhead);
        }
        let id = match state.sessions.get(&connect.session) {
            Some(session) if is_same(&session.password, &password) => connect.session,
            None if connect.session == 0 => {
                state.zxid += 1;
                state.new_session_id(self.now_ms)
            }
            _ => return clients.greet(connection, ConnectResponse::default()),
        };
        let session = Session { password, timeout_ms, owner: connection };
        state.sessions.insert(id, session);
        self.changes.0.push((id, Some(session)));
        clients.greet(
            connection,
            ConnectResponse { timeout_ms: timeout_ms.cast_signed(), session: id, password },
        );
    }

    fn batch(&mut self, batch: &Batch) {
        let connection = batch.claim.connection;
        let is_owner = self.is_owner(batch.claim);
        planted!(AcceptsMovedSession in self.shared.clients.bugs =>
            let is_owner = self.shared.state.sessions.contains_key(&batch.claim.session));
        for packet in &batch.packets {
            let Ok((xid, request)) = Request::decode(packet) else { continue };
            match request {
                Request::Write(Write::CloseSession) if is_owner => {
                    return self.close_session(batch.claim, xid);
                }
                Request::Write(write) if is_owner => self.write(batch, xid, write, packet.len()),
                // A connection that does not own its session is closed by now, or is marked as moved and is refused.
                other => {
                    let Shared { state, clients, .. } = &mut *self.shared;
                    clients.answer(state, connection, xid, &other);
                }
            }
        }
    }

    /// As in ZooKeeper, the writer's own events come before its reply.
    fn write(&mut self, batch: &Batch, xid: i32, write: Write<'_>, packet_bytes: usize) {
        let Shared { state, clients, .. } = &mut *self.shared;
        let mut writer = Writer {
            transaction: state.begin(clients.watches.count() > 0),
            session: batch.claim.session,
            credentials: &batch.credentials,
            now_ms: self.now_ms,
            quota_bytes: batch.quota_bytes,
            enforces_quotas: batch.enforces_quotas,
            over_quota: None,
            packet_bytes,
            acl_bytes: 0,
            multi_error: None,
        };
        let (name, mut body) = (write.name(), Vec::with_capacity(128));
        let result = writer.execute(write, &mut body);
        let multi_error = writer.multi_error;
        let over_quota = writer.over_quota.take();
        clients.notify(writer.transaction.commit());
        if let Some(link) = clients.open_link(batch.claim.connection) {
            link.reply(name, xid, state.zxid, |out| result.map(|()| out.extend_from_slice(&body)));
            if let Some(code) = multi_error {
                link.output.note_error(name, code);
            }
            if over_quota.is_some() {
                link.output.over_quota = over_quota;
            }
        }
    }

    fn close_session(&mut self, Claim { session, connection }: Claim, xid: i32) {
        self.remove_session(session);
        let Shared { state, clients, .. } = &mut *self.shared;
        if let Some(link) = clients.open_link(connection) {
            link.reply(Write::CloseSession.name(), xid, state.zxid, |_| Ok(()));
        }
        clients.end_session(session);
    }

    fn expire(&mut self, claim: Claim) {
        if self.is_owner(claim) {
            // First, so that output which was held back is not released by the close.
            self.shared.clients.abort(claim.connection, CloseReason::SessionEnded);
            planted!(EphemeralsSurviveSession in self.shared.clients.bugs =>
                return self.expire_alone(claim.session));
            self.remove_session(claim.session);
            self.shared.clients.end_session(claim.session);
            self.shared.sessions_expired += 1;
        }
    }

    /// Ends a session, and leaves its ephemeral nodes (`EphemeralsSurviveSession`).
    #[cfg(development)]
    fn expire_alone(&mut self, session: SessionId) {
        self.changes.0.push((session, None));
        self.shared.state.sessions.remove(&session);
        delete(&mut self.shared.state, &[], false);
        self.shared.clients.end_session(session);
        self.shared.sessions_expired += 1;
    }

    /// All of its ephemeral nodes go with one zxid.
    fn remove_session(&mut self, session: SessionId) {
        self.changes.0.push((session, None));
        let remove = |state: &mut State, reports_changes| {
            state.sessions.remove(&session);
            let paths: Vec<_> = state.tree.ephemerals_of(session).collect();
            delete(state, &paths, reports_changes)
        };
        let allowed = LOCKED_DELETIONS_MAX - self.deleted;
        let count = self.shared.state.tree.ephemerals_of(session).take(allowed + 1).count();
        if count > allowed {
            // A watch may be set meanwhile.
            return self.shared.change_unlocked(|state| remove(state, true));
        }
        self.deleted += count;
        let Shared { state, clients, .. } = &mut *self.shared;
        clients.notify(remove(state, clients.watches.count() > 0));
    }

    fn sweep(&mut self, with_containers: bool) {
        let due = self.shared.state.tree.due_for_sweep(self.now_ms, with_containers);
        self.delete_each(due.take(SWEEP_NODES_MAX).collect());
    }

    fn sweep_unused(&mut self, age_ms: i64) {
        if self.version.has(Feature::ZooKeeperUpkeep) {
            let due = self.shared.state.tree.unused_containers(self.now_ms.saturating_sub(age_ms));
            self.delete_each(due.take(SWEEP_NODES_MAX).collect());
        }
    }

    /// Each deletion has a zxid of its own.
    fn delete_each(&mut self, paths: Vec<String>) {
        let Shared { state, clients, .. } = &mut *self.shared;
        for path in paths {
            clients.notify(delete(state, &[path], clients.watches.count() > 0));
        }
    }

    fn import(&mut self, step: Import) -> Result<(), ImportError> {
        let Shared { state, clients, .. } = &mut *self.shared;
        if state.import(step)? {
            self.changes.0.extend(state.sessions.iter().map(|(id, session)| (*id, Some(*session))));
            clients.abort_all(CloseReason::StateReplaced);
        }
        Ok(())
    }

    fn is_owner(&self, claim: Claim) -> bool {
        self.shared
            .state
            .sessions
            .get(&claim.session)
            .is_some_and(|session| session.owner == claim.connection)
    }
}

/// Deletes nodes with one zxid.
fn delete(state: &mut State, paths: &[String], reports_changes: bool) -> Vec<Change> {
    let mut transaction = state.begin(reports_changes);
    paths.iter().for_each(|path| transaction.delete(path));
    transaction.commit()
}

/// Takes the same time wherever they differ.
pub(crate) fn is_same(left: &Password, right: &Password) -> bool {
    u128::from_le_bytes(*left) ^ u128::from_le_bytes(*right) == 0
}
