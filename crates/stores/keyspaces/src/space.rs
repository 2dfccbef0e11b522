//! Gives disk space back after data was deleted, and while the disk is short.
//!
//! Left alone, a replica takes a checkpoint only after further writes, and keeps a tail of its log. So deleting would free nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use budget::disk;
use tokio::task::JoinSet;

use crate::cluster::Keyspaces;
use crate::group::RunningGroup;
use crate::replicas::LocalReplica;

const INTERVAL: Duration = Duration::from_secs(1);

/// The least garbage that is worth a checkpoint: ordinarily, and while the disk is short.
const GARBAGE_BYTES: u64 = 8 << 20;
const URGENT_GARBAGE_BYTES: u64 = 2 << 20;

/// Besides the checkpoint, the log begins a new segment.
const SEGMENT_BYTES: u64 = 1 << 20;

/// One replica since its space was last freed.
#[derive(Default)]
struct History {
    /// Its greatest size.
    peak_bytes: u64,
    /// How much its log had been written by then. `None` if this process has never freed it.
    log_bytes: Option<u64>,
    /// The model's own work, and whether it must run once more.
    work: JoinSet<()>,
    is_work_due: bool,
}

/// One replica now.
struct Measured {
    replica: LocalReplica,
    group: Option<Arc<RunningGroup>>,
    size_bytes: u64,
}

impl Keyspaces {
    /// About how much the engines have accepted and not yet written to their own files.
    pub fn unwritten_bytes(&self) -> u64 {
        let (groups, others) = (self.groups(), self.supervised_replicas());
        let handles =
            groups.iter().map(|group| &group.handle).chain(others.iter().map(|replica| &replica.handle));
        handles.filter_map(|handle| handle.pending_disk_bytes()).sum()
    }
}

/// Runs until it is dropped.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let mut histories: BTreeMap<(String, usize), History> = BTreeMap::new();
    loop {
        tokio::time::sleep(keyspaces.scaled(INTERVAL)).await;
        let measuring = keyspaces.clone();
        let measured = supervisor::spawn_blocking(move || measure(&measuring)).await;
        let Some(measured) = supervisor::propagate_panic(measured) else { return };
        let mut earlier = std::mem::take(&mut histories);
        for now in measured {
            let key = (now.replica.keyspace.clone(), now.replica.shard);
            // What was deleted before a restart shows in the size of the files.
            let first = || History {
                peak_bytes: now.group.as_ref().map_or(0, |it| it.node.disk_bytes()),
                ..History::default()
            };
            let mut history = earlier.remove(&key).unwrap_or_else(first);
            history.look(&now);
            history.start_work(&now.replica);
            histories.insert(key, history);
        }
    }
}

fn measure(keyspaces: &Keyspaces) -> Vec<Measured> {
    let in_groups = keyspaces.groups().into_iter().map(|group| (group.as_replica(), Some(group)));
    let others = keyspaces.supervised_replicas().into_iter().map(|replica| (replica, None));
    let measure = |(replica, group): (LocalReplica, _)| Measured {
        group,
        size_bytes: replica.handle.usage().size_bytes,
        replica,
    };
    in_groups.chain(others).map(measure).collect()
}

impl History {
    fn look(&mut self, Measured { replica, group, size_bytes }: &Measured) {
        self.peak_bytes = self.peak_bytes.max(*size_bytes);
        let log_bytes = group.as_ref().map_or(0, |group| group.node.metrics().log_bytes.get());
        // The checkpoint of a machine in memory is all of its data.
        let needed = replica.handle.pending_disk_bytes().unwrap_or(*size_bytes);
        let (deleted, is_short) = (self.peak_bytes - size_bytes, disk::shortage(needed).is_some());
        let logged = self.log_bytes.map_or(u64::MAX, |before| log_bytes.saturating_sub(before));
        let is_due =
            deleted >= size_bytes + GARBAGE_BYTES || is_short && deleted.max(logged) >= URGENT_GARBAGE_BYTES;
        let has_room = disk::space().is_none_or(|space| space.free_bytes >= needed + SEGMENT_BYTES);
        if !is_due || !has_room || group.as_ref().is_some_and(|group| group.node.waiting().is_some()) {
            return;
        }
        let reason = if is_short { "the disk is short" } else { "most of its data was deleted" };
        tracing::info!(keyspace = replica.keyspace, shard = replica.shard, reason, "freeing disk space");
        (self.peak_bytes, self.log_bytes) = (*size_bytes, Some(log_bytes));
        if let Some(group) = group {
            group.node.free_space();
        }
        self.is_work_due = true;
    }

    fn start_work(&mut self, replica: &LocalReplica) {
        while self.work.try_join_next().is_some() {}
        if self.work.is_empty()
            && std::mem::take(&mut self.is_work_due)
            && let Some(work) = replica.handle.free_space()
        {
            supervisor::spawn_in(&mut self.work, work);
        }
    }
}
