//! Bounds the connections to one keyspace at one member, in all and for each address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

use types::sync::lock;
use zookeeper_store::options::MAX_CLIENT_CONNECTIONS;

const CONNECTIONS_MAX: usize = 10_000;

#[derive(Default)]
pub(crate) struct Admission(Mutex<Counts>);

#[derive(Default)]
struct Counts {
    total: usize,
    by_address: BTreeMap<IpAddr, usize>,
}

/// Counts a connection until it is dropped.
pub(crate) struct Permit<'a>(&'a Admission, IpAddr);

impl Admission {
    /// An `address_max` of 0 is no limit. The error is for the log.
    pub(crate) fn admit(&self, address: IpAddr, address_max: usize) -> Result<Permit<'_>, String> {
        let mut counts = self.counts();
        if counts.total >= CONNECTIONS_MAX {
            return Err(format!("{CONNECTIONS_MAX} are connected"));
        }
        let count = counts.by_address.entry(address).or_default();
        if address_max > 0 && *count >= address_max {
            return Err(format!("its address has {count} connections ({MAX_CLIENT_CONNECTIONS})"));
        }
        *count += 1;
        counts.total += 1;
        Ok(Permit(self, address))
    }

    fn counts(&self) -> MutexGuard<'_, Counts> {
        lock(&self.0)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut counts = self.0.counts();
        counts.total -= 1;
        if let Some(count @ 2..) = counts.by_address.remove(&self.1) {
            counts.by_address.insert(self.1, count - 1);
        }
    }
}
