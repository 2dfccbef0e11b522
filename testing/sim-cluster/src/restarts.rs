//! When the replicas of the memory-only keyspace have lost their memory, for its checker.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Instant;

use types::sync::lock;
use workloads::redis::Restart;

use crate::services::MEMORY_ONLY_KEYSPACE;

/// The machines whose current process has started a replica.
static HOSTS: Mutex<BTreeSet<Ipv4Addr>> = Mutex::new(BTreeSet::new());
static RESTARTS: Mutex<Vec<Restart>> = Mutex::new(Vec::new());

/// Takes a line of a member's log. Asking who hosts the keyspace would miss the replicas that move during faults.
pub fn note_log(host: Ipv4Addr, text: &str) {
    // A line that sums up many groups names none of them.
    let may_name_it = || text.contains(MEMORY_ONLY_KEYSPACE) || !text.contains("keyspace=");
    if text.starts_with("started a group") && may_name_it() {
        lock(&HOSTS).insert(host);
    }
}

/// A member was told to stop, which its replicas may do long before its process. Only the controller may call this, since it reads
/// the clients' clock.
pub fn note_stop(host: Ipv4Addr) {
    if lock(&HOSTS).contains(&host) {
        let at = Instant::now();
        lock(&RESTARTS).push(Restart { host, at });
    }
}

/// The same for the end of a member's process.
pub fn note_exit(host: Ipv4Addr) {
    note_stop(host);
    lock(&HOSTS).remove(&host);
}

/// All so far.
pub fn all() -> Vec<Restart> {
    lock(&RESTARTS).clone()
}
