//! Reaches a keyspace from the coordinator: through this member's replica, or through a member that has one.
//!
//! The host is chosen anew for each request, so a transaction outlives the move of a replica.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{
    BranchCommand, BranchId, BranchRead, BranchState, Caller, Need, Prepare, Revision, Scope, Verb,
};
use rpc::CallError;
use service_kit::{ApiError, Branches, DEFAULT, Host};
use tokio::time::Instant;
use transaction_contract::participant::{BranchError, CALL_TIMEOUT, ErrorKind};
use types::NodeId;

use super::errors::of_store;
use super::request::{Found, Grant, Holder, Reply, Request, Served, Step, Waiting};
use super::serve::{BRANCHES, serve};

/// How long a request looks for a member that serves the keyspace.
const HOST_WAIT: Duration = Duration::from_secs(5);
const HOST_RETRY_DELAY: Duration = Duration::from_millis(50);

/// One keyspace.
#[derive(Clone)]
pub(super) struct Client {
    host: Host,
    keyspace: Arc<str>,
    /// Every member has it, and every keyspace has its users and its limits on requests.
    default: Branches,
    /// The first [`Served::instance`]. Revisions that were read mean nothing in a new keyspace of the same name.
    instance: OnceLock<u64>,
}

/// Why a member gave no answer.
enum Miss {
    /// The request had no effect.
    Declined(BranchError),
    /// It may have had its effect.
    Lost,
}

impl Client {
    /// Fails if transactions cannot use a keyspace of that name.
    pub(super) fn open(host: &Host, keyspace: Arc<str>) -> Result<Client, ApiError> {
        if host.hosts_of(&keyspace).is_none() {
            host.branches(&keyspace)?;
        }
        Ok(Client {
            host: host.clone(),
            keyspace,
            default: host.branches(DEFAULT)?,
            instance: OnceLock::new(),
        })
    }

    /// As [`Branches::check_size`].
    pub(super) fn check_size(&self, keys: usize, bytes: usize) -> Result<(), BranchError> {
        self.default.check_size(keys, bytes).map_err(of_store)
    }

    /// Refuses a caller who lacks a right in this keyspace. The keyspace checks it again when it reads or prepares.
    pub(super) async fn permit(&self, caller: &Caller, verb: Verb, key: &[u8]) -> Result<(), BranchError> {
        if self.permit_now(caller, verb, key).is_err() {
            // This member may not have heard of a new right yet.
            self.refresh_rights().await?;
            self.permit_now(caller, verb, key)?;
        }
        Ok(())
    }

    /// The same, as far as this member knows.
    pub(super) fn permit_now(&self, caller: &Caller, verb: Verb, key: &[u8]) -> Result<(), BranchError> {
        let scope = Scope::Keyspace(self.keyspace.to_string());
        self.default.store().by(caller).permit(&[Need::In(&scope, verb, key, &[])]).map_err(of_store)
    }

    /// Waits until this member has every change of rights so far.
    pub(super) async fn refresh_rights(&self) -> Result<(), BranchError> {
        self.default.store().barrier().await.map_err(of_store)
    }

    /// Linearizable reads of all keys, or of the first few.
    pub(super) async fn read_all(
        &self,
        caller: &Caller,
        keys: Vec<Bytes>,
    ) -> Result<Vec<Option<Found>>, BranchError> {
        match self.call(caller, Step::ReadAll(keys)).await? {
            Reply::ReadAll(found) => Ok(found),
            other => Err(failure(other)),
        }
    }

    /// A linearizable read.
    pub(super) async fn read(&self, caller: &Caller, key: Bytes) -> Result<Option<Found>, BranchError> {
        match self.call(caller, Step::Read(key)).await? {
            Reply::Read(found) => Ok(found),
            other => Err(failure(other)),
        }
    }

    /// A linearizable read of the holder, unless the grant has ended or has not been made.
    pub(super) async fn find_holder(
        &self,
        caller: &Caller,
        grant: Grant,
    ) -> Result<Option<Holder>, BranchError> {
        match self.call(caller, Step::FindHolder(grant)).await? {
            Reply::Holder(holder) => Ok(holder),
            other => Err(failure(other)),
        }
    }

    /// As [`Branches::prepare`].
    pub(super) async fn prepare(
        &self,
        caller: &Caller,
        prepare: Prepare,
    ) -> Result<BranchState, BranchError> {
        self.propose(caller, BranchCommand::Prepare(prepare)).await
    }

    /// As [`Branches::commit`].
    pub(super) async fn commit(&self, caller: &Caller, prepare: Prepare) -> Result<BranchState, BranchError> {
        self.propose(caller, BranchCommand::Commit(prepare)).await
    }

    /// Makes the keyspace refuse the branches of earlier epochs. Any prepare does that, and this one then fails on its read.
    pub(super) async fn fence(&self, coordinator: u64, epoch: u64) -> Result<(), BranchError> {
        let id = Bytes::from_static(b"fence");
        let reads = vec![BranchRead { key: id.clone(), revision: Revision::MAX }];
        self.prepare(&Caller::Server, Prepare { id, coordinator, epoch, reads, writes: Vec::new() })
            .await
            .map(drop)
    }

    /// As [`Branches::finish`].
    pub(super) async fn finish(&self, id: BranchId, commits: bool) -> Result<BranchState, BranchError> {
        self.propose(&Caller::Server, BranchCommand::Finish { id, commits }).await
    }

    /// As [`Branches::prepared`].
    pub(super) async fn prepared(&self) -> Result<Vec<Waiting>, BranchError> {
        match self.call(&Caller::Server, Step::ListPrepared).await? {
            Reply::Prepared(branches) => Ok(branches),
            other => Err(failure(other)),
        }
    }

    /// As [`Branches::ended`].
    pub(super) async fn ended(&self) -> Result<Vec<BranchId>, BranchError> {
        match self.call(&Caller::Server, Step::ListEnded).await? {
            Reply::Ended(ids) => Ok(ids),
            other => Err(failure(other)),
        }
    }

    /// As [`Branches::forget`].
    pub(super) async fn forget(&self, settled: Vec<BranchId>) -> Result<(), BranchError> {
        if settled.is_empty() {
            return Ok(());
        }
        match self.call(&Caller::Server, Step::Command(BranchCommand::Forget(settled))).await? {
            Reply::Forgotten => Ok(()),
            other => Err(failure(other)),
        }
    }

    async fn propose(&self, caller: &Caller, command: BranchCommand) -> Result<BranchState, BranchError> {
        match self.call(caller, Step::Command(command)).await? {
            Reply::State(state) => Ok(state),
            other => Err(failure(other)),
        }
    }

    /// Tries the hosts in turn until one answers.
    async fn call(&self, caller: &Caller, step: Step) -> Result<Reply, BranchError> {
        let request = Request { keyspace: self.keyspace.to_string(), caller: caller.clone(), step };
        let (give_up, mut last_error) = (Instant::now() + HOST_WAIT, no_host());
        while Instant::now() < give_up {
            for member in self.hosts() {
                last_error = match self.ask(member, &request).await {
                    Ok(served) => return self.accept(served),
                    Err(Miss::Declined(error)) if error.kind == ErrorKind::Unavailable => error,
                    Err(Miss::Declined(error)) => return Err(error),
                    Err(Miss::Lost) if request.step.is_repeatable() => no_answer(),
                    Err(Miss::Lost) => return Err(no_answer()),
                };
            }
            tokio::time::sleep(HOST_RETRY_DELAY).await;
        }
        Err(last_error)
    }

    /// The members that could serve the keyspace: this one first.
    fn hosts(&self) -> Vec<NodeId> {
        let mut hosts = self.host.hosts_of(&self.keyspace).unwrap_or_else(|| vec![self.me()]);
        hosts.sort_by_key(|member| *member != self.me());
        hosts
    }

    async fn ask(&self, member: NodeId, request: &Request) -> Result<Served, Miss> {
        if member == self.me() {
            return serve(&self.host, request).await.map_err(Miss::Declined);
        }
        match self.host.rpc().call(member, &BRANCHES, request, CALL_TIMEOUT).await {
            Ok(Some(served)) => Ok(served),
            Ok(None) => Err(Miss::Declined(no_host())),
            Err(CallError::NotSent(cause)) => {
                Err(Miss::Declined(BranchError::unavailable(format_args!("{}: {cause}", no_host().message))))
            }
            Err(CallError::Unknown(_)) => Err(Miss::Lost),
        }
    }

    fn accept(&self, Served { instance, reply }: Served) -> Result<Reply, BranchError> {
        match *self.instance.get_or_init(|| instance) == instance {
            true => Ok(reply),
            false => {
                Err(BranchError::new(ErrorKind::Unavailable, "the keyspace was deleted and created again"))
            }
        }
    }

    fn me(&self) -> NodeId {
        NodeId(self.host.member_id())
    }
}

/// The error in a reply that is not the expected one.
fn failure(reply: Reply) -> BranchError {
    match reply {
        Reply::Failed(error) => error,
        _ => BranchError::new(ErrorKind::Unavailable, "the keyspace's host answered another question"),
    }
}

fn no_host() -> BranchError {
    BranchError::new(ErrorKind::Unavailable, "no member that hosts the keyspace is available")
}

fn no_answer() -> BranchError {
    BranchError::new(ErrorKind::Unavailable, "the member that hosts the keyspace did not answer")
}
