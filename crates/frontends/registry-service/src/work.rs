//! Describes the locked keys of Consul's KV store as open work. Their rows have no time, and their waiters only read.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use etcd_machine::{Scope, Verb};
use http::Request;
use serde_json::{Value, json};
use service_kit::work::{Work, WorkAction, WorkFilter, WorkKind, WorkListing, WorkSource, WorkVerb};
use service_kit::{ApiError, Identity, json};
use serving::http::Body;
use serving::routes::Outcome;

use crate::handle::Registry;
use crate::rights::Rights;
use crate::state::{Behavior, Session, State};

/// Consul's locks, in the listing of open work.
pub const WORK: WorkSource = WorkSource { name: "consul-locks", kind: WorkKind::Lock, model: None };

pub(crate) async fn answer(registry: Arc<Registry>, caller: Identity, request: Request<Body>) -> Outcome {
    let filter = WorkFilter::of(&request);
    let state = registry.latest().await?;
    let listing = serving::spawn_blocking(move || list(&state, caller).map(|listing| filter.apply(listing)));
    Ok(json::ok(&listing.await.map_err(ApiError::unavailable)??))
}

fn list(state: &State, caller: Identity) -> Result<WorkListing, ApiError> {
    let may_read = caller.filter_in(Scope::ConsulKv, Verb::Read)?;
    let rights = Rights::Of(Box::new(caller));
    let mut listing = WorkListing::default();
    for (id, session) in &state.sessions {
        let may_end = rights.write_session(state, id).is_ok();
        let keys =
            state.keys_locked_by(id).filter(|key| may_read(key) && !waits_for_semaphore(state, key, id));
        listing.work.extend(keys.map(|key| describe(key, session, may_end)));
    }
    Ok(listing)
}

/// Every contender of a semaphore locks `PREFIX/SESSION`. Only those that `PREFIX/.lock` lists have a permit.
fn waits_for_semaphore(state: &State, key: &str, session: &str) -> bool {
    let record = key.strip_suffix(session).and_then(|prefix| state.entries.get(&format!("{prefix}.lock")));
    record.is_some_and(|record| lists_holder(&record.value.value, session) == Some(false))
}

/// `None` if the value is no record of a semaphore.
fn lists_holder(base64: &str, session: &str) -> Option<bool> {
    let record: Value = serde_json::from_slice(&BASE64_STANDARD.decode(base64).ok()?).ok()?;
    match &record["Holders"] {
        Value::Object(holders) => Some(holders.contains_key(session)),
        Value::Array(holders) => Some(holders.iter().any(|holder| holder == session)),
        _ => None,
    }
}

fn describe(
    key: &str,
    Session { id, name, node, behavior, lock_delay_ms, .. }: &Session,
    may_end: bool,
) -> Work {
    let fate = if *behavior == Behavior::Delete { "deleted" } else { "released" };
    let effect = format!(
        "The session ends, and every key that it has locked is {fate}. Its lock-delay is {} s.",
        lock_delay_ms.div_ceil(1000)
    );
    let destroy = WorkAction {
        method: "PUT".to_owned(),
        ..WorkAction::post(WorkVerb::Break, &format!("/v1/session/destroy/{id}"), json!({}), &effect)
    };
    let short_id = id.split('-').next().unwrap_or(id);
    Work {
        owner: Some(format!("{} on node {node}", if name.is_empty() { "a session" } else { name })),
        actions: vec![destroy.needing("permission to write sessions, and the session's keys", may_end)],
        ..Work::new(WorkKind::Lock, format!("consul/{key}@{short_id}"), key, "its holder to release it")
    }
}
