//! A front-end's interface to one keyspace. It can be cloned and used from any task.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anti_entropy::{HeavyKeys, Record, Request, RequestError, Response, Scope, Update, local_record};
use bytes::Bytes;
use crossbeam_channel::TrySendError;
use futures_util::future::{BoxFuture, join_all, try_join_all};
use keyspaces::Feature;
use metrics::Counter;
use node::InvariantRecord;
use rpc::{CallError, Cause};
use storage::Engine;
use tokio::sync::{oneshot, watch};
use types::NodeId;

use crate::core_thread::{Input, Published};
use crate::deadlines::hidden_until;
use crate::error::Error;
use crate::links::Links;
use crate::listing::{Listing, Page, Row, Source};
use crate::options::Options;
use crate::questions::{ANSWER_TIMEOUT, LIST, Question, Respondent};
use crate::quota::Quota;

/// Rows of a backup that are written at the same time.
const RESTORE_BATCH_ROWS: usize = 128;

/// A request waits for as long as the core's thread works. That thread sees no input and no timer while it syncs, so only a silence
/// longer than any request's time-outs means that its disk hangs.
const STALL_MAX: Duration = Duration::from_secs(18);

/// How often a request tries again to enter the core's full inbox.
const INBOX_RETRY_INTERVAL: Duration = Duration::from_millis(10);

pub(crate) const LISTINGS_MAX: usize = 2;

/// An eventual keyspace, through this member's replica.
#[derive(Clone)]
pub struct Store(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) name: String,
    pub(crate) ring: keyspaces::GroupId,
    pub(crate) options: watch::Sender<Options>,
    /// For a keyspace without a quota of its own; 0 is none.
    pub(crate) default_quota_bytes: u64,
    pub(crate) quota: Quota,
    /// Group 0, for the members' names.
    pub(crate) cluster: node::Handle,
    pub(crate) local: Respondent,
    pub(crate) links: Arc<Links>,
    pub(crate) published: watch::Receiver<Published>,
    pub(crate) invariant_record: Option<InvariantRecord>,
    /// Each listing holds a page from every member, so only [`LISTINGS_MAX`] run at a time.
    pub(crate) listings: tokio::sync::Semaphore,
    pub(crate) requests: Counter,
    pub(crate) traffic: node::Traffic,
    pub(crate) quorum_failures: Counter,
    /// Each update of a client shares it.
    pub(crate) updating: tokio::sync::RwLock<()>,
}

/// What this member holds and knows of a keyspace.
#[derive(Clone, Debug)]
pub struct Status {
    /// This member's rows, and what its core has done since it started.
    pub core: anti_entropy::Status,
    /// This member's keys with many siblings or bytes.
    pub heavy_keys: HeavyKeys,
    /// The members of the ring, ascending by id.
    pub members: Vec<MemberStatus>,
    /// N.
    pub replicas: u8,
    /// The partitions of which this member reaches no replica, or too few for a read or for a write.
    pub unavailable_partitions: usize,
    /// The most bytes on this member; 0 is no limit.
    pub quota_bytes: u64,
    /// Bytes of the engine's files.
    pub disk_bytes: u64,
    /// Reads and updates that clients sent to this member.
    pub requests: u64,
    /// Those of them that did not reach their quorum.
    pub quorum_failures: u64,
}

/// A member of the ring.
#[derive(Clone, Debug)]
pub struct MemberStatus {
    /// Its id.
    pub id: NodeId,
    /// Its name.
    pub name: String,
    /// Whether this member holds it alive.
    pub is_alive: bool,
    /// Whether it has yet to copy some of its partitions, and counts for no quorum of those.
    pub is_joining: bool,
    /// Whether this member is joining, and has yet to copy from it.
    pub is_awaited: bool,
    /// Of how many of the ring's partitions it is a replica.
    pub partitions: usize,
}

impl Store {
    /// The keyspace's name.
    pub fn name(&self) -> &str {
        &self.0.name
    }

    /// The id of its ring, which tells it from an earlier keyspace of the same name.
    pub fn ring(&self) -> keyspaces::GroupId {
        self.0.ring
    }

    /// Where this member keeps its files.
    pub fn directory(&self) -> &Path {
        &self.0.local.fault.path
    }

    /// The invariant that stopped an earlier run of this replica, as long as it should be reported.
    pub fn invariant_record(&self) -> Option<&InvariantRecord> {
        self.0.invariant_record.as_ref().filter(|record| record.is_current())
    }

    /// How it replicates.
    pub fn options(&self) -> Options {
        *self.0.options.borrow()
    }

    pub(crate) fn quota_bytes(&self) -> u64 {
        self.options().quota_bytes.unwrap_or(self.0.default_quota_bytes)
    }

    /// Reads or updates one key at a quorum.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn request(&self, request: Request) -> Result<Response, Error> {
        budget::withdrawal::admit()?;
        let Some(update) = &request.update else { return self.submit(request).await };
        if !self.0.cluster.await_leaderless_writes(ANSWER_TIMEOUT).await {
            return Err(RequestError::Busy.into());
        }
        let _updating = self.0.updating.read().await;
        if self.0.cluster.is_read_only() {
            return Err(Error::ReadOnly);
        }
        if adds_data(update) {
            self.check_room().await?;
        }
        self.submit(request).await
    }

    /// How many members or fields a key has, by [`Scope::MemberCount`] or [`Scope::FieldCount`]. `None` if the whole key must be read.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn count(&self, key: Bytes, scope: Scope) -> Result<Option<u64>, Error> {
        budget::withdrawal::admit()?;
        if !self.0.cluster.version().has(Feature::EventualCounts) {
            return Ok(None);
        }
        Ok(self.submit(Request { scope, ..Request::read(key) }).await?.count)
    }

    pub(crate) async fn submit(&self, request: Request) -> Result<Response, Error> {
        self.0.requests.add(1);
        self.0.traffic.record(&request.key);
        let (reply, mut answer) = oneshot::channel();
        let mut input = Input::Client { request, reply };
        while let Err(error) = self.0.local.core.try_send(input) {
            let TrySendError::Full(returned) = error else { return Err(Error::Stopped) };
            if self.time_until_stalled().is_zero() {
                return Err(RequestError::Busy.into());
            }
            input = returned;
            tokio::time::sleep(INBOX_RETRY_INTERVAL).await;
        }
        let mut patience = STALL_MAX;
        let result = loop {
            if let Ok(answered) = tokio::time::timeout(patience, &mut answer).await {
                break answered.map_err(|_| Error::Stopped)?;
            }
            patience = self.time_until_stalled();
            if patience.is_zero() {
                return Err(Error::Stopped);
            }
        };
        if matches!(result, Err(RequestError::Unavailable { .. } | RequestError::Unknown { .. })) {
            self.0.quorum_failures.add(1);
        }
        Ok(result?)
    }

    fn time_until_stalled(&self) -> Duration {
        STALL_MAX.saturating_sub(self.0.published.borrow().at.elapsed())
    }

    pub(crate) fn is_congested(&self) -> bool {
        self.0.published.borrow().is_congested
    }

    /// This member's own record of a key. It contacts no other replica.
    ///
    /// # Errors
    /// The engine has failed.
    pub fn read_local(&self, key: &[u8]) -> Result<Record, Error> {
        let stored = local_record(&self.0.local.engine.view(), key).map_err(|error| {
            self.0.local.fault.set(error.into());
            Error::Stopped
        })?;
        let mut record = stored.unwrap_or_default();
        record.expire(hidden_until());
        Ok(record)
    }

    /// One page of rows, from `cursor` on. It repairs nothing.
    ///
    /// # Errors
    /// A member that `source` needs does not answer.
    pub fn list(&self, cursor: u64, source: Source) -> BoxFuture<'_, Result<Listing, Error>> {
        Box::pin(async move {
            let _turn = self.0.listings.acquire().await;
            let members = match source {
                Source::Local => vec![self.0.cluster.id()],
                Source::Reachable | Source::Complete => self.ring_members(),
            };
            // A row that is handed over during one round can be missed at both ends. It has arrived before the next round.
            let rounds = if source == Source::Complete { 2 } else { 1 };
            let (mut pages, mut unreachable) = (Vec::new(), Vec::new());
            for _ in 0..rounds {
                let answers = join_all(members.iter().map(|member| self.ask(*member, &LIST, cursor)));
                for (member, page) in members.iter().zip(answers.await) {
                    match page {
                        Ok(page) => pages.push(page),
                        Err(error) => {
                            tracing::debug!(keyspace = self.name(), %member, "a listing lacks a member: {error}");
                            unreachable.push(self.name_of(*member));
                        }
                    }
                }
                if pages.is_empty() || (source == Source::Complete && !unreachable.is_empty()) {
                    return Err(Error::Unreachable(unreachable));
                }
            }
            let Page { rows, next } = self.0.local.long_reads.run(|| Page::merge(pages)).await;
            Ok(Listing { rows, next, unreachable })
        })
    }

    /// Merges rows of a backup into N replicas each. Repeating it changes nothing.
    ///
    /// # Errors
    /// As for [`request`](Store::request). Some rows may have been merged.
    pub fn restore(&self, rows: Vec<Row>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let w = Some(self.options().quorums.n());
            for batch in rows.chunks(RESTORE_BATCH_ROWS) {
                let merge = |row: &Row| {
                    let update = Update::Merge { record: row.record.clone() };
                    self.request(Request { w, ..Request::update(row.key.clone(), update) })
                };
                try_join_all(batch.iter().map(merge)).await?;
            }
            Ok(())
        })
    }

    /// What this member holds and knows now.
    pub fn status(&self) -> Status {
        let Published { core, heavy_keys, ring, down, joining, to_copy, .. } = self.published();
        let member = |id: &NodeId| MemberStatus {
            id: *id,
            name: self.name_of(*id),
            is_alive: !down.contains(id),
            is_joining: joining.contains(id),
            is_awaited: to_copy.contains(id),
            partitions: ring.share_of(*id),
        };
        let Options { quorums, is_sloppy, .. } = self.options();
        let quorum = quorums.r().max(quorums.w()).into();
        Status {
            core,
            heavy_keys,
            replicas: quorums.n(),
            unavailable_partitions: ring.unavailable_partitions(quorum, is_sloppy, |id| !down.contains(&id)),
            members: ring.members().iter().map(member).collect(),
            quota_bytes: self.quota_bytes(),
            disk_bytes: self.0.local.engine.size_bytes(),
            requests: self.0.requests.get(),
            quorum_failures: self.0.quorum_failures.get(),
        }
    }

    /// Whether the replica has yet to take this ring of the catalog, or to copy from a member that is up.
    pub(crate) fn is_copying(&self, wanted: &keyspaces::Ring) -> bool {
        let Published { core, ring, down, to_copy, is_connecting, .. } = self.published();
        let mut members = [&wanted.hosts[..], &wanted.handing_over].concat();
        members.sort();
        let is_behind = is_connecting || ring.members() != members;
        !core.is_rolled_back && (is_behind || to_copy.iter().any(|member| !down.contains(member)))
    }

    pub(crate) fn published(&self) -> Published {
        self.0.published.borrow().clone()
    }

    /// Waits until the replica has looked for the other members after its start.
    pub(crate) async fn connected(&self) {
        if self.0.published.borrow().is_connecting {
            self.0.published.clone().wait_for(|published| !published.is_connecting).await.ok(); // or it has stopped
        }
    }

    /// Asks any member, this one included. It fails at once if the member is down.
    pub(crate) async fn ask<Q: Send + 'static, R: Send + 'static>(
        &self,
        member: NodeId,
        question: &Question<Q, R>,
        request: Q,
    ) -> Result<R, CallError> {
        if member == self.0.cluster.id() {
            let answer = question.answer(self.0.local.clone(), request).await;
            return answer.map_err(|declined| CallError::NotSent(Cause::DeclinedBecause(declined)));
        }
        if self.0.published.borrow().down.contains(&member) {
            return Err(CallError::NotSent(Cause::Disconnected));
        }
        self.0.links.rpc().call(member, &question.method, &request, ANSWER_TIMEOUT).await
    }

    fn ring_members(&self) -> Vec<NodeId> {
        self.0.published.borrow().ring.members().to_vec()
    }

    fn name_of(&self, id: NodeId) -> String {
        let member = self.0.cluster.members().into_iter().find(|member| member.id == id);
        member
            .map(|member| member.name)
            .filter(|name| !name.is_empty())
            .unwrap_or_else(|| format!("{:x}", id.0))
    }

    async fn check_room(&self) -> Result<(), Error> {
        budget::disk::admit_write()?;
        budget::disk::admit_elsewhere(self.name())?;
        if self.is_full().await { Err(Error::NoSpace(self.quota_bytes())) } else { Ok(()) }
    }

    /// Returns when the updates that have begun have ended.
    pub(crate) async fn wait_for_updates(&self) {
        drop(self.0.updating.write().await);
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("name", &self.0.name).finish_non_exhaustive()
    }
}

/// A restore is not held to the quota: replicas may have been above it when the backup was taken.
fn adds_data(update: &Update) -> bool {
    !matches!(
        update,
        Update::Merge { .. }
            | Update::Delete { .. }
            | Update::Expire { .. }
            | Update::RemoveMembers { .. }
            | Update::RemoveFields { .. }
    )
}
