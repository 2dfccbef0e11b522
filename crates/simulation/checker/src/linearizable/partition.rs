//! Splits a history into partitions that can be checked independently.
//!
//! Linearizability is local: a store is linearizable if and only if each part is, when no operation touches two
//! parts. A transaction ties its keys together, and a range all keys inside it.

use crate::model::Model;

/// The ops of each partition, in ascending order.
pub(super) fn partitions(model: &impl Model, op_count: usize) -> Vec<Vec<usize>> {
    let mut parts = Parts { parent: (0..model.key_count() as u32).collect() };
    for op in 0..op_count {
        let mut keys = model.keys(op);
        if let Some(first) = keys.next() {
            keys.for_each(|key| parts.join(first, key));
        }
    }
    let mut partitions = vec![Vec::new(); model.key_count()];
    for op in 0..op_count {
        if let Some(key) = model.keys(op).next() {
            partitions[parts.root(key) as usize].push(op);
        }
    }
    partitions.retain(|partition| !partition.is_empty());
    partitions
}

/// The keys of a partition, for a report.
pub(super) fn keys_text(model: &impl Model, partition: &[usize]) -> String {
    let mut all: Vec<u32> = partition.iter().flat_map(|op| model.keys(*op)).collect();
    all.sort_unstable();
    all.dedup();
    match all[..] {
        [key] => format!("key {}", model.key_name(key)),
        [first, ..] => format!("{} keys from {} on", all.len(), model.key_name(first)),
        [] => "no key".to_owned(),
    }
}

struct Parts {
    parent: Vec<u32>,
}

impl Parts {
    fn root(&mut self, mut key: u32) -> u32 {
        while self.parent[key as usize] != key {
            let above = self.parent[self.parent[key as usize] as usize];
            self.parent[key as usize] = above;
            key = above;
        }
        key
    }

    fn join(&mut self, a: u32, b: u32) {
        let (a, b) = (self.root(a), self.root(b));
        self.parent[a.max(b) as usize] = a.min(b);
    }
}
