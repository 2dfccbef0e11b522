//! Tells traces how long each write waited for its sync, whether the log or the journal made it.

use std::collections::VecDeque;
use std::sync::Arc;

use consensus::WriteSeq;
use storage::LogOp;
use trace_spans::{SyncLog, Tick};

pub(super) struct TracedSyncs {
    log: Arc<SyncLog>,
    /// The writes that are not durable, each with the lowest and the highest slot that it puts.
    waiting: VecDeque<(WriteSeq, Option<(u64, u64)>)>,
}

impl TracedSyncs {
    pub(super) fn new(cluster: u64, keyspace: &str) -> TracedSyncs {
        TracedSyncs { log: SyncLog::register(cluster, keyspace), waiting: VecDeque::new() }
    }

    pub(super) fn begin(&mut self, now: Tick, write: WriteSeq, ops: &[LogOp]) {
        if self.waiting.is_empty() {
            self.log.begin(now);
        }
        let slots =
            ops.iter().filter_map(|op| if let LogOp::Put(slot, _) = op { Some(slot.0) } else { None });
        self.waiting.push_back((write, slots.clone().min().zip(slots.max())));
    }

    pub(super) fn end(&mut self, now: Tick, upto: WriteSeq) {
        let durable = self.waiting.partition_point(|(write, _)| *write <= upto);
        let slots = self.waiting.drain(..durable).filter_map(|(_, slots)| slots);
        let slots =
            slots.reduce(|(low, high), (other_low, other_high)| (low.min(other_low), high.max(other_high)));
        self.log.end(now, slots.map(|(low, high)| low..=high));
        if !self.waiting.is_empty() {
            self.log.begin(now);
        }
    }
}
