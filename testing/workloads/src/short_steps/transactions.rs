//! Transactions in one keyspace, with failed checks and repeated ids, and the steps of a TCC transaction.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use serde_json::{Value, json};

use super::{Turn, require};
use crate::{kv, net};

const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Each sets the key if it has the expected value. A repetition comes when a second run would end differently, or would show.
const STEPS: [Step; 7] = [
    Step { id: "first", expected: None, value: "a" },
    Step { id: "early", expected: Some("b"), value: "c" },
    Step { id: "second", expected: Some("a"), value: "b" },
    Step { id: "early", expected: Some("b"), value: "c" },
    Step { id: "second", expected: Some("a"), value: "b" },
    Step { id: "first", expected: None, value: "a" },
    Step { id: "third", expected: Some("b"), value: "d" },
];

struct Step {
    id: &'static str,
    expected: Option<&'static str>,
    value: &'static str,
}

pub(super) fn repeat_ids(turn: &Turn<'_>) -> anyhow::Result<()> {
    let mut outcomes = BTreeMap::new();
    let mut value = None;
    for step in &STEPS {
        let answer = submit(turn, step)?;
        let has_committed = answer["state"] == "committed";
        if let Some(first) = outcomes.insert(step.id, has_committed) {
            require(has_committed == first, &format!("a repeated id has another outcome: {answer}"))?;
        } else if step.expected.is_none_or(|expected| value == Some(expected)) {
            require(!has_failed_check(&answer), &format!("a check that holds fails: {answer}"))?;
            value = if has_committed { Some(step.value) } else { value };
        } else {
            require(!has_committed, &format!("{} commits, although its check fails", step.id))?;
        }
        let found = kv::list(turn.there, &turn.name)?.remove("key");
        require(found.as_deref() == value, &format!("the key is {found:?}, not {value:?}, after {answer}"))?;
    }
    ensure!(outcomes["third"], "an outage has aborted a transaction");

    // This write does not pass through the coordinator's replica.
    let put = json!({ "key": kv::encode(&format!("{}/key", turn.name)), "value": kv::encode("plain") });
    net::json(turn.there, "POST /v3/kv/put", &put)?;
    let answer = submit(turn, &Step { id: "last", expected: Some("plain"), value: "e" })?;
    require(!has_failed_check(&answer), &format!("a check misses a plain write: {answer}"))
}

/// A write is also rejected while a member's disk is full, which the faults of disks cause.
fn has_failed_check(answer: &Value) -> bool {
    let reason = &answer["reason"];
    let lacks_space =
        reason["message"].as_str().is_some_and(|it| it.ends_with("a member's disk is nearly full"));
    reason["kind"] == "rejected" && !lacks_space
}

/// Repeats the request at one member after the other, until its outcome is known.
fn submit(turn: &Turn<'_>, step: &Step) -> anyhow::Result<Value> {
    let key = format!("{}/key", turn.name);
    let check = step.expected.map(|value| json!({ "keyspace": "default", "check": key, "value": value }));
    let put = json!({ "keyspace": "default", "put": key, "value": step.value });
    let operations = Vec::from_iter(check.into_iter().chain([put]));
    let body = json!({ "id": format!("{}-{}", turn.name, step.id), "operations": operations }).to_string();
    let mut members = turn.members.iter().cycle().skip_while(|member| **member != turn.here);
    let mut attempt = || {
        let member = members.next().context("there is no member")?;
        let response = net::request(*member, "POST /althing/v1/transactions", &body)?;
        ensure!(matches!(response.status, 200 | 409), "{} {}", response.status, response.body);
        Ok(serde_json::from_str(&response.body)?)
    };
    eventually(|| attempt().inspect_err(|_| sleep(RETRY_DELAY)))
}

/// Its time-out may abort it first, but no member may call it unknown.
pub(super) fn abort_prepared(turn: &Turn<'_>) -> anyhow::Result<()> {
    let global = json!({ "gid": turn.name, "trans_type": "tcc" });
    net::json(turn.there, "POST /api/dtmsvr/prepare", &global)?;
    let aborted = net::request(turn.here, "POST /api/dtmsvr/abort", &global.to_string())?;
    require(
        !aborted.body.contains("no transaction has this gid"),
        "a prepared transaction is called unknown",
    )?;
    ensure!(aborted.status == 200, "{} {}", aborted.status, aborted.body);
    // In a stale state, this is a harmless repetition.
    let again = net::request(turn.there, "POST /api/dtmsvr/prepare", &global.to_string())?;
    require(again.status != 200, "an aborted transaction is called prepared")
}
