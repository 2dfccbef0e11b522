//! Serves followers: Redis servers after `REPLICAOF`, and tools that send `PSYNC` or `SYNC`.
//!
//! ```text
//!   REPLCONF ──▶ PSYNC ──▶ which shards? ──▶ can it resume? ──no──▶ a snapshot ──▶ the shards' streams, merged
//!                                                  └──yes─────────────────────────────▲
//! ```
//!
//! A follower of one shard gets that shard's offsets, which hold at every host. A follower of several gets their sum, and only this member
//! knows in which order it has sent their parts.
//!
//! Invariant `KeepsItsSlots`: a follower that shows its id gets the slots that it had, or all slots, or nothing.
//!
//! Invariant `WithinLimits`: a follower gets no snapshot and no command that it is known or presumed to lack support for.
//!
//! Not here: what the stream holds ([`redis_machine::replication`]).

mod admission;
pub(crate) mod fallback;
mod handshake;
mod id;
mod interleaving;
mod link;
mod orphans;
pub(crate) mod report;
mod scope;

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use tokio::sync::watch;
use types::sync::lock;

use self::admission::{Identity, Refusal};
pub(crate) use self::handshake::{Capabilities, Start, psync, replconf, sync};
use self::id::ReplicationId;
use self::interleaving::Interleaving;
pub(crate) use self::link::serve;
pub(crate) use self::orphans::Orphans;
use crate::statistics::Count;

/// How many followers of several shards can resume.
const MERGED_KEPT: usize = 16;

/// The followers of one keyspace at this member.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// It also notifies when one of them acknowledges.
    attached: watch::Sender<Vec<Arc<Follower>>>,
    /// The latest followers of several shards, whether attached or not.
    merged: Mutex<VecDeque<Arc<Follower>>>,
    /// The latest followers that could not hold the data.
    refusals: Mutex<VecDeque<Refusal>>,
    fallback: Mutex<Option<fallback::Observation>>,
    orphans: Arc<Orphans>,
    pub(crate) full_syncs: Count,
    pub(crate) resumptions: Count,
    pub(crate) failed_resumptions: Count,
}

/// One connection of a follower.
#[derive(Debug)]
struct Follower {
    id: ReplicationId,
    identity: Identity,
    parts: Vec<Part>,
    progress: Mutex<Progress>,
}

/// A shard that a follower gets.
#[derive(Clone, Copy, Debug)]
struct Part {
    shard: usize,
    stream: u64,
}

#[derive(Debug)]
struct Progress {
    /// False while it gets its snapshot.
    is_online: bool,
    /// The offset that it has last reported.
    acknowledged: Option<u64>,
    heard: tokio::time::Instant,
    sent: Interleaving,
}

/// Lists a follower as attached, until it is dropped.
struct Attachment<'a> {
    followers: &'a Followers,
    follower: &'a Arc<Follower>,
}

impl Followers {
    pub(crate) fn new(orphans: Arc<Orphans>) -> Followers {
        Followers { orphans, ..Followers::default() }
    }

    /// Waits until no follower is connected.
    pub(crate) async fn detached(&self) {
        self.attached.subscribe().wait_for(Vec::is_empty).await.ok(); // `self` has the sender
    }

    pub(crate) fn count(&self) -> usize {
        self.attached.borrow().len()
    }

    fn attach<'a>(&'a self, follower: &'a Arc<Follower>) -> Attachment<'a> {
        if follower.parts.len() > 1 {
            let mut merged = lock(&self.merged);
            merged.truncate(MERGED_KEPT - 1);
            merged.push_front(follower.clone());
        }
        self.attached.send_modify(|attached| attached.push(follower.clone()));
        Attachment { followers: self, follower }
    }

    fn merged_with(&self, id: ReplicationId) -> Option<Arc<Follower>> {
        lock(&self.merged).iter().find(|follower| follower.id == id).cloned()
    }
}

impl Drop for Attachment<'_> {
    fn drop(&mut self) {
        self.followers.attached.send_modify(|attached| attached.retain(|it| !Arc::ptr_eq(it, self.follower)));
    }
}
