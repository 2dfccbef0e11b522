//! A try-lock after a release is never busy, and a renewal or a release after a grant never finds the lock lost.

use std::net::SocketAddr;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{Turn, require};
use crate::net;

/// Longer than a run, and than any step of a clock.
const TTL_SECONDS: u64 = 86_400;

pub(super) fn pass_back_and_forth(Turn { name, here, there, .. }: &Turn<'_>) -> anyhow::Result<()> {
    let token = json!({ "name": name, "kind": "token", "ttl_seconds": TTL_SECONDS });
    let acquire = |member| {
        let grant = post(member, "acquire", &token)?;
        require(grant["state"] == "held", &format!("a free lock is refused: {grant}"))?;
        anyhow::Ok(json!({ "name": name, "lease": grant["lease"], "fence": grant["fence"] }))
    };
    let release = |member, entry: &Value| {
        let answer = post(member, "release", entry)?;
        require(answer["was"] == "held", &format!("the release of a held lock gets {answer}"))
    };
    release(here, &acquire(there)?)?;

    let entry = acquire(there)?;
    let rival = post(here, "acquire", &token)?;
    require(rival["error"] == "busy", &format!("a second request for a held lock gets {rival}"))?;
    release(there, &entry)?;

    let entry = acquire(here)?;
    let renewal = post(there, "renew", &entry)?;
    require(renewal["state"] == "held", &format!("the renewal of a held lock gets {renewal}"))?;
    release(here, &entry)?;
    let renewal = post(there, "renew", &entry)?;
    require(renewal["error"] == "lost", &format!("the renewal of a released lock gets {renewal}"))
}

/// Fails unless the answer is definite.
fn post(member: &SocketAddr, action: &str, body: &Value) -> anyhow::Result<Value> {
    let response = net::request(*member, &format!("POST /althing/v1/locks/{action}"), &body.to_string())?;
    ensure!(matches!(response.status, 200 | 409 | 410), "{} {}", response.status, response.body);
    Ok(serde_json::from_str(&response.body)?)
}
