//! The state that all services share: the node, the store, the settings, the metrics and the watchers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use etcd_machine::{Alarm, AlarmKind};
use etcd_proto::ReplyMode;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_store::Handle;
use futures_util::FutureExt;
use keyspaces::{Keyspaces, RunningGroup};
use service_kit::Accounts;
use serving::login::{Passwords, Tokens};
use serving::{Freshness, Shutdown};
use tonic::Status;

use crate::admission::Admission;
use crate::call::Call;
use crate::config::ServerConfig;
use crate::errors;
use crate::limits;
use crate::metrics::Metrics;
use crate::quota::Quota;
use crate::watch_hub::hub::Hub;
use crate::watch_hub::page_cache::PageCache;

/// Shorter than the second that Kubernetes gives a probe by default.
const HAND_OVER_WAIT: Duration = Duration::from_millis(750);
const HAND_OVER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Shared by all connections of a server.
pub(crate) struct ServerContext {
    pub(crate) handle: Handle,
    reader: etcd_machine::Reader,
    /// The cluster's users, whichever keyspace this is.
    pub(crate) accounts: Accounts,
    pub(crate) config: ServerConfig,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) pages: PageCache,
    /// The queue of bounded steps of reads, and that of reads which cannot be cut into steps.
    pub(crate) read_steps: budget::LongReads,
    pub(crate) unbounded_reads: budget::LongReads,
    pub(crate) quota: Quota,
    pub(crate) admission: Admission,
    pub(crate) started: Instant,
    pub(crate) shutdown: Shutdown,
    /// `None` for the keyspace `default`.
    pub(crate) other: Option<OtherKeyspace>,
}

/// What ties a keyspace other than `default` to the cluster.
pub(crate) struct OtherKeyspace {
    /// Has the users and the members.
    pub(crate) default: Arc<ServerContext>,
    pub(crate) keyspaces: Keyspaces,
    pub(crate) group: Arc<RunningGroup>,
}

impl ServerContext {
    pub(crate) fn new(
        handle: Handle,
        config: ServerConfig,
        other: Option<OtherKeyspace>,
        shutdown: Shutdown,
    ) -> ServerContext {
        let accounts = match (&other, &config.users) {
            (Some(other), _) => other.default.accounts.clone(),
            (None, Some(users)) => users.accounts().clone(),
            (None, None) => {
                let tokens = Tokens::new(config.auth_token_ttl, config.jwt.clone());
                Accounts::new(&handle, tokens, Passwords::new(config.bcrypt_cost))
            }
        };
        let reader = handle.reader();
        let resize_index = move |bytes| {
            reader.limit_history_index(bytes);
            // On an idle keyspace it would keep write buffers and tables that the engine has replaced.
            reader.drop_cached_view();
        };
        ServerContext {
            reader: handle.reader(),
            accounts,
            hub: Arc::new(Hub::new(handle.revision(), config.receive_bytes_max())),
            // As many as there are threads for clients: that leaves processors for everything else.
            pages: PageCache::new(tokio::runtime::Handle::current().metrics().num_workers(), resize_index),
            read_steps: budget::LongReads::default(),
            unbounded_reads: budget::LongReads::default(),
            metrics: Arc::new(Metrics::new(
                other.as_ref().map_or(keyspaces::DEFAULT, |it| &it.group.keyspace),
            )),
            quota: Quota::new(config.quota_bytes, handle.reader()),
            admission: Admission::new(&config),
            started: Instant::now(),
            shutdown,
            other,
            handle,
            config,
        }
    }

    /// The context of the keyspace `default`, which holds the cluster's users and members.
    pub(crate) fn cluster(&self) -> &ServerContext {
        self.other.as_ref().map_or(self, |other| &other.default)
    }

    /// A reader that enforces the caller's permissions.
    pub(crate) fn reader_by(&self, caller: &etcd_machine::Caller) -> etcd_machine::Reader {
        self.reader.by(caller.clone())
    }

    /// A reader without permission checks. Its results must not reach clients.
    pub(crate) fn own_reader(&self) -> &etcd_machine::Reader {
        &self.reader
    }

    /// Whether authentication is on, and the auth revision.
    pub(crate) fn auth_status(&self) -> etcd_machine::AuthStatus {
        self.reader.auth_status()
    }

    /// The replicated alarms, and this member's own quota alarm.
    pub(crate) fn alarms(&self, caller: &etcd_machine::Caller) -> Result<Vec<Alarm>, Status> {
        let mut alarms = self.reader_by(caller).alarms().map_err(errors::of_read)?;
        let full = Alarm { kind: AlarmKind::NoSpace, member: self.handle.id().0 };
        if self.quota.is_exceeded() && !alarms.contains(&full) {
            alarms.push(full);
            alarms.sort_unstable();
        }
        Ok(alarms)
    }

    /// The header of a response, at a store revision.
    pub(crate) fn header(&self, revision: etcd_machine::Revision) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.handle.cluster_id(),
            member_id: self.handle.id().0,
            revision,
            raft_term: self.term(self.handle.epoch()),
        }
    }

    /// An epoch as etcd's term, which does not fall when this cluster takes over from another by an import.
    pub(crate) fn term(&self, epoch: u64) -> u64 {
        epoch.saturating_add(self.reader.term_offset())
    }

    /// The header of a response that tells the store's current revision.
    pub(crate) fn header_now(&self) -> ResponseHeader {
        self.header(self.handle.revision())
    }

    /// Whether this member knows a leader, and keeps up with it.
    pub(crate) fn has_leader(&self) -> bool {
        self.knows_leader() && self.handle.outage().is_none()
    }

    /// Whether this member knows a leader. That suffices to pass renewals on, even while its own disk hangs.
    pub(crate) fn knows_leader(&self) -> bool {
        self.handle.metrics().has_leader.load(Ordering::Relaxed)
    }

    /// Waits briefly for a leader, unless this member is starting or cut off. A planned hand-over then does not look like an outage.
    pub(crate) async fn wait_for_hand_over(&self) {
        let is_over =
            || self.knows_leader() || self.handle.outage().is_some() || self.handle.waiting().is_some();
        timing::wait_until(HAND_OVER_WAIT, HAND_OVER_POLL_INTERVAL, is_over).await;
    }

    /// The name of the keyspace.
    pub(crate) fn keyspace(&self) -> &str {
        self.other.as_ref().map_or(service_kit::DEFAULT, |other| &other.group.keyspace)
    }

    /// As in etcd, a stream promises fresh state only if its client requires a leader.
    pub(crate) fn freshness(&self, requires_leader: bool) -> Freshness<'_> {
        if requires_leader { Freshness::Of(self.keyspace()) } else { Freshness::StaleAllowed }
    }

    /// Returns why a wait that begins with this call must end.
    pub(crate) fn interrupted<'a>(
        &'a self,
        freshness: Freshness<'a>,
    ) -> impl Future<Output = Status> + Send + 'a {
        self.shutdown.lifecycle().interrupted(freshness).map(errors::of_interruption)
    }

    /// Returns when the server stops.
    pub(crate) async fn stopped(&self) {
        self.shutdown.requested().await;
    }

    /// How long a call may take.
    pub(crate) fn timeout(&self, call: &Call) -> Duration {
        call.timeout(self.config.request_timeout())
    }

    /// Checks a command, replicates it, and returns the answer and the revision after it.
    pub(crate) async fn propose(
        &self,
        call: &Call,
        command: etcd_machine::Command,
    ) -> Result<(etcd_machine::Response, etcd_machine::Revision), Status> {
        // An import has a limit of its own, which was checked when it was received.
        let bytes_max = self.config.max_request_bytes.min(limits::REQUEST_BYTES_MAX);
        if call.message_bytes > bytes_max && !matches!(command, etcd_machine::Command::Import(_)) {
            return Err(errors::REQUEST_TOO_LARGE.into());
        }
        etcd_machine::validate(&command, self.config.max_txn_ops).map_err(errors::of_kv)?;
        if let etcd_machine::Command::Auth(change) = &command {
            limits::check_grant(&self.reader_by(&call.caller), change)?;
        }
        self.quota.admit(&command).await?;
        if etcd_machine::takes_space(&command) {
            // Its replica would refuse too, but only after the budget, whose refusal keeps the client here.
            if budget::withdrawal::sends_clients_away() {
                return Err(errors::NO_LEADER.into());
            }
            let room = if self.other.is_none() {
                budget::disk::admit_essential()
            } else {
                budget::disk::admit_write()
            };
            room.map_err(errors::of_shortage)?;
            let keyspace = self.other.as_ref().map_or(keyspaces::DEFAULT, |other| &other.group.keyspace);
            budget::disk::admit_elsewhere(keyspace).map_err(errors::of_shortage)?;
            if self.other.is_some() && may_join_a_lock(&command) {
                let passed = Box::pin(self.handle.pass_fence_floor(self.timeout(call))).await;
                passed.map_err(errors::of_propose)?.map_err(errors::of_kv)?;
            }
        }
        if let Some(key) = first_key(&command) {
            self.handle.metrics().traffic.record(key);
        }
        let extra = extra_time(&command, self.reader.usage().bytes);
        let timeout = call.timeout(self.config.request_timeout() + extra);
        let proposal = |command: etcd_machine::Command| etcd_machine::Proposal {
            nonce: call.reply_mode.nonce(),
            ..command.by(call.caller.clone())
        };
        let applied = if let ReplyMode::Recall(_) = call.reply_mode {
            Box::pin(self.handle.recall(&proposal(command), timeout)).await
        } else {
            let permit = self.admission.admit(&self.handle, call, &command, timeout).await?;
            trace_spans::note_queued(permit.waited);
            // The clients of a port with `auth=none` write as the server.
            let relayed = (matches!(call.caller, etcd_machine::Caller::Server) && call.peer.is_some())
                .then(|| Box::new(self.handle.for_client(node::Withdrawal::default())));
            let store = relayed.as_deref().unwrap_or(&self.handle);
            store.propose(proposal(command), timeout.saturating_sub(permit.waited)).await
        };
        let applied = applied.map_err(|error| match error {
            node::ProposeError::Unknown => call.timed_out(errors::TIMED_OUT),
            other => errors::of_propose(other),
        })?;
        Ok((applied.result.map_err(errors::of_kv)?, applied.revision))
    }

    /// The barrier of a linearizable read of keys: it also waits for the prepared transactions that write them.
    pub(crate) async fn key_barrier<'a>(
        &self,
        call: &Call,
        needs: impl FnOnce() -> Vec<etcd_machine::Need<'a>>,
    ) -> Result<(), Status> {
        self.barrier(call).await?;
        self.handle.wait_for_branches(needs, self.timeout(call)).await.map_err(errors::of_kv)
    }

    /// Waits until everything acknowledged before this call is visible in `reader`.
    pub(crate) async fn barrier(&self, call: &Call) -> Result<(), Status> {
        self.handle.read_barrier(self.timeout(call)).await.map_err(|error| match error {
            node::ReadError::TimedOut => call.timed_out(errors::TIMED_OUT),
            other => errors::of_barrier(other),
        })
    }
}

/// Whether it creates a key on a lease under a condition, as the locks and elections of etcd's clients do.
fn may_join_a_lock(command: &etcd_machine::Command) -> bool {
    let etcd_machine::Command::Txn(txn) = command else { return false };
    !txn.compare.is_empty()
        && txn.success.iter().any(|op| matches!(op, etcd_machine::RequestOp::Put(put) if put.lease != 0))
}

/// How much longer than usual a command may take. Deleting a range moves each of its keys into the history, and they may be the whole store.
fn extra_time(command: &etcd_machine::Command, store_bytes: u64) -> Duration {
    const COPIED_BYTES_PER_SECOND: u64 = 64 << 20;
    const EXTRA_MAX: Duration = Duration::from_secs(60);
    match command {
        etcd_machine::Command::DeleteRange(delete) if !delete.range_end.is_empty() => {
            Duration::from_secs(store_bytes / COPIED_BYTES_PER_SECOND).min(EXTRA_MAX)
        }
        _ => Duration::ZERO,
    }
}

/// The error for a response that does not match its command, which only a bug can cause.
pub(crate) fn unexpected_response(response: &etcd_machine::Response) -> Status {
    tracing::error!(?response, "an answer of another command's kind");
    Status::internal("etcdserver: an answer of another command's kind")
}

/// The key that a command counts against in `althing keyspace hot`.
fn first_key(command: &etcd_machine::Command) -> Option<&[u8]> {
    match command {
        etcd_machine::Command::Put(put) => Some(&put.key),
        etcd_machine::Command::DeleteRange(delete) => Some(&delete.key),
        etcd_machine::Command::Txn(txn) => {
            txn.success.iter().chain(&txn.failure).find_map(|operation| match operation {
                etcd_machine::RequestOp::Range(range) => Some(&range.key[..]),
                etcd_machine::RequestOp::Put(put) => Some(&put.key[..]),
                etcd_machine::RequestOp::DeleteRange(delete) => Some(&delete.key[..]),
                etcd_machine::RequestOp::Txn(_) => None,
            })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deleting_a_range_of_a_large_store_gets_more_time() {
        let seconds = |range_end: &'static str, store_bytes| {
            let delete = etcd_machine::DeleteRangeRequest {
                key: "a".into(),
                range_end: range_end.into(),
                prev_kv: false,
            };
            extra_time(&etcd_machine::Command::DeleteRange(delete), store_bytes).as_secs()
        };
        assert_eq!([16 << 20, 2 << 30, 1 << 40].map(|bytes| seconds("z", bytes)), [0, 32, 60]);
        assert_eq!(seconds("", 2 << 30), 0);
    }
}
