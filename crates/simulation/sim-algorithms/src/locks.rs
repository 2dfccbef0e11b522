//! The lock scenario: the etcd machine on Raft, with the server's lease clock and its rule for who holds a lock.
//!
//! Each node also runs a program that asks for the lock `job`, and writes the key `report` under its fence while it believes that
//! it holds the lock. A fault of a node is a fault of its program too. In `locks-unfenced`, the write does not compare the fence.

mod client;
mod leases;
mod oracle;

pub(crate) use self::client::Client;
pub(crate) use self::oracle::INVARIANTS;
use crate::report::{Figure, Statistics};
use etcd_machine::Machine;

/// The name of the lock.
const LOCK: &str = "job";
/// The key that it guards.
const REPORT: &str = "report";
const IN_MEMORY: &str = "an engine in memory does not fail";

pub(crate) fn figures(statistics: &Statistics) -> Vec<Figure> {
    let count = |key, label| Figure::new(key, label, statistics.count(key));
    vec![
        count("granted", "locks granted"),
        count("refused", "tokens refused"),
        count("expired", "holders and waiters whose lease expired"),
        count("written", "guarded writes accepted"),
        count("fenced", "guarded writes refused by their fence"),
    ]
}

/// The lock's queue, as a replica has applied it.
fn queue_of(machine: &Machine) -> lock_queue::Queue {
    let reader = state_machine::StateMachine::reader(machine);
    let (_, found) = reader.range(&lock_queue::entry::range(LOCK)).expect(IN_MEMORY);
    lock_queue::Queue::new(LOCK, found.kvs)
}
