//! Step-by-step transactions under a client's own id, which a second service joins.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{Turn, require};
use crate::{kv, net};

/// An attempt whose second service has not finished does not commit. Of two complete attempts, at most one does.
pub(super) fn commit_once(turn: &Turn<'_>) -> anyhow::Result<()> {
    let commit = |member, id: &str| post(member, &format!("{id}/commit"), &Value::Null);
    let unfinished = attempt(turn, "unfinished", false)?;
    require(
        commit(turn.here, &unfinished).is_err(),
        "a transaction commits before its joined part has finished",
    )?;

    let first = attempt(turn, "first", true)?;
    // The coordinator may refuse it already.
    let second = attempt(turn, "second", true);
    let outcomes = [commit(turn.here, &first), second.and_then(|id| commit(turn.there, &id))];
    let found = Vec::from_iter(kv::list(turn.there, &turn.name)?.into_keys());
    let has_only = |name| found == [format!("{name}-joined"), format!("{name}-own")];
    for (name, outcome) in ["first", "second"].into_iter().zip(&outcomes) {
        require(
            outcome.is_err() || has_only(name),
            &format!("the {name} attempt has committed, and the keys are {found:?}"),
        )?;
    }
    require(found.is_empty() || has_only("first") || has_only("second"), &format!("the keys are {found:?}"))?;
    ensure!(outcomes.iter().any(Result::is_ok), "no attempt has committed: {outcomes:?}");
    Ok(())
}

/// Each service writes a key. Returns the attempt's id.
fn attempt(turn: &Turn<'_>, name: &str, finishes: bool) -> anyhow::Result<String> {
    let put = |service| json!({ "operations": [{ "keyspace": "default", "put": format!("{}/{name}-{service}", turn.name), "value": "1" }] });
    let begun = post(turn.here, "begin", &json!({ "id": turn.name, "timeout_ms": 5_000 }))?;
    let id = begun["id"].as_str().context("a transaction without an id")?;
    post(turn.here, &format!("{id}/operations"), &put("own"))?;
    let shared = post(turn.here, &format!("{id}/share"), &Value::Null)?;
    let joined = format!("part={}&joiner={name}", shared["part"].as_str().context("no part is shared")?);
    post(turn.there, &format!("{id}/operations?{joined}"), &put("joined"))?;
    if finishes {
        post(turn.there, &format!("{id}/finish?{joined}"), &Value::Null)?;
    }
    Ok(id.to_owned())
}

fn post(member: SocketAddr, path: &str, body: &Value) -> anyhow::Result<Value> {
    net::json(member, &format!("POST /althing/v1/transactions/{path}"), body)
}
