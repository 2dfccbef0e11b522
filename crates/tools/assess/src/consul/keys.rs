//! Reads the KV store by prefixes, since Consul's listings have no pages.

use migrate::Consul;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use registry_service::compatibility::{VALUE_BYTES_MAX, check_key, entry_bytes};
use report::failure::Failure;
use serde::Deserialize;
use types::ColdSort;

use crate::assessment::{Assessment, Finding};
use crate::pace::Pace;

const BATCH_KEYS_MAX: usize = 200;
/// Of a larger store, evenly spread batches are read.
const READ_KEYS_MAX: usize = 100_000;
/// A member counts the entries twice, because it holds them twice while it loads them.
const MEMORY_FACTOR: f64 = 2.0;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) key: String,
    /// In base64.
    pub(super) value: Option<String>,
    pub(super) flags: u64,
}

pub(super) struct Census {
    pub(super) keys: u64,
    pub(super) bytes: u64,
}

/// One request.
#[derive(Debug, PartialEq, Eq)]
enum Batch<'a> {
    Key(&'a str),
    Prefix(&'a str),
}

pub(super) async fn examine(consul: &Consul, assessment: &mut Assessment) -> Result<Census, Failure> {
    let mut names: Vec<String> = consul.get("kv/?keys&stale").await?;
    names.cold_sort();
    for name in &names {
        if let Err(error) = check_key(name) {
            assessment.block(Finding::new("size", "of a key", error.message).at(name));
        }
    }
    let (mut pace, mut keys, mut bytes) = (Pace::default(), 0, 0);
    for batch in batches(&names, "").into_iter().step_by(names.len().div_ceil(READ_KEYS_MAX).max(1)) {
        let path = match batch {
            Batch::Key(key) => format!("kv/{}?stale", utf8_percent_encode(key, NON_ALPHANUMERIC)),
            Batch::Prefix(prefix) => {
                format!("kv/{}?stale&recurse", utf8_percent_encode(prefix, NON_ALPHANUMERIC))
            }
        };
        for Entry { key, value, .. } in pace.run(consul.get::<Vec<Entry>>(&path)).await? {
            let value = value.unwrap_or_default();
            keys += 1;
            bytes += entry_bytes(&key, &value);
            if value.trim_end_matches('=').len() * 3 / 4 > VALUE_BYTES_MAX {
                let detail = format!("a value has at most {VALUE_BYTES_MAX} bytes");
                assessment.block(Finding::new("size", "of a value", detail).at(&key));
            }
        }
    }
    if names.len() > READ_KEYS_MAX {
        assessment.not_seen(format_args!("the values of all but {keys} keys"));
    }
    let mean_bytes = bytes as f64 / f64::from(keys).max(1.0);
    Ok(Census { keys: names.len() as u64, bytes: (MEMORY_FACTOR * mean_bytes * names.len() as f64) as u64 })
}

/// Requests that together return the sorted `names`, all of which start with `prefix`.
fn batches<'a>(names: &'a [String], prefix: &'a str) -> Vec<Batch<'a>> {
    let (mut batches, mut pending) = (Vec::new(), vec![(names, prefix)]);
    while let Some((names, prefix)) = pending.pop() {
        let next = |name: &str| name[prefix.len()..].chars().next();
        let longer = |name: &'a str| &name[..prefix.len() + next(name).map_or(0, char::len_utf8)];
        // Consul redirects a path with an empty or a dotted segment, so such keys are reached only by a shorter prefix.
        let is_redirected = |name: &'a String| {
            let path = format!("/{}", longer(name));
            path.ends_with("//") || path.ends_with("/.")
        };
        if names.len() <= BATCH_KEYS_MAX || names.iter().any(is_redirected) {
            batches.push(Batch::Prefix(prefix));
            continue;
        }
        for group in names.chunk_by(|left, right| next(left) == next(right)) {
            match longer(&group[0]) {
                key if key == prefix => batches.push(Batch::Key(key)),
                longer => pending.push((group, longer)),
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_cover_each_key_once_and_are_small_where_paths_allow_it() {
        let numbered = |prefix: &'static str| (0..1000).map(move |number| format!("{prefix}{number}"));
        let mut names: Vec<String> =
            numbered("é/").chain(numbered("odd//")).chain(["é/".to_owned()]).collect();
        names.sort_unstable();
        let mut covered = Vec::new();
        for batch in batches(&names, "") {
            let is_returned = |name: &&String| match batch {
                Batch::Key(key) => *name == key,
                Batch::Prefix(prefix) => name.starts_with(prefix),
            };
            assert!(
                names.iter().filter(is_returned).count() <= BATCH_KEYS_MAX || batch == Batch::Prefix("odd/")
            );
            covered.extend(names.iter().filter(is_returned).cloned());
        }
        covered.sort_unstable();
        assert_eq!(covered, names);
    }
}
