//! A route's limit of requests in flight, of which one client cannot take all.
//!
//! The first half of the slots costs no bookkeeping. Beyond it, a client may hold as many as are still free.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use types::sync::lock;

use crate::stats::{Gauge, Slot};
use crate::util::network_of;

/// The slots of the second half, by client.
#[derive(Clone, Default)]
pub(super) struct Holders(Arc<Mutex<HashMap<IpAddr, u64>>>);

/// One request in flight, until it is dropped.
pub(crate) struct RouteSlot {
    _slot: Slot,
    holder: Option<(Holders, IpAddr)>,
}

impl Holders {
    pub(super) fn enter(&self, in_flight: &Gauge, limit: u64, client: IpAddr) -> Option<RouteSlot> {
        if let Some(slot) = in_flight.enter_below(limit / 2) {
            return Some(RouteSlot { _slot: slot, holder: None });
        }
        let (client, mut holders) = (network_of(client), lock(&self.0));
        let held = holders.get(&client).copied().unwrap_or(0);
        let slot = in_flight.enter_below(limit.saturating_sub(held))?;
        holders.insert(client, held + 1);
        Some(RouteSlot { _slot: slot, holder: Some((self.clone(), client)) })
    }
}

impl Drop for RouteSlot {
    fn drop(&mut self) {
        let Some((holders, client)) = &self.holder else { return };
        let mut holders = lock(&holders.0);
        if let Some(held @ 2..) = holders.remove(client) {
            holders.insert(*client, held - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_leaves_room_for_the_next() {
        let (holders, in_flight) = (Holders::default(), Gauge::default());
        let fill = |client: &str| -> Vec<_> {
            std::iter::from_fn(|| holders.enter(&in_flight, 64, client.parse().unwrap())).collect()
        };
        let held = ["2001:db8::1", "2001:db8::2", "192.0.2.1"].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [48, 0, 8]);
        drop(held);
        assert!(lock(&holders.0).is_empty());
    }
}
