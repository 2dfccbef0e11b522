//! Consul's keys and sessions, written through several members in turn and at once.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{Turn, require};
use crate::{kv, net};

/// More than one, so that a member has writes to batch.
const RACERS_PER_MEMBER: usize = 2;

pub(super) fn follow_writes(&Turn { ref name, here, there, .. }: &Turn<'_>) -> anyhow::Result<()> {
    let accepts = |member, query: &str, value: &str| {
        require(put(member, name, query, value)?, &format!("the write of {value} with {query:?} is refused"))
    };
    accepts(here, "cas=0", "first")?;
    accepts(there, "", "second")?;
    // In a stale state, this changes nothing.
    accepts(here, "", "first")?;
    require(get(there, name)?["Value"] == kv::encode("first"), "a write of an earlier value is lost")?;
    accepts(there, "", "third")?;
    accepts(here, &format!("cas={}", get(there, name)?["ModifyIndex"]), "fourth")?;

    let rival = create_session(there)?;
    let holder = create_session(there)?;
    accepts(here, &format!("acquire={holder}"), "held")?;
    require(!put(there, name, &format!("acquire={rival}"), "stolen")?, "a held key is acquired")?;
    accepts(there, &format!("release={holder}"), "free")?;
    accepts(here, &format!("acquire={rival}"), "held again")?;
    for (step, session) in [("release", Value::Null), ("acquire", json!(rival))] {
        std::thread::scope(|scope| {
            let plain = scope.spawn(|| (0..2).try_for_each(|_| accepts(here, "", "plain")));
            accepts(there, &format!("{step}={rival}"), step)?;
            plain.join().ok().context("a client panicked")?
        })?;
        require(
            get(there, name)?["Session"] == session,
            &format!("a plain write undoes a concurrent {step}"),
        )?;
    }
    destroy_sessions(here, &[rival, holder])
}

/// Of conditional writes to one key, exactly one wins. Plain writes all do.
pub(super) fn race(turn: &Turn<'_>) -> anyhow::Result<()> {
    let count = turn.members.len() * RACERS_PER_MEMBER;
    race_with(turn, &vec!["cas=0".to_owned(); count], 1)?;
    race_with(turn, &vec![String::new(); count], count)?;
    race_with(turn, &vec![format!("cas={}", get(turn.here, &turn.name)?["ModifyIndex"]); count], 1)?;
    let sessions = (0..=turn.members.len()).map(|_| create_session(turn.here));
    let sessions = sessions.collect::<anyhow::Result<Vec<_>>>()?;
    race_with(turn, &Vec::from_iter(sessions.iter().map(|id| format!("acquire={id}"))), 1)?;
    destroy_sessions(turn.here, &sessions)
}

/// Sends one write for each query at once, through all members.
fn race_with(turn: &Turn<'_>, queries: &[String], winners_due: usize) -> anyhow::Result<()> {
    let value = |racer: usize| format!("{racer} {}", queries[racer]);
    let write = |racer: usize| {
        put(turn.members[racer % turn.members.len()], &turn.name, &queries[racer], &value(racer))
    };
    let answers: Vec<anyhow::Result<bool>> = std::thread::scope(|scope| {
        let racers = Vec::from_iter((0..queries.len()).map(|racer| scope.spawn(move || write(racer))));
        racers.into_iter().map(|racer| racer.join().ok().context("a client panicked")?).collect()
    });
    let winners = Vec::from_iter((0..queries.len()).filter(|racer| matches!(answers[*racer], Ok(true))));
    let outcome = format!("{} of {} writes like {:?} succeed", winners.len(), queries.len(), queries[0]);
    require(winners.len() <= winners_due, &outcome)?;
    answers.into_iter().try_for_each(|answer| answer.map(drop))?;
    require(winners.len() == winners_due, &outcome)?;
    let found = get(turn.here, &turn.name)?;
    let is_a_winners = winners.iter().any(|racer| found["Value"] == kv::encode(&value(*racer)));
    require(is_a_winners, &format!("{outcome}, and the key has another value: {found}"))
}

/// Returns whether the write took effect.
fn put(member: SocketAddr, key: &str, query: &str, value: &str) -> anyhow::Result<bool> {
    let response = net::request(member, &format!("PUT /v1/kv/{key}/key?{query}"), value)?;
    // Consul gives this the status of an outage.
    require(!response.body.contains("invalid session"), "a session that was created is called invalid")?;
    ensure!(response.status == 200, "{} {}", response.status, response.body);
    Ok(serde_json::from_str(&response.body)?)
}

/// It asks for a listing, whose rendering a member may keep.
fn get(member: SocketAddr, key: &str) -> anyhow::Result<Value> {
    let response = net::request(member, &format!("GET /v1/kv/{key}/?recurse&consistent"), "")?;
    require(response.status != 404, "a key that was written is missing")?;
    ensure!(response.status == 200, "{} {}", response.status, response.body);
    Ok(serde_json::from_str::<Value>(&response.body)?[0].clone())
}

/// It never ends by itself.
fn create_session(member: SocketAddr) -> anyhow::Result<String> {
    let created = net::json(member, "PUT /v1/session/create", &json!({ "Checks": [], "NodeChecks": [] }))?;
    Ok(created["ID"].as_str().context("a session without an id")?.to_owned())
}

fn destroy_sessions(member: SocketAddr, ids: &[String]) -> anyhow::Result<()> {
    ids.iter().try_for_each(|id| {
        net::json(member, &format!("PUT /v1/session/destroy/{id}"), &Value::Null).map(drop)
    })
}
