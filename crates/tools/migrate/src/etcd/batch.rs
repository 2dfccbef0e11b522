//! Grouping revisions into import requests. One revision is itself an [`ImportRequest`], possibly without events.

use std::collections::HashSet;

use etcd_proto::althingpb::ImportRequest;
use etcd_proto::mvccpb::{Event, KeyValue, event::EventType};
use prost::Message;

use report::failure::Failure;

/// Below the default `--max-request-bytes`. Only a single revision makes a larger request: it cannot be split.
const BATCH_BYTES: usize = 1 << 20;
/// Bounds the time that one request takes to apply.
pub(super) const BATCH_CHANGES: usize = 5_000;

/// Merges consecutive revisions into requests. It is not fused: it goes on when its input has more.
pub(super) struct Batches<I> {
    revisions: I,
    /// The revision that did not fit into the last request.
    held: Option<ImportRequest>,
}

impl<I> Batches<I> {
    pub(super) fn new(revisions: I) -> Batches<I> {
        Batches { revisions, held: None }
    }
}

impl<I: Iterator<Item = Result<ImportRequest, Failure>>> Batches<I> {
    fn batch(&mut self) -> Result<Option<ImportRequest>, Failure> {
        let first = self.held.take().map(Ok).or_else(|| self.revisions.next());
        let Some(mut batch) = first.transpose()? else { return Ok(None) };
        let mut bytes = batch.encoded_len();
        while let Some(next) = self.revisions.next().transpose()? {
            bytes += next.encoded_len();
            if bytes > BATCH_BYTES || batch.events.len() + next.events.len() > BATCH_CHANGES {
                self.held = Some(next);
                break;
            }
            batch.events.extend(next.events);
            batch.revision = next.revision;
        }
        Ok(Some(batch))
    }
}

impl<I: Iterator<Item = Result<ImportRequest, Failure>>> Iterator for Batches<I> {
    type Item = Result<ImportRequest, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.batch().transpose()
    }
}

/// The request for one revision. An old etcd let a transaction change a key twice: only the last change counts.
pub(super) fn of_revision(revision: i64, mut events: Vec<Event>) -> ImportRequest {
    if events.len() > 1 {
        let mut seen = HashSet::new();
        events.reverse();
        events.retain(|event| seen.insert(event.kv.as_ref().map(|kv| kv.key.clone())));
        events.reverse();
    }
    ImportRequest { events, revision, compacted: 0 }
}

pub(super) fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

pub(super) fn delete_event(key: bytes::Bytes, mod_revision: i64) -> Event {
    let kv = KeyValue { key, mod_revision, ..KeyValue::default() };
    Event { r#type: EventType::Delete.into(), kv: Some(kv), prev_kv: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A large value after a nearly full batch must not push the request over the target's limit.
    #[test]
    fn only_a_single_revision_exceeds_the_batch_size() {
        let sizes = [400_000, 500_000, 1_400_000, 10, 10];
        let revision =
            |(len, revision)| Ok(of_revision(revision, vec![delete_event(vec![b'k'; len].into(), revision)]));
        let batches = Batches::new(sizes.into_iter().zip(2..).map(revision)).map(Result::unwrap);
        let batches: Vec<_> = batches.map(|batch| (batch.events.len(), batch.revision)).collect();
        assert_eq!(batches, [(2, 3), (1, 4), (2, 6)]);
    }

    #[test]
    fn the_last_change_of_a_key_in_a_revision_counts() {
        let put = Event { r#type: EventType::Put.into(), ..delete_event("a".into(), 2) };
        let kept = [delete_event("b".into(), 2), delete_event("a".into(), 2)];
        assert_eq!(of_revision(2, [&[put], &kept[..]].concat()).events, kept);
    }
}
