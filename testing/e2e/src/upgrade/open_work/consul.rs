//! A key that one of Consul's sessions holds.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{Finish, Members};

/// The key keeps its index and its holder, also through a plain write, and passes on when that session ends.
pub fn held_key(members: &Members, name: String) -> anyhow::Result<Finish> {
    let holder = create_session(members)?;
    let rival = create_session(members)?;
    ensure!(put(members, &name, &format!("acquire={holder}"))?, "a free key is refused");
    let before = get(members, &name)?;
    Ok(Box::new(move |members| {
        let after = get(members, &name)?;
        ensure!(after == before, "{before} has become {after}");
        let cas = format!("flags=1&cas={}", before["ModifyIndex"]);
        put(members, &name, &cas)?;
        ensure!(get(members, &name)?["Flags"] == 1, "the key's index is refused");
        ensure!(!put(members, &name, &cas)?, "an outdated index is accepted");
        ensure!(put(members, &name, "flags=2")?, "a plain write is refused");
        let acquire = format!("acquire={rival}");
        ensure!(!put(members, &name, &acquire)?, "a held key is acquired");
        members.expect(200, &format!("PUT /v1/session/destroy/{holder}"), &Value::Null)?;
        super::patiently(|| {
            ensure!(put(members, &name, &acquire)?, "the key is not released with its session");
            Ok(())
        })?;
        let last = get(members, &name)?;
        ensure!(
            last["LockIndex"] == 2 && last["CreateIndex"] == before["CreateIndex"],
            "{before} has become {last}"
        );
        Ok(())
    }))
}

fn create_session(members: &Members) -> anyhow::Result<String> {
    let session = json!({ "Checks": [], "NodeChecks": [], "TTL": "3600s", "LockDelay": "1s" });
    let created = members.expect(200, "PUT /v1/session/create", &session)?;
    Ok(created["ID"].as_str().context("a session without an id")?.to_owned())
}

fn put(members: &Members, key: &str, query: &str) -> anyhow::Result<bool> {
    Ok(members.expect(200, &format!("PUT /v1/kv/{key}?{query}"), &json!(query))? == true)
}

fn get(members: &Members, key: &str) -> anyhow::Result<Value> {
    Ok(members.expect(200, &format!("GET /v1/kv/{key}?consistent"), &Value::Null)?[0].clone())
}
