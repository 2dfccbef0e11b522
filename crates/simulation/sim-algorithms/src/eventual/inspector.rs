//! `x.replica`: what a replica holds of the keys that schedules use, with the cart's version vector and the Merkle tree's hashes.

use std::collections::BTreeMap;

use anti_entropy::{Node, Record};
use event_schema::{Details, Value};
use sim_kernel::schedule::REQUEST_KEYS;
use types::{ColdSort, NodeId};

#[derive(Default)]
pub(super) struct Inspector {
    /// The node behind each replica id, in the order of their first writes. Ids are random, and a node may use several in turn.
    writers: Vec<(u64, NodeId)>,
    reported: BTreeMap<NodeId, Details>,
}

impl Inspector {
    /// Call it after each sync. Returns an event, unless nothing has changed.
    pub fn observe(&mut self, node: NodeId, core: &Node, cart: &Record) -> Option<Details> {
        let mut vector: Vec<(String, u64)> =
            cart.version_vector().map(|(replica, count)| (self.name_of(replica, node), count)).collect();
        vector.cold_sort();
        let vector = vector.into_iter().map(|(name, count)| (name.into(), count.into())).collect();
        let hashes = REQUEST_KEYS.iter().filter_map(|key| {
            Some(((*key).into(), format!("{:04x}", core.leaf_hash(key.as_bytes())? & 0xffff).into()))
        });
        let details = Details::none()
            .field("values", values_of(cart))
            .field("vector", Value::Map(vector))
            .field("hashes", Value::Map(hashes.collect()));
        (self.reported.insert(node, details.clone()).as_ref() != Some(&details)).then_some(details)
    }

    /// Such as `n2`, or `n2'` for its second id. A write is durable where it was made before any other node hears of it, so an id
    /// belongs to the node at which it is first seen.
    fn name_of(&mut self, replica: u64, seen_at: NodeId) -> String {
        let position = self.writers.iter().position(|(known, _)| *known == replica).unwrap_or_else(|| {
            self.writers.push((replica, seen_at));
            self.writers.len() - 1
        });
        let (_, writer) = self.writers[position];
        let earlier = self.writers[..position].iter().filter(|(_, other)| *other == writer).count();
        format!("n{}{}", writer.0, "'".repeat(earlier))
    }
}

/// The siblings of a record, with spaces between them.
pub(super) fn values_of(record: &Record) -> String {
    record.siblings().iter().map(|value| String::from_utf8_lossy(value)).collect::<Vec<_>>().join(" ")
}
