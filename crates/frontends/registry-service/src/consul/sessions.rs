//! `/v1/session/`.

use std::ops::RangeInclusive;
use std::time::Duration;

use serde_json::{Value, json};
use service_kit::{ApiError, go_duration};
use sim_hooks::planted;

use super::call::{Call, Reply};
use super::definitions::{self, millis};
use super::fields::{Fields, parse_json};
use super::records;
use crate::backend::{Backend, CLUSTER_NODE};
use crate::heartbeats::written_or_confirmed;
use crate::local::sync;
use crate::rejection::rejected;
use crate::rights::Rights;
use crate::state::catalog::LIVENESS_CHECK;
use crate::state::identity;
use crate::state::{AsWritten, Behavior, Session, Transaction, sessions};
use crate::watchers::Topic;

/// Consul's bounds and defaults.
const TTLS: RangeInclusive<Duration> = Duration::from_secs(10)..=Duration::from_secs(24 * 3600);
const LOCK_DELAY_DEFAULT: Duration = Duration::from_secs(15);
const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);
/// Consul reads a lock delay below this many nanoseconds as seconds.
const LOCK_DELAY_NANOS_MIN: u128 = 1000;
const CHECKS_MAX: usize = 64;
/// A TTL with a longer text is returned in seconds.
const TTL_BYTES_MAX: usize = 32;

/// How long a renewal waits for its write before it asks the leader too.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(100);

pub(super) async fn create(call: &Call<'_>) -> Reply {
    call.rights.write_sessions()?;
    let mut session = parse(call)?;
    session.member = guarding_member(call, &session);
    if let Some(local) = &call.registry.own {
        sync::wait_for_takeover(local).await;
    }
    let plan = |txn: &mut Transaction<'_>| {
        // On another machine's node, the session would outlive this one.
        call.registry.guard_owner(txn)?;
        sessions::create(txn, &session)
    };
    call.registry.update(plan).await?;
    Ok(call.json(&json!({ "ID": session.id })))
}

/// This member, if only the shared node's failure could end the session. That node never fails. In Consul, such a session ends with
/// the agent or server that created it, and programs rely on that to free the locks of a machine that has died.
fn guarding_member(call: &Call<'_>, session: &Session) -> Option<u64> {
    planted!(SessionWithoutTtlNeverEnds => return None);
    let Backend::Member(host) = &call.registry.backend else { return None };
    let has_only_liveness =
        !session.checks.is_empty() && session.checks.iter().all(|id| id == LIVENESS_CHECK);
    let is_on_shared_node = session.node.eq_ignore_ascii_case(CLUSTER_NODE);
    (is_on_shared_node && has_only_liveness && session.ttl_ms.is_none()).then(|| host.member_id())
}

pub(super) async fn destroy(call: &Call<'_>, id: &str) -> Reply {
    let state = call.registry.latest().await?;
    call.rights.write_session(&state, id)?;
    if let (Rights::Of(caller), Some(key)) = (&call.rights, state.keys_locked_by(id).next()) {
        caller.audit(format_args!("ended the session {id}, which held the lock {key}"));
    }
    call.registry.end_session(id).await?;
    Ok(call.json(&true))
}

/// Rewriting the row restarts the leader's timer. If that write waits for a slow entry or disk, the leader's memory is enough.
pub(super) async fn renew(call: &Call<'_>, id: &str) -> Reply {
    let plan = |txn: &mut Transaction<'_>| {
        call.rights.write_session(txn.state(), id)?;
        let session = txn
            .renew_session(id)
            .ok_or_else(|| ApiError::not_found(format_args!("Session id '{id}' not found")))?;
        Ok(records::session(session))
    };
    let confirmed = async {
        tokio::time::sleep(WRITE_WAIT_MAX).await;
        let state = call.registry.loaded()?;
        let session = state.sessions.get(id).filter(|_| call.rights.write_session(&state, id).is_ok())?;
        call.registry.backend.touch_session(session).await.then(|| records::session(session))
    };
    let session = written_or_confirmed(call.registry.update(plan), confirmed).await?;
    Ok(call.json(&[session]))
}

pub(super) async fn info(call: &Call<'_>, id: &str) -> Reply {
    let (state, index) = call.block(Topic::Sessions).await?;
    Ok(call.indexed(index, call.json(&Vec::from_iter(state.sessions.get(id).map(records::session)))))
}

pub(super) async fn list(call: &Call<'_>, node: Option<&str>) -> Reply {
    let node = node.map(str::to_owned);
    call.list(Topic::Sessions, move |state, _| {
        let node = node.map(|node| identity::node_name(&state.catalog, &node));
        let is_wanted = |session: &Session| node.as_ref().is_none_or(|node| session.node == *node);
        Ok(state.sessions.values().filter(|session| is_wanted(session)).map(records::session).collect())
    })
    .await
}

/// Consul ignores unknown fields here.
fn parse(call: &Call<'_>) -> Result<Session, ApiError> {
    let mut fields = Fields::new("", parse_json(&call.body)?)?;
    fields.refuse_tenancy()?;
    let behavior = match fields.get::<String>("Behavior")?.as_str() {
        "" | "release" => Behavior::Release,
        "delete" => Behavior::Delete,
        other => return Err(rejected(format_args!("Invalid Behavior setting '{other}'"))),
    };
    let ttl: Value = fields.get("TTL")?;
    let ttl_text = ttl.as_str().filter(|text| text.len() <= TTL_BYTES_MAX).map(str::to_owned);
    let ttl = match ttl {
        Value::Null => None,
        Value::Number(nanos) if nanos.is_u64() => nanos.as_u64().map(Duration::from_nanos),
        Value::String(text) if text.is_empty() => None,
        Value::String(text) => Some(go_duration(&text).ok_or_else(|| {
            rejected(format_args!("Session TTL '{text}' invalid: expected a duration such as 30s"))
        })?),
        other => return Err(fields.invalid("TTL", format_args!("{other} is not a duration"))),
    };
    let ttl = ttl.filter(|ttl| !ttl.is_zero());
    // Patroni reads the minimum from this text.
    if let Some(nanos) = ttl.filter(|ttl| !TTLS.contains(ttl)).map(|ttl| ttl.as_nanos()) {
        return Err(rejected(format_args!("Invalid Session TTL '{nanos}', must be between [10s=24h0m0s]")));
    }
    let lock_delay = match fields.duration("LockDelay")? {
        None => LOCK_DELAY_DEFAULT,
        Some(delay) if delay.as_nanos() < LOCK_DELAY_NANOS_MIN => {
            Duration::from_secs(delay.subsec_nanos().into())
        }
        Some(delay) => delay,
    };
    let written = AsWritten { ttl: ttl_text, ..checks(&mut fields)? };
    Ok(Session {
        id: random_uuid(),
        name: definitions::name(&mut fields, "Name")?.unwrap_or_default(),
        node: definitions::name(&mut fields, "Node")?.unwrap_or_else(|| call.client_node().to_owned()),
        checks: [&written.checks[..], &written.node_checks[..], &written.service_checks[..]].concat(),
        ttl_ms: ttl.map(millis),
        lock_delay_ms: millis(lock_delay.min(LOCK_DELAY_MAX)),
        behavior,
        member: None,
        as_written: Some(written),
    })
}

/// Without a list of its own, a session depends on its node's liveness. In Consul, a list in `Checks` only adds to that.
fn checks(fields: &mut Fields) -> Result<AsWritten, ApiError> {
    let liveness = vec![LIVENESS_CHECK.to_owned()];
    let (checks, node_checks) =
        match (fields.optional::<Vec<String>>("Checks")?, fields.optional("NodeChecks")?) {
            (None, None) => (Vec::new(), liveness),
            (Some(old), None) if old == liveness => (Vec::new(), liveness),
            (Some(old), None) if !old.is_empty() => (old, liveness),
            (old, new) => (old.unwrap_or_default(), new.unwrap_or_default()),
        };
    let mut service_checks = Vec::new();
    for mut check in fields.objects("ServiceChecks")? {
        check.refuse_tenancy()?;
        service_checks.push(check.get("ID")?);
        check.finish()?;
    }
    if checks.len() + node_checks.len() + service_checks.len() > CHECKS_MAX {
        return Err(fields.invalid("Checks", format_args!("the limit is {CHECKS_MAX} checks")));
    }
    Ok(AsWritten { ttl: None, node_checks, checks, service_checks })
}

fn random_uuid() -> String {
    let hex = format!("{:032x}", rand::random::<u128>());
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}
