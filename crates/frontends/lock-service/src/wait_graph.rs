//! Finds a deadlock among queues. No I/O.
//!
//! A lease stands for one thread of control: while it waits for one lock it releases no other. An entry waits only for older
//! entries, so a cycle is always closed by its youngest entry, at the moment that this joins its queue. Each waiter therefore
//! checks once and ignores younger entries, and of two that race exactly the younger is refused.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;

use etcd_machine::{LeaseId, Revision};
use lock_queue::Queue;

use crate::api::Lease;

/// One edge of the graph.
#[derive(Clone, Debug)]
pub(crate) struct Wait {
    lease: Lease,
    lock: String,
    behind: Lease,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lease {} waits for {:?} behind lease {}", self.lease, self.lock, self.behind)
    }
}

/// Returns the cycle that `lease` closed by joining a queue at `fence`, starting with its own wait.
pub(crate) fn find_cycle(mut queues: Vec<Queue>, lease: LeaseId, fence: Revision) -> Option<Vec<Wait>> {
    queues.iter_mut().for_each(|queue| queue.retain(|entry| entry.fence <= fence));
    reduce(&mut queues);

    // Breadth first, for the shortest cycle. For each lease, the wait through which it was reached.
    let mut reached_by: BTreeMap<LeaseId, Wait> = BTreeMap::new();
    let mut frontier = VecDeque::from([lease]);
    while let Some(waiter) = frontier.pop_front() {
        for queue in &queues {
            let entry = queue.waiters().find(|entry| entry.lease == waiter);
            let Some(entry) = entry.filter(|entry| waiter != lease || entry.fence == fence) else { continue };
            for blocker in queue.blockers(entry) {
                if reached_by.contains_key(&blocker.lease) {
                    continue;
                }
                let lock = queue.name().to_owned();
                reached_by
                    .insert(blocker.lease, Wait { lease: Lease(waiter), lock, behind: Lease(blocker.lease) });
                if blocker.lease == lease {
                    return Some(path_to(lease, reached_by));
                }
                frontier.push_back(blocker.lease);
            }
        }
    }
    None
}

/// Lets every lease that waits for nothing finish, until only those are left that never can. A cycle alone is no deadlock if it
/// passes through a semaphore with another holder.
fn reduce(queues: &mut [Queue]) {
    loop {
        let waiting: BTreeSet<LeaseId> =
            queues.iter().flat_map(Queue::waiters).map(|entry| entry.lease).collect();
        if queues.iter().flat_map(Queue::holders).all(|entry| waiting.contains(&entry.lease)) {
            return;
        }
        queues.iter_mut().for_each(|queue| queue.retain(|entry| waiting.contains(&entry.lease)));
    }
}

fn path_to(lease: LeaseId, mut reached_by: BTreeMap<LeaseId, Wait>) -> Vec<Wait> {
    let mut path = Vec::new();
    let mut at = lease;
    while let Some(wait) = reached_by.remove(&at) {
        at = wait.lease.0;
        path.push(wait);
    }
    path.reverse();
    path
}

#[cfg(test)]
mod tests {
    use etcd_machine::KeyValue;
    use lock_queue::Kind::{self, Read, Semaphore, Write};
    use lock_queue::entry::{self, Claim};

    use super::*;

    /// A queue of (lease, fence, kind). Semaphores have two permits.
    fn queue(name: &str, entries: &[(LeaseId, Revision, Kind)]) -> Queue {
        let pairs = entries.iter().map(|&(lease, create_revision, kind)| {
            let value = Claim::new(kind, (kind == Semaphore).then_some(2), None).encode();
            KeyValue { key: entry::key(name, lease), value, lease, create_revision, ..KeyValue::default() }
        });
        Queue::new(name, pairs)
    }

    fn cycle(queues: &[Queue], lease: LeaseId, fence: Revision) -> Option<String> {
        let waits = find_cycle(queues.to_vec(), lease, fence)?;
        Some(waits.iter().map(|wait| format!("{} {} ", wait.lease, wait.lock)).collect())
    }

    #[test]
    fn only_the_youngest_waiter_of_a_cycle_is_refused() {
        let queues = [
            queue("a", &[(1, 10, Write), (3, 15, Write)]),
            queue("b", &[(2, 11, Write), (1, 13, Write)]),
            queue("c", &[(3, 12, Write), (2, 14, Write)]),
        ];
        assert_eq!(cycle(&queues, 3, 15).as_deref(), Some("3 a 1 b 2 c "));
        assert_eq!(cycle(&queues, 2, 14), None);
        assert_eq!(cycle(&queues, 1, 13), None);
    }

    #[test]
    fn a_reader_behind_a_waiting_writer_can_close_a_cycle() {
        let queues = [
            queue("a", &[(1, 10, Read), (2, 12, Write), (3, 14, Read)]),
            queue("b", &[(3, 11, Write), (1, 13, Write)]),
        ];
        assert_eq!(cycle(&queues, 3, 14).as_deref(), Some("3 a 2 a 1 b "));
    }

    #[test]
    fn a_semaphore_deadlocks_only_if_every_holder_is_stuck() {
        let pool = queue("pool", &[(1, 10, Semaphore), (2, 11, Semaphore), (3, 15, Semaphore)]);
        let one_stuck = queue("b", &[(3, 12, Write), (1, 13, Write)]);
        assert_eq!(cycle(&[pool.clone(), one_stuck], 3, 15), None);
        let both_stuck = queue("b", &[(3, 12, Write), (1, 13, Write), (2, 14, Write)]);
        assert_eq!(cycle(&[pool, both_stuck], 3, 15).as_deref(), Some("3 pool 1 b "));
    }

    #[test]
    fn waiting_behind_the_deadlock_of_others_is_no_cycle() {
        let queues = [
            queue("a", &[(1, 10, Write), (2, 13, Write), (3, 14, Write)]),
            queue("b", &[(2, 11, Write), (1, 12, Write)]),
        ];
        assert_eq!(cycle(&queues, 3, 14), None);
    }
}
