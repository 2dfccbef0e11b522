//! Transactions in each of their states, their messages, and sagas.

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use workloads::net;

use super::service::{Delay, Service};
use super::{Finish, Members, patiently};

const RUN: &str = "POST /althing/v1/transactions";
const KEYSPACES: [&str; 2] = ["default", "placed"];
/// The longest that a transaction may have.
const TIMEOUT_MS: u64 = 300_000;

/// In one keyspace and in two, a repeated id gives its first outcome, where a second run would write.
pub fn used_ids(members: &Members, name: String) -> anyhow::Result<Finish> {
    let mut outcomes = Vec::new();
    for count in 1..=KEYSPACES.len() {
        let writes = &puts(&name, "early")[..count];
        outcomes.push((200, commit(members, &format!("{name}-{count}"), writes)?));
        let check = json!({ "keyspace": KEYSPACES[0], "check": name, "value": "last" });
        let operations = [&[check], writes].concat();
        let refused = json!({ "id": format!("{name}-refused-{count}"), "operations": operations });
        members.expect(409, RUN, &refused)?;
        outcomes.push((409, refused));
    }
    commit(members, &format!("{name}-last"), &puts(&name, "last"))?;
    Ok(Box::new(move |members| {
        for (status, request) in &outcomes {
            members.expect(*status, RUN, request)?;
        }
        has_value(members, &name, Some("last"))
    }))
}

/// It has committed, but a service is still prepared. Its message waits for that service.
pub fn decided(members: &Members, name: String) -> anyhow::Result<Finish> {
    let service = Service::start(members, "/commit", Delay::TryLater)?;
    subscribe(members, &name, &service)?;
    let mut operations = with_participant(members, &name, &service)?;
    operations.push(json!({ "publish": name, "message": "done" }));
    let request = commit(members, &name, &operations)?;
    service.await_delayed_call()?;
    Ok(Box::new(move |members| {
        ensure!(service.bodies("/message").is_empty(), "a message has overtaken its commit");
        service.release();
        service.await_bodies("/message", 1)?;
        members.expect(200, RUN, &request)?;
        ensure!(service.bodies("/commit").len() == 1, "the commits are {:?}", service.bodies("/commit"));
        has_value(members, &name, Some("written"))
    }))
}

/// The keyspaces are prepared, and a service has not voted. It may end either way, but in all of them alike.
pub fn prepared(members: &Members, name: String) -> anyhow::Result<Finish> {
    let service = Service::start(members, "/prepare", Delay::Hang)?;
    let operations = with_participant(members, &name, &service)?;
    let request = json!({ "id": name, "timeout_ms": TIMEOUT_MS, "operations": operations });
    let member = members.next();
    let body = request.to_string();
    // The repeated request learns the outcome.
    std::thread::spawn(move || net::request(member, RUN, &body));
    service.await_delayed_call()?;
    Ok(Box::new(move |members| {
        service.release();
        let has_committed = outcome(members, RUN, &request)?;
        service.await_bodies(if has_committed { "/commit" } else { "/abort" }, 1)?;
        let commits = service.bodies("/commit");
        ensure!(commits.len() == usize::from(has_committed), "the commits are {commits:?}");
        has_value(members, &name, has_committed.then_some("written"))
    }))
}

/// It has written, and has not been asked to commit. It survives only if its leader does.
pub fn step_by_step(members: &Members, name: String) -> anyhow::Result<Finish> {
    let path = patiently(|| {
        let begun = members.expect(200, &format!("{RUN}/begin"), &json!({ "timeout_ms": TIMEOUT_MS }))?;
        let path = format!("{RUN}/{}", begun["id"].as_str().context("a transaction without an id")?);
        members.expect(
            200,
            &format!("{path}/operations"),
            &json!({ "operations": puts(&name, "written") }),
        )?;
        Ok(path)
    })?;
    Ok(Box::new(move |members| {
        let has_committed = outcome(members, &format!("{path}/commit"), &json!({}))?;
        has_value(members, &name, has_committed.then_some("written"))
    }))
}

/// A subscriber's backlog arrives in order, and before a later message.
pub fn refused_messages(members: &Members, name: String) -> anyhow::Result<Finish> {
    let service = Service::start(members, "/message", Delay::TryLater)?;
    subscribe(members, &name, &service)?;
    let publish = move |members: &Members, text: &str| {
        commit(members, &format!("{name}-{text}"), &[json!({ "publish": name, "message": text })])
    };
    publish(members, "a")?;
    publish(members, "b")?;
    service.await_delayed_call()?;
    Ok(Box::new(move |members| {
        publish(members, "c")?;
        service.release();
        let messages = service.await_bodies("/message", 3)?;
        ensure!(messages == ["a", "b", "c"], "the subscriber has got {messages:?}");
        Ok(())
    }))
}

/// It is at the second of three steps.
pub fn saga(members: &Members, name: String) -> anyhow::Result<Finish> {
    const ACTIONS: [&str; 3] = ["/first", "/second", "/third"];
    let service = Service::start(members, ACTIONS[1], Delay::TryLater)?;
    let url = &service.url;
    let steps =
        ACTIONS.map(|path| json!({ "action": format!("{url}{path}"), "compensate": format!("{url}/undo") }));
    let saga = json!({
        "gid": name, "trans_type": "saga", "steps": steps, "payloads": ["{}", "{}", "{}"], "retry_interval": 2,
    });
    members.expect(200, "POST /api/dtmsvr/submit", &saga)?;
    service.await_delayed_call()?;
    Ok(Box::new(move |members| {
        ensure!(service.bodies(ACTIONS[2]).is_empty(), "the saga has skipped a step");
        service.release();
        patiently(|| {
            let found = members.expect(200, &format!("GET /api/dtmsvr/query?gid={name}"), &Value::Null)?;
            ensure!(found["transaction"]["status"] == "succeed", "the saga does not succeed: {found}");
            Ok(())
        })?;
        ensure!(ACTIONS.iter().all(|path| !service.bodies(path).is_empty()), "a step has not run");
        ensure!(service.bodies("/undo").is_empty(), "a step was compensated");
        Ok(())
    }))
}

fn puts(key: &str, value: &str) -> [Value; 2] {
    KEYSPACES.map(|keyspace| json!({ "keyspace": keyspace, "put": key, "value": value }))
}

/// Registers the service, and returns operations on it and on both keyspaces.
fn with_participant(members: &Members, name: &str, service: &Service) -> anyhow::Result<Vec<Value>> {
    patiently(|| members.admin.run(&format!("resource add {name} {} --replace", service.url)))?;
    Ok(puts(name, "written").into_iter().chain([json!({ "resource": name, "payload": {} })]).collect())
}

fn subscribe(members: &Members, topic: &str, service: &Service) -> anyhow::Result<()> {
    let target = format!("GET /api/dtmsvr/subscribe?topic={topic}&url={}/message", service.url);
    members.ask(&target, &Value::Null).map(drop)
}

/// Takes a new id after each abort, and returns the request that has committed.
fn commit(members: &Members, id: &str, operations: &[Value]) -> anyhow::Result<Value> {
    let mut tries = 0;
    patiently(|| {
        tries += 1;
        let request = json!({ "id": format!("{id}-{tries}"), "operations": operations });
        members.expect(200, RUN, &request).map(|_| request)
    })
}

/// Whether it has committed. Nothing was lost, so the cluster must know.
fn outcome(members: &Members, target: &str, body: &Value) -> anyhow::Result<bool> {
    let (status, answer) = members.ask(target, body)?;
    ensure!(matches!(status, 200 | 404) || answer["error"] == "aborted", "{target}: {status} {answer}");
    Ok(status == 200)
}

/// Checks the key in both keyspaces, and that it is no longer locked.
fn has_value(members: &Members, key: &str, expected: Option<&str>) -> anyhow::Result<()> {
    let gets = KEYSPACES.map(|keyspace| json!({ "keyspace": keyspace, "get": key }));
    let answer = patiently(|| members.expect(200, RUN, &json!({ "operations": gets })))?;
    let found = [0, 1].map(|index| answer["results"][index]["value"].as_str());
    ensure!(found == [expected; 2], "{key} is {found:?}, not {expected:?}");
    commit(members, &format!("{key}-unlocked"), &puts(key, "unlocked")).map(drop)
}
