//! Has a replica digest its state.
//!
//! A replay of the archive must give the whole state, so [`Digest`] covers all of it. A mirror shares only the data with its source,
//! which [`MirroredDigest`] covers. That one is polled, since its caller is another cluster's HTTP request.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::GroupId;
use node::Checkpoint;
use rpc::{Codec, Declined, Method};
use tokio::sync::watch;
use types::sync::lock;
use types::{NodeId, Slot};

use crate::checkpoints::AtLeast;
use crate::cluster::Cluster;
use crate::error::{CallError, NoAnswer, ReplicaError};

const DIGEST: Method<AtLeast, Digest> = Method::new("archive.digest", Codec::WIRE, Codec::WIRE);
const BEGIN: Method<MirroredDigest, Slot> = Method::new("mirror.begin-digest", Codec::WIRE, Codec::WIRE);
const POLL: Method<MirroredDigest, Option<u128>> = Method::new("mirror.end-digest", Codec::WIRE, Codec::WIRE);

const DIGEST_TIMEOUT: Duration = Duration::from_secs(1800);
/// How long one poll waits.
const POLL_WAIT: Duration = Duration::from_secs(3);

/// The digest of a replica's whole state.
#[derive(Clone, Debug)]
pub struct Digest {
    /// The last entry that it covers.
    pub slot: Slot,
    /// In hexadecimal.
    pub value: String,
}

/// Names a digest of a group's data that one member is computing.
#[derive(Clone, Copy, Debug)]
pub struct MirroredDigest {
    host: NodeId,
    group: GroupId,
    /// On a mirror, it is the source's slot.
    pub slot: Slot,
}

types::wire_fields! {
    Digest { slot, value }
    MirroredDigest { host, group, slot }
}

/// The latest mirrored digest of each group on this member.
#[derive(Default)]
pub(crate) struct MirroredDigests(Mutex<BTreeMap<GroupId, Begun>>);

#[derive(Clone)]
struct Begun {
    slot: Slot,
    /// `None` until it is computed. It closes if that fails.
    value: watch::Receiver<Option<u128>>,
}

impl Cluster {
    pub(crate) fn serve_digests(self: &Arc<Self>) {
        self.serve(&DIGEST, |cluster, wanted: AtLeast| async move {
            cluster.local_digest(wanted).await.map_err(|error| error.decline(wanted.group))
        });
        self.serve(&BEGIN, |cluster, MirroredDigest { group, slot, .. }| async move {
            cluster.begin_local_digest(group, slot).await.map_err(|error| error.decline(group))
        });
        self.serve(&POLL, |cluster, MirroredDigest { group, slot, .. }| async move {
            let begun = cluster.begun_digests().get(&group).filter(|begun| begun.slot == slot).cloned();
            let mut begun = begun.ok_or(Declined::new("it has restarted, or has begun a later digest"))?;
            match tokio::time::timeout(POLL_WAIT, begun.value.wait_for(Option::is_some)).await {
                Ok(Ok(value)) => Ok(*value),
                Ok(Err(_)) => Err(Declined::new("its replica cannot be read")),
                Err(_) => Ok(None),
            }
        });
    }

    /// The digest of the first of `hosts` that has applied `slot`.
    ///
    /// # Errors
    /// None has, or can read its state.
    pub fn digest<'a>(
        &'a self,
        hosts: &'a [NodeId],
        group: GroupId,
        slot: Slot,
    ) -> BoxFuture<'a, Result<Digest, NoAnswer>> {
        Box::pin(async move {
            Ok(self.call_any(group, hosts, &DIGEST, &AtLeast { group, slot }, DIGEST_TIMEOUT).await?.1)
        })
    }

    /// Has one of `hosts` begin the digest of its data at `slot` or later.
    ///
    /// # Errors
    /// As for [`digest`](Cluster::digest).
    pub fn begin_mirrored_digest<'a>(
        &'a self,
        hosts: &'a [NodeId],
        group: GroupId,
        slot: Slot,
    ) -> BoxFuture<'a, Result<MirroredDigest, NoAnswer>> {
        Box::pin(async move {
            let wanted = MirroredDigest { host: NodeId(0), group, slot };
            let timeout = keyspaces::request_timeout(self.keyspaces().config().election_timeout);
            let (host, slot) = self.call_any(group, hosts, &BEGIN, &wanted, timeout).await?;
            Ok(MirroredDigest { host, group, slot })
        })
    }

    /// `None` if it is not ready after a short wait.
    ///
    /// # Errors
    /// Its member does not answer, or has lost it.
    pub fn poll_mirrored_digest(
        &self,
        digest: MirroredDigest,
    ) -> BoxFuture<'_, Result<Option<u128>, CallError>> {
        Box::pin(async move { self.call(digest.host, &POLL, &digest, 2 * POLL_WAIT).await })
    }

    async fn local_digest(&self, wanted: AtLeast) -> Result<Digest, ReplicaError> {
        let checkpoint = self.local_checkpoint(wanted).await?;
        let slot = checkpoint.at().0;
        let value = compute(checkpoint, |checkpoint| checkpoint.digest(|_| true)).await?;
        Ok(Digest { slot, value: format!("{:032x}", value.ok_or(ReplicaError::Stopped)?) })
    }

    async fn begin_local_digest(&self, group: GroupId, least: Slot) -> Result<Slot, ReplicaError> {
        let node = self.keyspaces().group(group).ok_or(ReplicaError::Absent)?.node.clone();
        let followed = || node.mirroring().borrow().as_ref().and_then(|mirroring| mirroring.followed_slot());
        node.read_barrier(POLL_WAIT).await.map_err(ReplicaError::NoQuorum)?;
        let before = followed();
        let checkpoint = node.checkpoint().await.ok_or(ReplicaError::Stopped)?;
        let slot = before.unwrap_or(checkpoint.at().0);
        if slot < least {
            return Err(ReplicaError::Behind { applied: slot.0, wanted: least.0 });
        }
        if before != followed() {
            return Err(ReplicaError::Moved);
        }
        let (sender, value) = watch::channel(None);
        self.begun_digests().insert(group, Begun { slot, value });
        self.host().spawn(async move {
            match compute(checkpoint, |checkpoint| checkpoint.mirrored_digest()).await {
                Ok(value) => _ = sender.send_replace(Some(value)),
                Err(error) => error.log(group),
            }
        });
        Ok(slot)
    }

    fn begun_digests(&self) -> MutexGuard<'_, BTreeMap<GroupId, Begun>> {
        lock(&self.mirrored_digests.0)
    }
}

async fn compute<T: Send + 'static, E: std::error::Error + Send + Sync + 'static>(
    checkpoint: Checkpoint,
    digest: fn(Checkpoint) -> Result<T, E>,
) -> Result<T, ReplicaError> {
    let computed = serving::spawn_blocking(move || digest(checkpoint)).await;
    computed.map_err(ReplicaError::unreadable)?.map_err(ReplicaError::unreadable)
}
