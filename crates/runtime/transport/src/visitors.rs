//! Who has connected to the peer port lately, for intrusion detection.

use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};

use types::NodeId;
use types::sync::lock;

/// Visitors that wait to be taken at most. Later ones are dropped.
const VISITORS_MAX: usize = 256;

/// One connection to the peer port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Visitor {
    /// Where it came from.
    pub address: IpAddr,
    /// The member that it was let in as, which the log here may not know yet, or why it is no member at all.
    pub outcome: Result<NodeId, String>,
}

/// The visitors that have not been taken yet.
#[derive(Debug, Default)]
pub struct Visitors(Mutex<Vec<Visitor>>);

impl Visitors {
    /// Takes them all.
    pub fn take(&self) -> Vec<Visitor> {
        std::mem::take(&mut self.lock())
    }

    pub(crate) fn note(&self, address: IpAddr, outcome: Result<NodeId, String>) {
        let mut visitors = self.lock();
        if visitors.len() < VISITORS_MAX {
            visitors.push(Visitor { address: address.to_canonical(), outcome });
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Visitor>> {
        lock(&self.0)
    }
}
