//! Bringing the target's keys to the state of a snapshot: from nothing, or from an earlier revision of the same source.
//!
//! ```text
//!   ──── target's revision ─────────── snapshot's compacted revision ─────── snapshot's revision
//!     has it          surviving puts, but no deletes                  all changes
//! ```
//!
//! The deletes of the middle part are inferred from the keys that the target has and the snapshot lacks. Their revisions
//! are made up. Each entry that writes a piece of that part also compacts it, so no watcher takes it for the whole history.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use etcd_proto::althingpb::ImportRequest;
use etcd_proto::mvccpb::event::EventType;

use super::batch::{BATCH_CHANGES, Batches, delete_event};
use super::snapshot::{EMPTY_REVISION, Snapshot};
use super::target::Target;
use report::failure::Failure;
use report::output::{progress_bar, warning};

/// Writes what the snapshot has and the target lacks, and compacts as the source had.
///
/// # Errors
/// The file cannot be read, or the target refuses.
pub(super) async fn copy(snapshot: &Snapshot, target: &mut Target) -> Result<(), Failure> {
    let (start, compacted) = (target.revision(), snapshot.summary.compacted);
    let deletes = match start > EMPTY_REVISION && compacted > start {
        true => spread(&deleted_keys(snapshot, target).await?, start, compacted),
        false => VecDeque::new(),
    };
    write(snapshot, target, deletes).await
}

/// The same for a target that has a beginning of this very snapshot, and so no key that it lacks. It holds no keys in memory.
pub(super) async fn resume(snapshot: &Snapshot, target: &mut Target) -> Result<(), Failure> {
    check_resumable(snapshot, target).await?;
    write(snapshot, target, VecDeque::new()).await
}

async fn write(
    snapshot: &Snapshot,
    target: &mut Target,
    deletes: VecDeque<ImportRequest>,
) -> Result<(), Failure> {
    let start = target.revision();
    if snapshot.oversized > start {
        let revision = snapshot.oversized;
        warning(format_args!(
            "revision {revision} is too large to import, so the history up to it is compacted"
        ));
    }
    let bar = progress_bar(snapshot.summary.changes, "changes");
    let history = snapshot.revisions()?.filter(|next| {
        let Ok(next) = next else { return true };
        bar.inc(next.events.len() as u64);
        next.revision > start
    });
    for batch in Batches::new(merged(history, deletes)) {
        target.write_compacted(batch?, snapshot.summary.compacted).await?;
    }
    bar.finish_and_clear();
    target.compact(snapshot.summary.compacted).await
}

/// Refuses a target whose last revision is not the snapshot's revision of that number: somebody else has written to it.
async fn check_resumable(snapshot: &Snapshot, target: &Target) -> Result<(), Failure> {
    let start = target.revision();
    let last =
        snapshot.revisions()?.find(|next| !matches!(next, Ok(next) if next.revision < start)).transpose()?;
    let matches = match last.filter(|last| last.revision == start).map(|last| last.events.into_iter().next())
    {
        Some(Some(event)) => {
            let (is_put, kv) = (event.r#type() == EventType::Put, event.kv.unwrap_or_default());
            target.get(kv.key.clone()).await? == is_put.then_some(kv)
        }
        Some(None) => true,
        None => start == EMPTY_REVISION,
    };
    let refusal = Failure::new("a client has written to it during the restore");
    if matches { Ok(()) } else { Err(refusal.next("keep clients away, and restore into a new cluster")) }
}

/// The target's keys that the snapshot does not mention up to its compacted revision.
async fn deleted_keys(snapshot: &Snapshot, target: &Target) -> Result<Vec<Bytes>, Failure> {
    let mut mentioned = HashSet::new();
    for next in snapshot.revisions()? {
        let ImportRequest { events, revision, .. } = next?;
        if revision > snapshot.summary.compacted {
            break;
        }
        mentioned.extend(events.into_iter().filter_map(|event| Some(event.kv?.key)));
    }
    target.keys(|key| !mentioned.contains(key)).await
}

/// Deletes `keys` in the first revisions above `after`, and none above `upto`.
fn spread(keys: &[Bytes], after: i64, upto: i64) -> VecDeque<ImportRequest> {
    let per_revision = keys.len().div_ceil((upto - after) as usize).max(BATCH_CHANGES);
    let deletes = |(keys, revision): (&[Bytes], i64)| ImportRequest {
        events: keys.iter().map(|key| delete_event(key.clone(), revision)).collect(),
        revision,
        compacted: 0,
    };
    keys.chunks(per_revision).zip(after + 1..).map(deletes).collect()
}

/// By ascending revision. `history` reaches at least the last of `deletes`.
fn merged(
    history: impl Iterator<Item = Result<ImportRequest, Failure>>,
    mut deletes: VecDeque<ImportRequest>,
) -> impl Iterator<Item = Result<ImportRequest, Failure>> {
    let mut history = history.peekable();
    std::iter::from_fn(move || {
        if let (Some(Ok(next)), Some(delete)) = (history.peek_mut(), deletes.front()) {
            if delete.revision < next.revision {
                return deletes.pop_front().map(Ok);
            }
            if delete.revision == next.revision {
                next.events.extend(deletes.pop_front()?.events);
            }
        }
        history.next()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::batch::{of_revision, revision_of};

    #[test]
    fn inferred_deletes_fit_into_the_compacted_revisions() {
        let keys: Vec<Bytes> = (0..12_000).map(|number| number.to_string().into()).collect();
        for (upto, expected) in [
            (20, vec![(11, 5000), (12, 5001), (13, 2000), (20, 1)]),
            (12, vec![(11, 6000), (12, 6001), (20, 1)]),
        ] {
            let history =
                [12, 20].map(|revision| Ok(of_revision(revision, vec![delete_event("k".into(), revision)])));
            let all: Vec<_> =
                merged(history.into_iter(), spread(&keys, 10, upto)).map(Result::unwrap).collect();
            assert!(all.iter().all(|one| one.events.iter().all(|event| revision_of(event) == one.revision)));
            assert_eq!(all.iter().map(|one| (one.revision, one.events.len())).collect::<Vec<_>>(), expected);
        }
    }
}
