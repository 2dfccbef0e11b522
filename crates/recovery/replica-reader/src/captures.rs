//! The states that this member's replicas keep for a cut, until the backup has read them.
//!
//! **Invariant** (`CapturesExpire`): a capture is dropped unless the member that took the cut keeps asking for it.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use keyspaces::export::{Export, Request};
use keyspaces::history::Capture;
use keyspaces::{Catalog, GroupId, RunningGroup};
use rpc::{Codec, Method, StreamMethod};
use tokio::sync::oneshot;
use tokio::time::Instant;
use types::sync::lock;
use types::{NodeId, Slot, assert_invariant};

use crate::cluster::Cluster;
use crate::error::{CallError, NoAnswer, ReplicaError};
use crate::export::OPEN_TIMEOUT;
use crate::transfer;

const KEEP: Method<Keep, bool> = Method::new("backup.keep", Codec::WIRE, Codec::WIRE);
const COUNT: Method<Subject, Count> = Method::new("backup.count", Codec::WIRE, Codec::WIRE);
const DECISIONS: Method<Subject, Decisions> =
    Method::new("backup.checked-decisions", Codec::WIRE, Codec::WIRE);
const EXPORT: StreamMethod<CapturedPart> = StreamMethod::new("backup.export-captured", Codec::WIRE);

pub(crate) const LEASE: Duration = Duration::from_secs(20);

/// By the id of the cut, and the group.
#[derive(Default)]
pub(crate) struct Captures(Mutex<BTreeMap<(u64, GroupId), Kept>>);

struct Kept {
    capture: Shared<oneshot::Receiver<Arc<dyn Capture>>>,
    until: Instant,
}

/// The size of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    /// Its keys.
    pub keys: u64,
    /// Its data, as the quota counts it.
    pub size_bytes: u64,
    /// Its revision or zxid, if its model has one.
    pub revision: Option<i64>,
    /// No later entry is counted.
    pub applied: Slot,
}

struct Keep {
    cut: u64,
    is_needed: bool,
}

/// A shard in a cut, or as it is now.
struct Subject {
    cut: Option<u64>,
    group: GroupId,
}

/// An unreadable record is an answer, so that the caller can tell it from a member that has lost the cut.
struct Decisions {
    committed: Vec<Bytes>,
    unreadable: Option<String>,
}

pub(crate) struct CapturedPart {
    pub(crate) cut: u64,
    pub(crate) group: GroupId,
    pub(crate) request: Request,
    /// `None` if the decisions could not be read.
    pub(crate) committed: Option<Vec<Bytes>>,
}

types::wire_fields! {
    Count { keys, size_bytes, revision, applied }
    Keep { cut, is_needed }
    Subject { cut, group }
    Decisions { committed, unreadable }
    CapturedPart { cut, group, request, committed }
}

impl Cluster {
    pub(crate) fn serve_captures(self: &Arc<Self>) {
        self.serve(&KEEP, |cluster, Keep { cut, is_needed }| async move {
            let until = Instant::now() + LEASE;
            cluster
                .kept()
                .iter_mut()
                .filter(|((id, _), _)| *id == cut)
                .for_each(|(_, kept)| kept.until = until);
            cluster.kept().retain(|(id, _), _| is_needed || *id != cut);
            Ok(true)
        });
        self.serve(&COUNT, |cluster, subject: Subject| async move {
            cluster.local_count(&subject).await.map_err(|error| error.decline(subject.group))
        });
        self.serve(&DECISIONS, |cluster, subject: Subject| async move {
            match cluster.local_decisions(&subject).await {
                Ok(committed) => Ok(Decisions { committed, unreadable: None }),
                Err(ReplicaError::Unreadable(cause)) => {
                    Ok(Decisions { committed: Vec::new(), unreadable: Some(cause.to_string()) })
                }
                Err(error) => Err(error.decline(subject.group)),
            }
        });
        let (served, host) = (self.clone(), &self.replicas.host);
        host.keep_serving(host.rpc().serve_streams(&EXPORT, move |part| {
            let cluster = served.clone();
            Ok(move |stream| {
                cluster.replicas.host.clone().spawn(async move {
                    if let Err(error) = transfer::send(cluster.local_captured(&part).await, stream).await {
                        tracing::debug!("an export to another member has ended early: {error}");
                    }
                });
            })
        }));
    }

    /// Keeps the state of `group` once it is at `slot`.
    pub(crate) fn capture(&self, cut: u64, group: &Arc<RunningGroup>, slot: Slot) {
        let Some(history) = self.history_of_group(group.id) else { return };
        let ((sender, capture), replica) = (oneshot::channel(), Arc::downgrade(group));
        self.kept()
            .insert((cut, group.id), Kept { capture: capture.shared(), until: Instant::now() + LEASE });
        let look = move || {
            let Some(group) = replica.upgrade() else { return };
            match history.capture(&group) {
                Ok(capture) => _ = sender.send(Arc::from(capture)), // a later attempt may have taken its place
                Err(error) => ReplicaError::unreadable(error).log(group.id),
            }
        };
        group.node.at_slot(slot, Box::new(look));
    }

    /// A replica that has failed cannot restart while a capture keeps its files open.
    pub(crate) async fn expire_captures(self: Arc<Self>) {
        let runs = |group| self.replicas.keyspaces.group(group).is_some_and(|group| !group.node.has_failed());
        loop {
            tokio::time::sleep(LEASE / 4).await;
            let mut captures = self.kept();
            let now = Instant::now();
            captures.retain(|(_, group), kept| kept.until > now && runs(*group));
            let longest = captures.values().map(|kept| kept.until - now).max();
            assert_invariant!(longest <= Some(LEASE), CapturesExpire, "a capture is kept for {longest:?}");
        }
    }

    pub(crate) async fn keep(&self, member: NodeId, cut: u64, is_needed: bool) {
        if let Err(error) = self.call(member, &KEEP, &Keep { cut, is_needed }, LEASE / 4).await {
            tracing::debug!("cannot renew the states of a cut: {error}");
        }
    }

    /// Counts a member's replica in a cut, or as it is now.
    ///
    /// # Errors
    /// The member does not answer, or lacks that state.
    pub fn count(
        &self,
        member: NodeId,
        group: GroupId,
        cut: Option<u64>,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<Count, CallError>> {
        Box::pin(async move { self.call(member, &COUNT, &Subject { cut, group }, timeout).await })
    }

    /// Counts a replica that has every acknowledged write. Any other could make a shard in use look empty.
    ///
    /// # Errors
    /// No replica has a quorum, or the one that has does not answer.
    pub fn count_current<'a>(
        &'a self,
        catalog: &'a Catalog,
        group: GroupId,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Count, NoAnswer>> {
        Box::pin(async move {
            let failed = |cause| NoAnswer { group, causes: vec![cause] };
            match self.replicas.best(group, self.hosts(catalog, group)).await {
                Some((position, member)) if position.is_current => {
                    self.count(member, group, None, timeout).await.map_err(failed)
                }
                Some((_, member)) => {
                    Err(failed(self.replica_error(member, "no quorum confirms that its replica is current")))
                }
                None => Err(NoAnswer { group, causes: Vec::new() }),
            }
        })
    }

    async fn local_count(&self, subject: &Subject) -> Result<Count, ReplicaError> {
        let group = self.keyspaces().group(subject.group).ok_or(ReplicaError::Absent)?;
        let capture = self.state_of(subject).await?;
        let size_bytes = group.usage().size_bytes;
        let applied = group.node.replication().applied;
        let revision = capture.revision();
        let name = group.keyspace.clone();
        let keys = blocking(capture, move |capture| capture.keys(&name)).await?;
        Ok(Count { keys, size_bytes, revision, applied })
    }

    /// Fails with [`CallError::Replica`] if the member has the cut, and cannot read a record in it.
    pub(crate) async fn decisions(
        &self,
        member: NodeId,
        group: GroupId,
        cut: u64,
    ) -> Result<Vec<Bytes>, CallError> {
        let subject = Subject { cut: Some(cut), group };
        match self.call(member, &DECISIONS, &subject, LEASE).await {
            Ok(Decisions { committed, unreadable: None }) => Ok(committed),
            Ok(Decisions { unreadable: Some(cause), .. }) => Err(self.replica_error(member, cause)),
            Err(error) => Err(error),
        }
    }

    async fn local_decisions(&self, subject: &Subject) -> Result<Vec<Bytes>, ReplicaError> {
        blocking(self.state_of(subject).await?, |it| it.commit_decisions()).await
    }

    pub(crate) async fn captured(&self, member: NodeId, part: &CapturedPart) -> io::Result<Export> {
        if member == self.replicas.me() {
            return self.local_captured(part).await;
        }
        transfer::receive(
            self.replicas
                .host
                .rpc()
                .open(member, &EXPORT, part, OPEN_TIMEOUT)
                .await
                .map_err(io::Error::other)?,
        )
        .await
    }

    async fn local_captured(
        &self,
        CapturedPart { cut, group, request, committed }: &CapturedPart,
    ) -> io::Result<Export> {
        let capture =
            self.state_of(&Subject { cut: Some(*cut), group: *group }).await.map_err(io::Error::other)?;
        let mut export = capture.export(request, committed.as_deref().unwrap_or_default())?;
        if committed.is_none() && capture.has_prepared() {
            export.gaps.push("it may lack its part of transactions that were being committed".to_owned());
        }
        Ok(export)
    }

    async fn state_of(&self, &Subject { cut, group }: &Subject) -> Result<Arc<dyn Capture>, ReplicaError> {
        let Some(cut) = cut else {
            let history = self.history_of_group(group).ok_or(ReplicaError::NoCapture)?;
            let replica = self.keyspaces().group(group).ok_or(ReplicaError::Absent)?;
            return history.capture(&replica).map(Arc::from).map_err(ReplicaError::unreadable);
        };
        let capture = self.kept().get(&(cut, group)).ok_or(ReplicaError::NoCapture)?.capture.clone();
        match tokio::time::timeout(LEASE, capture).await {
            Ok(Ok(capture)) => Ok(capture),
            Ok(Err(_)) | Err(_) => Err(ReplicaError::NoCapture),
        }
    }

    fn kept(&self) -> MutexGuard<'_, BTreeMap<(u64, GroupId), Kept>> {
        lock(&self.captures.0)
    }
}

async fn blocking<T: Send + 'static>(
    capture: Arc<dyn Capture>,
    read: impl FnOnce(&dyn Capture) -> io::Result<T> + Send + 'static,
) -> Result<T, ReplicaError> {
    let read = serving::spawn_blocking(move || read(&*capture)).await;
    read.map_err(ReplicaError::unreadable)?.map_err(ReplicaError::unreadable)
}
