//! Counts the bytes below the prefixes that have quotas. The store checks writes against the counts.
//!
//! Each member counts for itself, from one scan and the events after it, and refuses its own clients' writes. So writes in flight can
//! exceed a quota, and a delete makes room only after a moment. Nothing is refused before the first scan has finished.

use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Event, Listing, RangeRequest, ReadError, Reader, Revision};
use etcd_store::{Next, PrefixQuota as Quota, Subscription};
use serving::Shutdown;

/// Bytes of pairs that are read at a time to be counted.
const PAGE_BYTES: usize = 1 << 20;

/// Before another try, if the state cannot be read: it may be about to be replaced.
const AGAIN_AFTER: Duration = Duration::from_secs(1);

/// What a member knows of one prefix while it counts.
struct Count {
    /// The revision up to which everything was, or is being, looked at.
    upto: Revision,
    /// What changed since.
    changed: i64,
}

/// Keeps the count until the server or the node stops.
pub(crate) async fn count(quotas: &[Quota], reader: &Reader, mut events: Subscription, shutdown: &Shutdown) {
    if quotas.is_empty() {
        return;
    }
    let counting = async {
        // Once more from the beginning, whenever changes were missed.
        while let Some(missed) = count_from_now(quotas, reader, &mut events).await.transpose() {
            if let Err(error) = missed {
                tracing::warn!(%error, "cannot count what is below prefixes with a quota; trying again");
                tokio::time::sleep(AGAIN_AFTER).await;
            }
        }
    };
    tokio::select! { () = counting => {}, () = shutdown.requested() => {} }
}

/// Returns when changes were missed; `None` if there will be no more.
async fn count_from_now(
    quotas: &[Quota],
    reader: &Reader,
    events: &mut Subscription,
) -> Result<Option<()>, ReadError> {
    let listings = quotas.iter().map(|quota| list(reader, quota)).collect::<Result<Vec<_>, _>>()?;
    let mut counts: Vec<Count> =
        listings.iter().map(|listing| Count { upto: listing.revision(), changed: 0 }).collect();
    let mut looking = serving::spawn_blocking(|| {
        listings.into_iter().map(size_bytes).collect::<Result<Vec<i64>, ReadError>>()
    });
    let mut found: Option<Vec<i64>> = None;
    loop {
        tokio::select! {
            looked = &mut looking, if found.is_none() => match looked {
                Ok(sizes) => found = Some(sizes?),
                Err(_stopping) => return Ok(None),
            },
            next = events.next() => match next {
                Some(Next::Events(applied)) => {
                    for revision in &applied.revisions {
                        note(quotas, &mut counts, revision.revision, &revision.events);
                    }
                }
                Some(Next::Missed) => return Ok(Some(())),
                None => return Ok(None),
            },
        }
        for ((quota, count), found) in quotas.iter().zip(&counts).zip(found.iter().flatten()) {
            quota.set_used_bytes(u64::try_from(found + count.changed).unwrap_or(0));
        }
    }
}

/// Everything below a prefix, as it is now.
fn list(reader: &Reader, quota: &Quota) -> Result<Listing, ReadError> {
    let (key, range_end) = below(&quota.prefix);
    reader.list(RangeRequest { key, range_end, ..RangeRequest::default() })
}

/// The range of all keys that begin with a prefix, as a request says it.
fn below(prefix: &Bytes) -> (Bytes, Bytes) {
    let everything = Bytes::from_static(b"\0");
    let key = if prefix.is_empty() { everything.clone() } else { prefix.clone() };
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else { return (key, everything) };
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    (key, end.into())
}

fn size_bytes(mut listing: Listing) -> Result<i64, ReadError> {
    let mut bytes = 0;
    loop {
        let page = listing.page(PAGE_BYTES)?;
        bytes += page.part.kvs.iter().map(|kv| (kv.key.len() + kv.value.len()) as i64).sum::<i64>();
        if page.is_last {
            return Ok(bytes);
        }
    }
}

/// Takes the changes of a revision into account.
fn note(quotas: &[Quota], counts: &mut [Count], revision: Revision, events: &[Event]) {
    for (quota, count) in quotas.iter().zip(counts).filter(|(_, count)| revision > count.upto) {
        let below = events.iter().filter(|event| event.kv.key.starts_with(&quota.prefix));
        count.changed += below.map(growth_bytes).sum::<i64>();
    }
}

fn growth_bytes(event: &Event) -> i64 {
    let before = event.prev_kv.as_ref().map_or(0, |kv| kv.key.len() + kv.value.len());
    let after = match event.kind {
        etcd_machine::EventKind::Put => event.kv.key.len() + event.kv.value.len(),
        etcd_machine::EventKind::Delete => 0,
    };
    after as i64 - before as i64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_below_a_prefix_holds_what_begins_with_it() {
        let of = |prefix: &'static [u8]| below(&Bytes::from_static(prefix));
        let range =
            |key: &'static [u8], end: &'static [u8]| (Bytes::from_static(key), Bytes::from_static(end));
        assert_eq!(of(b"/a/"), range(b"/a/", b"/a0"));
        assert_eq!(of(b"a\xff\xff"), range(b"a\xff\xff", b"b"));
        assert_eq!(of(b"\xff"), range(b"\xff", b"\0"), "to the end");
        assert_eq!(of(b""), range(b"\0", b"\0"), "everything");
    }
}
