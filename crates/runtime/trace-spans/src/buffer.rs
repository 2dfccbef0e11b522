//! The traces that a process holds: four first-in, first-out classes with a quarter of the memory each (BoundedMemory).
//!
//! ```text
//!   recent ──kept──▶ sampled (random, requested) ──▶ slow ──▶ error        a trace only moves to the right
//! ```

use std::collections::{BTreeMap, HashMap};

use serde::{Deserialize, Serialize};

use crate::ids::TraceId;
use crate::record::SpanRecord;
use crate::sampler::Reason;
use crate::trim;

const CLASSES: usize = 4;
/// What one process holds of one trace; beyond it, the least important spans are counted and dropped.
const TRACE_BYTES_MAX: usize = 1 << 20;
/// A trace's share of the tables, which may be half empty.
const ENTRY_BYTES: usize = 320;

/// What one process has of a trace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracePart {
    /// The trace.
    pub trace_id: TraceId,
    /// `None` while it is only among the recent ones.
    pub reason: Option<Reason>,
    /// In the order of their arrival.
    pub spans: Vec<SpanRecord>,
    /// Spans that did not fit.
    pub dropped_spans: u64,
}

pub(crate) struct Entry {
    pub(crate) part: TracePart,
    /// How many of the spans were offered to the exporter, and to the peers.
    pub(crate) exported: usize,
    pub(crate) announced: usize,
    /// Whether backends were told that it is sampled, so that it must be exported.
    pub(crate) is_requested: bool,
    bytes: usize,
    /// Its key in its class.
    number: u64,
}

#[derive(Default)]
struct Class {
    /// Oldest first.
    traces: BTreeMap<u64, TraceId>,
    bytes: usize,
}

#[derive(Default)]
pub(crate) struct Buffer {
    entries: HashMap<TraceId, Entry>,
    classes: [Class; CLASSES],
    next_number: u64,
}

impl Buffer {
    /// Adds spans to a trace and raises its reason, then evicts the oldest other traces of its class until that fits.
    pub(crate) fn add(&mut self, part: TracePart, memory_bytes: usize) -> &mut Entry {
        let (trace_id, class_bytes_max) = (part.trace_id, memory_bytes / CLASSES);
        let mut entry = self.remove(trace_id).unwrap_or_else(|| Entry::new(trace_id));
        entry.merge(part, TRACE_BYTES_MAX.min(class_bytes_max));
        let index = class_of(entry.part.reason);
        while self.classes[index].bytes + entry.bytes > class_bytes_max
            && let Some((_, &oldest)) = self.classes[index].traces.first_key_value()
        {
            self.remove(oldest);
        }
        self.next_number += 1;
        entry.number = self.next_number;
        self.classes[index].traces.insert(entry.number, trace_id);
        self.classes[index].bytes += entry.bytes;
        self.entries.entry(trace_id).insert_entry(entry).into_mut()
    }

    pub(crate) fn get(&self, trace_id: TraceId) -> Option<&TracePart> {
        self.entries.get(&trace_id).map(|entry| &entry.part)
    }

    /// Each class, from the recent traces to the errors, with its newest traces first.
    pub(crate) fn classes(&self) -> impl DoubleEndedIterator<Item = impl Iterator<Item = &TracePart>> {
        self.classes.iter().map(|class| class.traces.values().rev().map(|id| &self.entries[id].part))
    }

    /// Removes traces of about `bytes_max` in all, those with the strongest reasons first.
    pub(crate) fn take(&mut self, bytes_max: usize) -> Vec<TracePart> {
        let (mut parts, mut bytes) = (Vec::new(), 0);
        while bytes < bytes_max
            && let Some(&next) = self.classes.iter().rev().find_map(|class| class.traces.values().next())
            && let Some(entry) = self.remove(next)
        {
            bytes += entry.bytes;
            let reason = entry.part.reason.or(entry.is_requested.then_some(Reason::Requested));
            parts.push(TracePart { reason, ..entry.part });
        }
        parts
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.classes.iter().map(|class| class.bytes).sum()
    }

    fn remove(&mut self, trace_id: TraceId) -> Option<Entry> {
        let entry = self.entries.remove(&trace_id)?;
        let class = &mut self.classes[class_of(entry.part.reason)];
        class.traces.remove(&entry.number);
        class.bytes -= entry.bytes;
        Some(entry)
    }
}

impl Entry {
    fn new(trace_id: TraceId) -> Entry {
        let part = TracePart { trace_id, reason: None, spans: Vec::new(), dropped_spans: 0 };
        Entry { part, exported: 0, announced: 0, is_requested: false, bytes: ENTRY_BYTES, number: 0 }
    }

    fn merge(&mut self, more: TracePart, bytes_max: usize) {
        let part = &mut self.part;
        part.reason = part.reason.max(more.reason);
        part.dropped_spans = part.dropped_spans.saturating_add(more.dropped_spans);
        part.spans.reserve_exact(more.spans.len());
        self.bytes += trim::size_bytes(&more.spans);
        part.spans.extend(more.spans);
        if self.bytes > bytes_max {
            // An eighth is left free, so that a growing trace is not sorted for every span.
            let stays = trim::choose(&mut part.spans, (bytes_max / 8 * 7).saturating_sub(ENTRY_BYTES));
            let staying = |first: usize| stays[..first].iter().filter(|stays| **stays).count();
            (self.exported, self.announced) = (staying(self.exported), staying(self.announced));
            let mut verdicts = stays.iter();
            part.spans.retain(|_| verdicts.next() == Some(&true));
            part.dropped_spans = part.dropped_spans.saturating_add((stays.len() - part.spans.len()) as u64);
            self.bytes = ENTRY_BYTES + trim::size_bytes(&part.spans);
        }
        part.spans.shrink_to_fit();
    }
}

fn class_of(reason: Option<Reason>) -> usize {
    match reason {
        None => 0,
        Some(Reason::Random | Reason::Requested) => 1,
        Some(Reason::Slow) => 2,
        Some(Reason::Error) => 3,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::tests::span;

    const MEMORY: usize = 1 << 20;

    fn part(trace_id: TraceId, reason: Option<Reason>, count: u64) -> TracePart {
        let spans = (1..=count).map(|id| span(trace_id, id, 0, (0, 1))).collect();
        TracePart { trace_id, reason, spans, dropped_spans: 0 }
    }

    #[test]
    fn a_flood_stays_within_the_limit_and_evicts_no_error() {
        let (mut buffer, failed, early) = (Buffer::default(), TraceId::random(), TraceId::random());
        buffer.add(part(failed, None, 1), MEMORY);
        buffer.add(part(failed, Some(Reason::Error), 1), MEMORY);
        buffer.add(part(early, Some(Reason::Slow), 1), MEMORY);
        let allocated = allocation_counter::measure(|| {
            for reason in [None, Some(Reason::Requested), Some(Reason::Slow)].repeat(1000) {
                buffer.add(part(TraceId::random(), reason, 3), MEMORY);
            }
        });
        assert!(allocated.bytes_current as usize <= buffer.size_bytes(), "{allocated:?}");
        assert!(buffer.size_bytes() <= MEMORY);
        assert_eq!(buffer.get(early), None);
        buffer.add(part(failed, None, 1), MEMORY);
        assert_eq!(
            buffer.get(failed).map(|part| (part.reason, part.spans.len())),
            Some((Some(Reason::Error), 3))
        );
        assert_eq!(buffer.take(1)[0].trace_id, failed);
    }

    #[test]
    fn the_root_and_the_errors_survive_wherever_they_arrive() {
        for root_position in [0, 1500, 3000] {
            let (mut buffer, trace_id) = (Buffer::default(), TraceId::random());
            let mut spans: Vec<_> =
                (2..3002).map(|id| span(trace_id, id, 1, (id, id + 1 + id % 7))).collect();
            for failed in spans.iter_mut().step_by(10) {
                failed.error = Some("timeout".to_owned());
                failed.set("statement", "x".repeat(1000));
            }
            // Its parent is in another process.
            spans.insert(root_position, span(trace_id, 1, 9999, (0, 4000)));
            for batch in spans.chunks(100) {
                buffer.add(TracePart { spans: batch.to_vec(), ..part(trace_id, None, 0) }, MEMORY);
                assert!(buffer.size_bytes() <= MEMORY / CLASSES);
            }
            let kept = buffer.get(trace_id).unwrap();
            assert!(kept.spans.iter().any(|span| span.name == "1"));
            assert_eq!(kept.spans.iter().filter(|span| span.error.is_some()).count(), 300);
            assert_eq!(kept.spans.len() as u64 + kept.dropped_spans, 3001);
        }
    }

    #[test]
    fn an_endless_trace_counts_what_it_drops() {
        let mut buffer = Buffer::default();
        let kept = &buffer.add(part(TraceId::random(), None, 5000), MEMORY).part;
        assert!(kept.dropped_spans > 0);
        assert_eq!(kept.spans.len() as u64 + kept.dropped_spans, 5000);
        assert!(buffer.size_bytes() <= MEMORY / CLASSES);
    }
}
