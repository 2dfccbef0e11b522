//! The plain followers whose keyspace was deleted. Each keeps its data and goes on trying, so it follows the next keyspace of that name.
//!
//! Not here: a fallback, which never connects again by itself (`redis_store::Fallbacks`).

use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

use serving::health::Report;
use tokio::time::Instant;
use types::sync::lock;

/// A follower tries again a second after each refusal, and a refusal takes some seconds. After this long it has given up.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The orphans of all keyspaces at this member.
#[derive(Debug, Default)]
pub(crate) struct Orphans(Mutex<Vec<Orphan>>);

#[derive(Debug)]
struct Orphan {
    keyspace: String,
    /// Where it says that it serves.
    address: String,
    /// Where it connects from.
    ip: IpAddr,
    heard: Instant,
}

impl Orphans {
    pub(super) fn add(&self, keyspace: &str, address: String, ip: IpAddr) {
        lock(&self.0).push(Orphan { keyspace: keyspace.to_owned(), address, ip, heard: Instant::now() });
    }

    /// Notes a connection that the port of a missing keyspace has refused. It is refused before it says who it is.
    pub(crate) fn note_attempt(&self, keyspace: &str, ip: IpAddr) {
        for orphan in lock(&self.0).iter_mut().filter(|it| it.keyspace == keyspace && it.ip == ip) {
            orphan.heard = Instant::now();
        }
    }

    /// The keyspace is served again.
    pub(crate) fn forget(&self, keyspace: &str) {
        lock(&self.0).retain(|orphan| orphan.keyspace != keyspace);
    }

    pub(crate) fn addresses(&self, keyspace: &str) -> Vec<String> {
        lock(&self.0).iter().filter(|it| it.keyspace == keyspace).map(|it| it.address.clone()).collect()
    }

    pub(crate) fn report(&self, report: &mut Report) {
        let mut orphans = lock(&self.0);
        orphans.retain(|orphan| orphan.heard.elapsed() < SILENCE_MAX);
        for Orphan { keyspace, address, .. } in orphans.iter() {
            report.add(redis_store::orphaned_follower(keyspace, address));
        }
    }
}
