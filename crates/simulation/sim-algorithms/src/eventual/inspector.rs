//! `x.replica`: what a replica holds of the keys that schedules use, with the cart's version vectors and the Merkle tree's hashes.

use std::collections::BTreeMap;

use anti_entropy::{Node, Record};
use bytes::Bytes;
use event_schema::{Details, Value};
use sim_kernel::schedule::REQUEST_KEYS;
use types::{ColdSort, NodeId};

/// A count of writes for each replica id.
type Vector = BTreeMap<u64, u64>;

#[derive(Default)]
pub(super) struct Inspector {
    /// The node behind each replica id, in the order of their first writes. Ids are random, and a node may use several in turn.
    writers: Vec<(u64, NodeId)>,
    /// The cart's vector in the last answer to each node's client.
    seen: BTreeMap<NodeId, Vector>,
    /// By the value that they put into the cart.
    writes: BTreeMap<Bytes, Write>,
    reported: BTreeMap<NodeId, Details>,
}

struct Write {
    /// What its client had seen.
    context: Vector,
    /// The replica id that made it, and its number among that id's writes. Known once it is durable.
    dot: Option<(u64, u64)>,
}

impl Inspector {
    /// The client of `node` has got an answer about the cart.
    pub fn on_answer(&mut self, node: NodeId, cart: &Record) {
        self.seen.insert(node, cart.version_vector().collect());
    }

    /// The client of `node` puts `value` into the cart.
    pub fn on_write(&mut self, node: NodeId, value: Bytes) {
        let context = self.seen.get(&node).cloned().unwrap_or_default();
        self.writes.insert(value, Write { context, dot: None });
    }

    /// Call it after each sync. Returns an event, unless nothing has changed.
    pub fn observe(&mut self, node: NodeId, core: &Node, cart: &Record) -> Option<Details> {
        let vector = self.named(cart.version_vector().collect(), node);
        self.number_new_writes(node, cart);
        let siblings: Vec<Value> =
            cart.siblings().iter().filter_map(|value| self.sibling(value, node)).collect();
        let hashes = REQUEST_KEYS.iter().filter_map(|key| {
            Some(((*key).into(), format!("{:04x}", core.leaf_hash(key.as_bytes())? & 0xffff).into()))
        });
        let details = Details::none()
            .field("values", values_of(cart))
            .field("vector", vector)
            .field("siblings", siblings)
            .field("hashes", Value::Map(hashes.collect()));
        (self.reported.insert(node, details.clone()).as_ref() != Some(&details)).then_some(details)
    }

    /// The values that are first seen at `node` are the latest writes of its newest id.
    fn number_new_writes(&mut self, node: NodeId, cart: &Record) {
        let vector: Vector = cart.version_vector().collect();
        let mut own_ids = self.writers.iter().rev().filter(|(_, writer)| *writer == node);
        let Some((&replica, &count)) = own_ids.find_map(|(id, _)| vector.get_key_value(id)) else { return };
        let mut numbers = (1..=count).rev();
        for value in cart.siblings().iter().rev() {
            if let Some(write) = self.writes.get_mut(value).filter(|write| write.dot.is_none()) {
                write.dot = numbers.next().map(|number| (replica, number));
            }
        }
    }

    /// A value, its vector, and the context of its write.
    fn sibling(&mut self, value: &Bytes, seen_at: NodeId) -> Option<Value> {
        let write = self.writes.get(value)?;
        let (replica, number) = write.dot?;
        let context = write.context.clone();
        let mut vector = context.clone();
        vector.insert(replica, number);
        let text = String::from_utf8_lossy(value).into_owned();
        Some(Value::List(vec![text.into(), self.named(vector, seen_at), self.named(context, seen_at)]))
    }

    fn named(&mut self, vector: Vector, seen_at: NodeId) -> Value {
        let mut counts: Vec<(String, u64)> =
            vector.into_iter().map(|(replica, count)| (self.name_of(replica, seen_at), count)).collect();
        counts.cold_sort();
        Value::Map(counts.into_iter().map(|(name, count)| (name.into(), count.into())).collect())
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
