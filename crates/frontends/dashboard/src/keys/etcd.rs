//! Lists an etcd keyspace as folders: keys that share their next segment up to a `/` are one entry, which costs one seek.

use bytes::Bytes;
use etcd_machine::{
    CompareResult, CompareTarget, KeyRange, Need, Permission, PermissionKind, PutRequest, RangeRequest,
    RequestOp, TxnRequest,
};
use keyspaces::{DEFAULT, Keyspaces};
use schemars::JsonSchema;
use serde::Serialize;
use service_kit::{ApiError, Host, Identity, StoreError, ops};
use types::ColdSort;

use super::change::{Change, Changeable, changed};
use super::{Entry, Excerpt, Listing, PAGE_LEN, Query, VALUE_BYTES_MAX, text};

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(crate) struct Value {
    value: Excerpt,
    create_revision: i64,
    mod_revision: i64,
    version: i64,
    /// In hexadecimal.
    lease: Option<String>,
    #[serde(flatten)]
    changeable: Changeable,
}

/// The keys from `start`, up to but without `end` if there is one.
#[derive(Clone, Debug)]
struct Interval {
    start: Bytes,
    end: Option<Bytes>,
}

pub(super) fn value(host: &Host, identity: &Identity, query: &Query) -> Result<Option<Value>, ApiError> {
    let store = host.keyspace(&query.keyspace)?.by(&identity.caller);
    let found = store.get_local(query.key.clone())?;
    let may_write = store.permit(&[Need::Write(&query.key, b"")]).is_ok();
    Ok(found.map(|pair| Value {
        value: Excerpt::new(&pair.value, pair.value.len(), VALUE_BYTES_MAX),
        create_revision: pair.create_revision,
        mod_revision: pair.mod_revision,
        version: pair.version,
        lease: (pair.lease != 0).then(|| format!("{:x}", pair.lease)),
        changeable: Changeable {
            tag: pair.mod_revision.to_string(),
            may_edit: may_write,
            may_delete: may_write,
        },
    }))
}

/// The store checks the caller's rights. An edited key keeps its lease.
pub(super) async fn change(
    host: &Host,
    identity: &Identity,
    query: &Query,
    change: &Change,
) -> Result<(), ApiError> {
    let key = query.key.clone();
    let comparison = match change.if_tag.parse() {
        _ if change.is_unconditional() => {
            ops::compare(key.clone(), CompareResult::Greater, CompareTarget::Mod(0))
        }
        _ if change.is_creation() => ops::absent(key.clone()),
        Ok(revision @ 1..) => ops::unchanged(key.clone(), revision),
        _ => return Err(ApiError::invalid("if_tag must be the tag of a value, or *")),
    };
    let operation = match change.value.clone() {
        Some(value) if change.is_creation() => ops::put(key, value),
        Some(value) => RequestOp::Put(PutRequest { key, value, ignore_lease: true, ..PutRequest::default() }),
        None => ops::delete(key),
    };
    let request = TxnRequest { compare: vec![comparison], success: vec![operation], ..TxnRequest::default() };
    let (_, response) = host.keyspace(&query.keyspace)?.by(&identity.caller).txn(request).await?;
    if response.succeeded { Ok(()) } else { Err(changed()) }
}

pub(super) async fn list(
    host: &Host,
    keyspaces: &Keyspaces,
    identity: &Identity,
    query: Query,
) -> Result<Listing, ApiError> {
    // Refuses `system` and names what is missing.
    host.keyspace(&query.keyspace)?;
    let store = match query.keyspace.as_str() {
        DEFAULT => keyspaces.default_store().clone(),
        name => keyspaces.kv(name).ok_or_else(|| ApiError::unavailable("the keyspace is starting"))?,
    };
    // The store checks every read again, so a mistake in `readable` can only fail the listing.
    let reader = store.reader().by(identity.caller.clone());
    let first_key = move |keys: &Interval| {
        let range_end = keys.end.clone().unwrap_or(Bytes::from_static(b"\0"));
        let request =
            RangeRequest { key: keys.start.clone(), range_end, keys_only: true, ..RangeRequest::default() };
        // Unlike a range with a limit, a page does not count the keys that follow it.
        Ok(reader.list(request)?.page(1)?.part.kvs.into_iter().next().map(|pair| pair.key))
    };
    let readable =
        readable(identity.rights_in(&query.keyspace)?.as_ref().map(|rights| &rights.permissions[..]));
    let from = query.cursor.as_deref().map(text::unescape).unwrap_or_default();
    let listed = serving::spawn_blocking(move || walk(&readable, &query.prefix, from, first_key)).await;
    Ok(listed.map_err(ApiError::internal)??)
}

/// What `permissions` allow to read, ordered by start; `None` allows everything.
fn readable(permissions: Option<&[Permission]>) -> Vec<Interval> {
    let Some(permissions) = permissions else { return vec![Interval { start: Bytes::new(), end: None }] };
    let interval = |permission: &Permission| match KeyRange::new(&permission.key, &permission.range_end) {
        KeyRange::Point(key) => Some(Interval { end: Some(successor(&key)), start: key }),
        KeyRange::Between(start, end) => Some(Interval { start, end: Some(end) }),
        KeyRange::From(start) => Some(Interval { start, end: None }),
        KeyRange::Empty => None,
    };
    let for_reading = permissions.iter().filter(|permission| permission.kind != PermissionKind::Write);
    let mut intervals: Vec<_> = for_reading.filter_map(interval).collect();
    intervals.cold_sort_by(|a, b| a.start.cmp(&b.start));
    intervals
}

/// One page of the entries below `prefix`, beginning at `from`.
fn walk(
    readable: &[Interval],
    prefix: &Bytes,
    from: Bytes,
    first_key: impl Fn(&Interval) -> Result<Option<Bytes>, StoreError>,
) -> Result<Listing, StoreError> {
    // No key is empty, and the store refuses a range that starts so.
    let start = from.max(prefix.clone()).max(successor(b""));
    let mut rest = Interval { start, end: prefix_end(prefix) };
    let mut listing = Listing::default();
    for allowed in readable {
        while let Some(key) = rest.intersection(allowed).as_ref().map(&first_key).transpose()?.flatten() {
            if listing.entries.len() == PAGE_LEN {
                listing.next = Some(text::escape(&key));
                return Ok(listing);
            }
            let (name, kind, after) = match key[prefix.len()..].iter().position(|byte| *byte == b'/') {
                Some(slash) => {
                    let folder = &key[..=prefix.len() + slash];
                    (folder, "folder", ops::prefix_end(folder))
                }
                None => (&key[..], "key", successor(&key)),
            };
            listing.entries.push(Entry {
                key: text::escape(name),
                kind: kind.to_owned(),
                memory_bytes: None,
            });
            rest.start = after;
        }
    }
    Ok(listing)
}

impl Interval {
    fn intersection(&self, other: &Interval) -> Option<Interval> {
        let start = (&self.start).max(&other.start).clone();
        let end = self.end.iter().chain(&other.end).min().cloned();
        end.as_ref().is_none_or(|end| start < *end).then_some(Interval { start, end })
    }
}

/// The first key after `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// The first key after all that start with `prefix`, if there is one.
fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    prefix.iter().any(|byte| *byte < u8::MAX).then(|| ops::prefix_end(prefix))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const KEYS: [&str; 8] = ["/a/1", "/a/2", "/b", "app", "app/", "app/x/1", "app/y", "secret/1"];

    #[test]
    fn keys_below_the_next_slash_are_one_folder() {
        assert_eq!(names(&KEYS, None, ""), ["/", "app", "app/", "secret/"]);
        assert_eq!(names(&KEYS, None, "/"), ["/a/", "/b"]);
        assert_eq!(names(&KEYS, None, "app/"), ["app/", "app/x/", "app/y"]);
        assert_eq!(names(&KEYS, None, "se"), ["secret/"]);
    }

    #[test]
    fn a_folder_shows_only_if_it_holds_a_key_that_the_user_may_read() {
        let permissions = [
            permission(PermissionKind::Write, "secret/", "secret0"),
            permission(PermissionKind::Read, "secret/2", ""),
            permission(PermissionKind::ReadWrite, "app/x", "app/z"),
            permission(PermissionKind::Read, "app/y", ""),
            permission(PermissionKind::Read, "/a/2", ""),
        ];
        assert_eq!(names(&KEYS, Some(&permissions), ""), ["/", "app/"]);
        assert_eq!(names(&KEYS, Some(&permissions), "app/"), ["app/x/", "app/y"]);
        assert_eq!(names(&KEYS, Some(&permissions), "/a/"), ["/a/2"]);
        assert!(names(&KEYS, Some(&[]), "").is_empty());
    }

    #[test]
    fn pages_together_hold_every_entry_once() {
        let keys: Vec<String> = (0..2 * PAGE_LEN + 1).map(|number| format!("k{number:04}")).collect();
        assert_eq!(names(&keys.iter().map(String::as_str).collect::<Vec<_>>(), None, "k"), keys);
    }

    /// The entries of all pages.
    fn names(keys: &[&str], permissions: Option<&[Permission]>, prefix: &str) -> Vec<String> {
        let keys: BTreeSet<Bytes> = keys.iter().map(|key| text::unescape(key)).collect();
        let first_key = |range: &Interval| {
            let first = keys.range(range.start.clone()..).next();
            Ok(first.filter(|key| range.end.as_ref().is_none_or(|end| *key < end)).cloned())
        };
        let (mut names, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(from) = cursor {
            let page =
                walk(&readable(permissions), &text::unescape(prefix), text::unescape(&from), first_key)
                    .unwrap();
            assert!(page.entries.len() <= PAGE_LEN);
            names.extend(page.entries.into_iter().map(|entry| entry.key));
            cursor = page.next;
        }
        names
    }

    fn permission(kind: PermissionKind, key: &'static str, range_end: &'static str) -> Permission {
        Permission { kind, key: key.into(), range_end: range_end.into() }
    }
}
