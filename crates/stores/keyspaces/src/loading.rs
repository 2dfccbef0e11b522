//! Opens the replicas that a restarted member has on its disk, while the host goes on. So a keyspace is served as soon as it has loaded,
//! however long another takes.

use std::collections::BTreeMap;

use futures_util::StreamExt;
use keyspace_catalog::{GroupId, Replica};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use types::ColdSort;

use crate::scale::start_in_turn;

/// Keyspaces whose sizes differ by less than this load in the order of the catalog, and so in the same order on all members.
const SIZE_STEP_BYTES: u64 = 16 << 20;

/// The replicas that are being opened, each of which gives a `T`. Dropping it abandons them.
pub(crate) struct Loading<T> {
    /// Those that have not been [taken](Loading::take).
    replicas: BTreeMap<GroupId, Replica>,
    opened: Vec<(GroupId, T)>,
    outcomes: mpsc::UnboundedReceiver<(GroupId, T)>,
    _task: JoinSet<()>,
}

/// One replica that is to be opened.
pub(crate) struct Load<F> {
    pub(crate) group: GroupId,
    pub(crate) replica: Replica,
    /// What all replicas of its keyspace must read before that is served.
    pub(crate) keyspace_bytes: u64,
    pub(crate) open: F,
}

impl<T> Default for Loading<T> {
    fn default() -> Loading<T> {
        let (_, outcomes) = mpsc::unbounded_channel();
        Loading { replicas: BTreeMap::new(), opened: Vec::new(), outcomes, _task: JoinSet::new() }
    }
}

impl<T: Send + 'static> Loading<T> {
    /// Only a few replicas fit into memory while they recover, so those of small keyspaces go first.
    pub(crate) fn start<F: Future<Output = T> + Send + 'static>(mut loads: Vec<Load<F>>) -> Loading<T> {
        loads.cold_sort_by_key(|load| load.keyspace_bytes / SIZE_STEP_BYTES);
        let replicas = loads.iter().map(|load| (load.group, load.replica)).collect();
        let jobs = Vec::from_iter(loads.into_iter().map(|load| async move { (load.group, load.open.await) }));
        let (sender, outcomes) = mpsc::unbounded_channel();
        let mut task = JoinSet::new();
        supervisor::spawn_in(&mut task, async move {
            let mut opened = start_in_turn(jobs, true);
            while let Some(outcome) = opened.next().await {
                sender.send(outcome).ok(); // or this task is being aborted
            }
        });
        Loading { replicas, opened: Vec::new(), outcomes, _task: task }
    }

    pub(crate) fn replicas(&self) -> &BTreeMap<GroupId, Replica> {
        &self.replicas
    }

    /// Waits until a further replica has been opened; for ever if none is left. Cancel safe.
    pub(crate) async fn one(&mut self) {
        match self.outcomes.recv().await {
            Some(outcome) => self.opened.push(outcome),
            None => std::future::pending().await,
        }
    }

    /// Waits until all have been opened. Cancel safe.
    pub(crate) async fn all(&mut self) {
        while let Some(outcome) = self.outcomes.recv().await {
            self.opened.push(outcome);
        }
    }

    /// The outcomes that have been waited for.
    pub(crate) fn take(&mut self) -> Vec<T> {
        let outcome = |(group, outcome)| {
            self.replicas.remove(&group);
            outcome
        };
        std::mem::take(&mut self.opened).into_iter().map(outcome).collect()
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;
    use types::NodeId;

    use super::*;

    #[sim_test::test]
    async fn a_small_keyspace_is_opened_although_large_ones_come_first_and_hang() {
        let mut gates = Vec::new();
        let mut load = |group: u64, keyspace_bytes: u64| {
            let (gate, passed) = oneshot::channel::<()>();
            gates.extend((keyspace_bytes > 0).then_some(gate));
            let open = async move { passed.await.map_or(group, |()| group) };
            Load {
                group: GroupId(group),
                replica: Replica { member: NodeId(1), serial: 0 },
                keyspace_bytes,
                open,
            }
        };
        let loads = Vec::from_iter((1..=40).map(|group| load(group, if group < 40 { 1 << 30 } else { 0 })));
        let mut loading = Loading::start(loads);
        loading.one().await;
        assert_eq!((loading.take(), loading.replicas().len()), (vec![40], 39));

        drop(gates);
        loading.all().await;
        assert_eq!((loading.take().len(), loading.replicas().len()), (39, 0));
    }
}
