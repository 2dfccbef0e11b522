//! `/v1/kv/`: keys, compare-and-set, and locks.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use etcd_machine::{Policy, Revision, Verb};
use http::StatusCode;
use serde_json::Value;
use service_kit::ApiError;
use types::Wire;

use super::call::{Call, Reply, text, to_json, with_body};
use super::records;
use crate::rejection::rejected;
use crate::renderings::{Query, Render};
use crate::rights::Scope;
use crate::state::entries::{self, Content};
use crate::state::{State, Transaction};
use crate::watchers::Topic;

const KEY_BYTES_MAX: usize = 2048;

pub(super) async fn get(call: &Call<'_>, key: &str) -> Reply {
    let scope = if call.has("recurse") || call.has("keys") { Scope::Prefix } else { Scope::Key };
    validate_key(key, scope)?;
    if scope == Scope::Prefix {
        return listing(call, key).await;
    }
    call.rights.read_entries(key, scope)?;
    let (state, index) = call.block(Topic::Key(key.to_owned())).await?;
    // The right may have been revoked during the wait.
    call.rights.read_entries(key, scope)?;
    let response = match state.entries.get(key) {
        Some(entry) if call.has("raw") => {
            let value = STANDARD.decode(&entry.value.value).map_err(ApiError::internal)?;
            with_body(StatusCode::OK, "text/plain", value)
        }
        Some(entry) => call.json(&[records::entry(key, entry, 0)]),
        None => text(StatusCode::NOT_FOUND, ""),
    };
    Ok(call.indexed(index, response))
}

pub(super) async fn put(call: &Call<'_>, key: &str) -> Reply {
    validate_key(key, Scope::Key)?;
    call.rights.write_entries(key, Scope::Key)?;
    if ["cas", "acquire", "release"].into_iter().filter(|name| call.has(name)).count() > 1 {
        return Err(ApiError::invalid("Conflicting flags: give only one of cas, acquire and release"));
    }
    let content =
        Content { value: STANDARD.encode(&call.body), flags: unsigned(call, "flags")?.unwrap_or(0) };
    let condition = (cas_index(call)?, call.param("acquire"), call.param("release"));
    let plan = |txn: &mut Transaction<'_>| match condition {
        (Some(index), ..) if !entries::has_index(txn, key, index) => Ok(false),
        (None, None, None) => {
            entries::overwrite(txn, key, &content);
            Ok(true)
        }
        (Some(_), ..) => {
            entries::set(txn, key, &content);
            Ok(true)
        }
        (None, Some(session), _) => entries::acquire(txn, key, &content, session),
        (None, None, Some("")) => Err(rejected("missing session")),
        (None, None, Some(session)) => Ok(entries::release(txn, key, &content, session)),
    };
    Ok(call.json(&call.registry.update(plan).await?))
}

pub(super) async fn delete(call: &Call<'_>, key: &str) -> Reply {
    let scope = if call.has("recurse") { Scope::Prefix } else { Scope::Key };
    validate_key(key, scope)?;
    call.rights.write_entries(key, scope)?;
    let cas = cas_index(call)?;
    let plan = |txn: &mut Transaction<'_>| {
        match (scope, cas) {
            (Scope::Key, Some(index)) => return Ok(entries::delete_at_index(txn, key, index)),
            (Scope::Key, None) => txn.delete_entry_at_any_index(key),
            (Scope::Prefix, None) => txn.delete_entries_with_prefix(key),
            (Scope::Prefix, Some(_)) => return Err(ApiError::invalid("Conflicting flags: cas and recurse")),
        }
        Ok(true)
    };
    Ok(call.json(&call.registry.update(plan).await?))
}

/// Consul removes empty segments, `.` and `..` from a path. A transaction or an earlier release may have stored keys with them, so a
/// folder that exists under its literal name is left alone.
pub(super) async fn key_of_path(call: &Call<'_>, path: String) -> Result<String, ApiError> {
    let is_plain = |segment: &&str| !matches!(segment.trim_end_matches('/'), "" | "." | "..");
    let Some(position) = path.split_inclusive('/').position(|segment| !is_plain(&segment)) else {
        return Ok(path);
    };
    let literal: String = path.split_inclusive('/').take(position + 1).collect();
    if call.state().await?.entries_with_prefix(&literal).next().is_some() {
        return Ok(path);
    }
    // A recursive deletion must never reach further than it says: `app/$UNSET/` is not `app/`.
    let deletes_tree = call.method() == http::Method::DELETE && call.has("recurse");
    if deletes_tree && !path.split_inclusive('/').next_back().is_some_and(|last| is_plain(&last)) {
        return Err(ApiError::invalid(format_args!(
            "nothing was deleted: the prefix {path:?} ends in an empty segment, `.` or `..`; name the folder itself"
        )));
    }
    let mut segments = Vec::new();
    for segment in path.split_inclusive('/') {
        if is_plain(&segment) {
            segments.push(segment);
        } else if segment.starts_with("..") {
            segments.pop();
        }
    }
    Ok(segments.concat())
}

fn unsigned(call: &Call<'_>, name: &'static str) -> Result<Option<u64>, ApiError> {
    call.number(name).map_err(|error| rejected(format_args!("strconv.ParseUint: {error}")))
}

fn cas_index(call: &Call<'_>) -> Result<Option<Revision>, ApiError> {
    Ok(unsigned(call, "cas")?.map(|index| Revision::try_from(index).unwrap_or(Revision::MAX)))
}

pub(super) fn validate_key(key: &str, scope: Scope) -> Result<(), ApiError> {
    if key.is_empty() && scope == Scope::Key {
        return Err(ApiError::invalid("Missing key name"));
    }
    if key.len() > KEY_BYTES_MAX {
        return Err(ApiError::invalid(format_args!(
            "the key is {} bytes long; the limit is {KEY_BYTES_MAX}",
            key.len()
        )));
    }
    Ok(())
}

async fn listing(call: &Call<'_>, prefix: &str) -> Reply {
    let topic = Topic::Prefix(prefix.to_owned());
    let (state, _) = call.block(topic.clone()).await?;
    let rendering = loop {
        let policy = call.rights.policy()?;
        // One path can stand for two prefixes: see `key_of_path`.
        let text = call.as_query().text + prefix;
        let query = Query { text, rights: policy.as_deref().map(Wire::to_bytes) };
        let render = render_listing(call, prefix, policy.clone());
        let rendering = call.registry.render(state.clone(), topic.clone(), query, render).await?;
        // The rendering may be of later rows, which were written after a revocation.
        call.rights.confirm().await;
        if call.rights.policy()? == policy {
            break rendering;
        }
    };
    let index = rendering.index.max(1);
    let response = match rendering.body.is_empty() {
        true => text(StatusCode::NOT_FOUND, ""),
        false => rendering.into_json_response(),
    };
    Ok(call.indexed(index, response))
}

/// Renders what `policy` may read; nothing at all if Consul would answer 404.
fn render_listing(call: &Call<'_>, prefix: &str, policy: Option<Arc<Policy>>) -> Render {
    let is_readable = move |key: &str| {
        let scope = etcd_machine::Scope::ConsulKv;
        policy.as_ref().is_none_or(|policy| policy.allows(&scope, Verb::Read, key.as_bytes(), b""))
    };
    let (prefix, is_pretty) = (prefix.to_owned(), call.has("pretty"));
    // Consul takes the misspelling too.
    let separator = call
        .has("keys")
        .then(|| call.param("separator").or(call.param("seperator")).unwrap_or_default().to_owned());
    Box::new(move |state| {
        // Once as values, and twice as a text that grows.
        let bytes = 3 * state.prefix_bytes(&prefix, separator.is_none());
        let _held =
            budget::memory::admit_buffer(bytes, "a listing of Consul keys").map_err(ApiError::unavailable)?;
        let listed = list(state, &prefix, separator.as_deref(), is_readable);
        // Consul answers an empty list only for the keys of an empty store.
        let is_found = !listed.is_empty() || (prefix.is_empty() && separator.is_some());
        Ok(if is_found { to_json(&listed, is_pretty) } else { Vec::new() })
    })
}

/// With a `separator`, even an empty one, only the keys.
fn list(
    state: &State,
    prefix: &str,
    separator: Option<&str>,
    is_readable: impl Fn(&str) -> bool,
) -> Vec<Value> {
    let found = state.entries_with_prefix(prefix).filter(|(key, _)| is_readable(key));
    if separator.is_none() {
        return found.map(|(key, entry)| records::entry(key, entry, 0)).collect();
    }
    let separator = separator.filter(|separator| !separator.is_empty());
    let folder_end =
        |key: &str| Some(prefix.len() + key[prefix.len()..].find(separator?)? + separator?.len());
    let mut keys: Vec<&str> = found.map(|(key, _)| &key[..folder_end(key).unwrap_or(key.len())]).collect();
    keys.dedup();
    keys.into_iter().map(Value::from).collect()
}
