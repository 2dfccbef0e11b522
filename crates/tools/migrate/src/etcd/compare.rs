//! Compares the keys and values of the source and the target, before a cut-over.
//!
//! Revision numbers do not prove that a copy is right: a source that is restored from an older snapshot uses them again, for
//! other changes. The comparison also catches a watch that has dropped part of a revision, and a foreign write to the target.

use bytes::Bytes;
use etcd_proto::etcdserverpb as pb;
use etcd_proto::mvccpb::KeyValue;
use report::failure::Failure;
use report::output::{progress_bar, readable};
use restore::remote::count_all;

use super::source::Source;
use super::target::Target;

/// Keys that are compared at a time. Few, because each value may take more than a megabyte.
const PAGE_KEYS: usize = 200;

/// Compares at the target's revision. Returns `false` if the source has compacted that revision, so that nothing is known.
///
/// # Errors
/// A key differs, or either cluster refuses or stays unreachable.
pub(super) async fn confirm_copy(source: &Source, target: &Target) -> Result<bool, Failure> {
    let revision = target.revision();
    let keys = target.keys(|_| true).await?;
    let bar = progress_bar(keys.len() as u64, "keys");
    for page in pages(&keys) {
        let at_source = source.read_unless_compacted(pb::RangeRequest { revision, ..page.clone() });
        let (expected, found) = tokio::try_join!(at_source, target.read(page))?;
        let Some(expected) = expected else {
            bar.finish_and_clear();
            return Ok(false);
        };
        if let Some(key) = first_difference(&expected.kvs, &found.kvs) {
            bar.finish_and_clear();
            let key = readable(key);
            return Err(Failure::new(format_args!(
                "at revision {revision} the key {key} differs between the source and the copy"
            ))
            .next("check whether the source was restored from a snapshot, or a client wrote to the copy"));
        }
        bar.inc(found.kvs.len() as u64);
    }
    bar.finish_and_clear();
    Ok(true)
}

/// Reads that together cover every possible key, with at most [`PAGE_KEYS`] of the sorted `keys` in each.
///
/// Each has an end, because etcd counts a whole range whatever the limit. The limit leaves room for one key too many.
fn pages(keys: &[Bytes]) -> Vec<pb::RangeRequest> {
    let mut rest = pb::RangeRequest { count_only: false, limit: PAGE_KEYS as i64 + 1, ..count_all(0) };
    let mut pages = Vec::new();
    for next in keys.iter().step_by(PAGE_KEYS).skip(1) {
        pages.push(pb::RangeRequest { range_end: next.clone(), ..rest.clone() });
        rest.key = next.clone();
    }
    pages.push(rest);
    pages
}

/// The first key that one side lacks, or that differs in its value, revisions, version or lease. Both sides are sorted.
fn first_difference<'a>(ones: &'a [KeyValue], others: &'a [KeyValue]) -> Option<&'a Bytes> {
    let same = ones.iter().zip(others).take_while(|(one, other)| one == other).count();
    ones.get(same).into_iter().chain(others.get(same)).map(|kv| &kv.key).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pages_leave_no_gap() {
        let keys: Vec<Bytes> = (0..401).map(|number| format!("{number:03}").into()).collect();
        for (count, expected) in [(0, r"\0-\0"), (200, r"\0-\0"), (401, r"\0-200 200-400 400-\0")] {
            let show = |key: &[u8]| String::from_utf8_lossy(key).replace('\0', r"\0");
            let found = pages(&keys[..count]);
            let found = found.iter().map(|page| format!("{}-{}", show(&page.key), show(&page.range_end)));
            assert_eq!(Vec::from_iter(found).join(" "), expected);
        }
    }

    #[test]
    fn a_missing_key_and_another_value_are_named() {
        let kv = |key: &'static str, value: &'static str| KeyValue {
            key: key.into(),
            value: value.into(),
            ..KeyValue::default()
        };
        let all = [kv("a", "1"), kv("b", "2")];
        assert_eq!(first_difference(&all, &all), None);
        for (other, key) in
            [(vec![kv("a", "1")], "b"), (vec![kv("b", "2")], "a"), (vec![kv("a", "1"), kv("b", "3")], "b")]
        {
            assert_eq!(first_difference(&all, &other), Some(&Bytes::from(key)));
            assert_eq!(first_difference(&other, &all), Some(&Bytes::from(key)));
        }
    }
}
