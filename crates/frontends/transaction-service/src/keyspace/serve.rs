//! Executes the coordinator's requests on this member's replica of a keyspace.

use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{BranchCommand, Need};
use lock_index::{LockReader, QueueError};
use rpc::{Codec, Declined, Method};
use service_kit::{Branches, Host, Store, StoreError};
use sim_hooks::{planted, reached};
use transaction_contract::participant::{BranchError, ErrorKind};

use super::errors::{of_api, of_store};
use super::request::{Found, Grant, Holder, Reply, Request, Served, Step, Waiting};

/// The values in one answer to [`Step::ReadAll`], but for the last.
const READ_ALL_BYTES: usize = 1 << 20;
/// How long those reads wait for prepared branches.
const READ_ALL_WAIT: Duration = Duration::from_secs(7);

/// `None` means that the request was not executed. Only releases up to 0.6.0 answer so; later ones decline, with a reason.
pub(super) const BRANCHES: Method<Request, Option<Served>> =
    Method::new("branches", Codec::WIRE, Codec::WIRE);

/// Answers a coordinator on another member, until this member stops.
pub fn serve_peers(host: &Host) {
    let serving = host.clone();
    host.serve_peers(&BRANCHES, move |request| {
        let host = serving.clone();
        async move { serve(&host, &request).await.map(Some).map_err(Declined::because) }
    });
}

/// Fails, without any effect, if this member cannot serve the keyspace now.
pub(super) async fn serve(host: &Host, request: &Request) -> Result<Served, BranchError> {
    let branches = host.branches(&request.keyspace).map_err(of_api)?;
    if !branches.is_caught_up() {
        return Err(BranchError::new(ErrorKind::Unavailable, "the keyspace is catching up after a start"));
    }
    let reply = execute(&branches, request).await.unwrap_or_else(|error| Reply::Failed(of_store(error)));
    Ok(Served { instance: branches.instance(), reply })
}

async fn execute(
    branches: &Branches,
    Request { keyspace, caller, step }: &Request,
) -> Result<Reply, StoreError> {
    Ok(match step.clone() {
        Step::Read(key) => {
            let pair = branches.store().by(caller).get(key).await?;
            Reply::Read(pair.map(|pair| Found { value: pair.value, revision: pair.mod_revision }))
        }
        Step::Command(BranchCommand::Prepare(prepare)) => {
            Reply::State(branches.prepare(prepare, caller).await?)
        }
        Step::ReadAll(keys) => Reply::ReadAll(read_all(&branches.store().by(caller), &keys).await?),
        Step::Command(BranchCommand::Commit(prepare)) => {
            Reply::State(branches.commit(prepare, caller).await?)
        }
        Step::Command(BranchCommand::Finish { id, commits }) => {
            Reply::State(branches.finish(id, commits).await?)
        }
        Step::Command(BranchCommand::Forget(ids)) => {
            branches.forget(&ids).await?;
            Reply::Forgotten
        }
        Step::ListPrepared => {
            let prepared = branches.prepared().await?.into_iter();
            Reply::Prepared(
                prepared.map(|(id, age)| Waiting { id, age_ms: age.as_millis() as u64 }).collect(),
            )
        }
        Step::ListEnded => Reply::Ended(branches.ended().await?),
        Step::FindHolder(grant) => {
            Reply::Holder(find_holder(&branches.store().by(caller), keyspace, grant).await?)
        }
    })
}

async fn read_all(store: &Store, keys: &[Bytes]) -> Result<Vec<Option<Found>>, StoreError> {
    planted!(ReadsSkipBarrier => return read_applied(store, keys));
    store.barrier().await?;
    let needs = || keys.iter().map(|key| Need::Read(key, &[])).collect();
    store.handle().wait_for_branches(needs, READ_ALL_WAIT).await?;
    read_applied(store, keys)
}

fn read_applied(store: &Store, keys: &[Bytes]) -> Result<Vec<Option<Found>>, StoreError> {
    let (mut all, mut bytes) = (Vec::new(), 0);
    for key in keys {
        let pair = store.get_local(key.clone())?;
        bytes += pair.as_ref().map_or(0, |pair| pair.value.len());
        all.push(pair.map(|pair| Found { value: pair.value, revision: pair.mod_revision }));
        if bytes > READ_ALL_BYTES {
            break;
        }
    }
    Ok(all)
}

/// A waiter has a key and a fence too, so only the queue can tell a holder.
async fn find_holder(
    store: &Store,
    keyspace: &str,
    Grant { lock, fence }: Grant,
) -> Result<Option<Holder>, StoreError> {
    store.barrier().await?;
    let reader =
        LockReader { handle: store.handle(), keyspace, reader: store.reader(), name: lock.as_bytes() };
    let key = match reader.read(|queue| queue.holder_key(fence).map(Bytes::copy_from_slice)) {
        Ok(Some(key)) => key,
        Ok(None) => return Ok(None),
        Err(QueueError::Read(error)) => return Err(error.into()),
        Err(error @ (QueueError::TooManyKeys | QueueError::Stopped)) => {
            return Err(StoreError::Unavailable(error.to_string()));
        }
    };
    let has_ended = store.handle().awaits_deletion(&key);
    reached!("a guard finds a lock that only prepared branches keep", if has_ended);
    planted!(ExpiredLockGuards => let has_ended = false);
    let pair = store.get_local(key)?.filter(|pair| pair.create_revision == fence && !has_ended);
    Ok(pair.map(|pair| Holder {
        key: pair.key,
        found: Found { value: pair.value, revision: pair.mod_revision },
    }))
}
