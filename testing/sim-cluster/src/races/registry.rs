//! Sessions end with large locks or just as they are renewed, a member takes another's name, and an agent loses touch.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, until_ok};
use cluster::{http, items};
use operator::Machines;
use rustix::process::Signal;
use serde_json::{Value, json};
use sim_env::CONTROLLER_IP;
use workloads::net;

use super::{ARRIVAL, at_once, large_value, lead, with_slow_disks};
use crate::consul_nodes::name_flag;
use crate::processes::{controller, spawn};
use crate::scenario::await_replicas;
use crate::setup::KEY_FILE;
use crate::site::Site;

/// Twice the shortest TTL.
const SESSION_LIFE: Duration = Duration::from_secs(20);
/// Longer than `system` keeps its history.
const AGENT_PAUSE: Duration = Duration::from_secs(65);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let member = site.cluster.addresses("default")[0];
    end_large_session(member)?;
    take_name(site, member)?;
    super::sessions::end_with_member(site)?;

    let port = SocketAddr::from((CONTROLLER_IP, 8501));
    let line = format!(
        "agent --join {} --name raced --data-dir raced-agent --gossip-key-file {KEY_FILE} --listen http={port},gossip={CONTROLLER_IP}:8302",
        site.cluster.addresses("gossip")[0]
    );
    let agent = spawn(controller(), line.split(' ').map(str::to_owned).collect(), Arc::default());
    register(member, "before")?;
    await_service(port, "before")?;
    cut_agent_off(site, port)?;

    agent.pause();
    let wakes_at = sim_env::now() + AGENT_PAUSE;
    // The first change answers the request that the agent has left open.
    ["first", "missed"].into_iter().try_for_each(|name| register(member, name))?;
    renew_late(site, member)?;
    sleep(wakes_at.saturating_sub(sim_env::now()));
    agent.resume();
    await_service(port, "missed")?;
    agent.kill();
    eventually(|| net::json(member, "PUT /v1/agent/force-leave/raced", &Value::Null))?;
    Ok("sessions ended whole and never after a renewal, a node kept its owner, and an agent caught up"
        .to_owned())
}

fn end_large_session(member: SocketAddr) -> anyhow::Result<()> {
    let id = session(member, &json!({ "Behavior": "delete" }))?;
    let value = json!(large_value(150 << 10));
    for key in 0..3 {
        let is_held =
            eventually(|| net::json(member, &format!("PUT /v1/kv/raced/{key}?acquire={id}"), &value))?;
        ensure!(is_held == true, "a free lock was refused");
    }
    eventually(|| net::json(member, &format!("PUT /v1/session/destroy/{id}"), &Value::Null))?;
    let left = net::request(member, "GET /v1/kv/raced/?keys&consistent", "")?;
    ensure!(left.status == 404, "locks outlive their session: {}", left.body);
    Ok(())
}

/// Each renewal comes a little earlier, so that some are in the log when their timers fire.
fn renew_late(site: &Site, member: SocketAddr) -> anyhow::Result<()> {
    lead(site, 0, "system")?;
    let client = |number: u32| {
        sleep(ARRIVAL * (number / 8));
        let id = session(member, &json!({ "TTL": "10s" }))?;
        sleep(SESSION_LIFE - Duration::from_millis(2) * (number % 32));
        let renewal = net::request(member, &format!("PUT /v1/session/renew/{id}"), "")?;
        sleep(Duration::from_secs(2));
        let found =
            eventually(|| net::json(member, &format!("GET /v1/session/info/{id}?consistent"), &Value::Null))?;
        ensure!(
            renewal.status != 200 || items(&found).count() == 1,
            "a session expired just after its renewal"
        );
        Ok(())
    };
    with_slow_disks(site, &site.cluster.running(), Duration::from_millis(30), || at_once(64, client))
        .map(drop)
}

/// The second member restarts with the name of the first one's node, and then with its own again.
fn take_name(site: &mut Site, member: SocketAddr) -> anyhow::Result<()> {
    let [taken, own] = [0, 1].map(|node| site.cluster.name(node).to_owned());
    for (old, new) in [(&own, &taken), (&taken, &own)] {
        let flags = &mut site.cluster.nodes[1].flags;
        flags.retain(|flag| *flag != name_flag(old));
        flags.push(name_flag(new));
        site.end(1, Signal::TERM)?;
        site.revive(1)?;
        await_replicas(&site.admin())?;
        sleep(Duration::from_secs(2));
        let found = eventually(|| net::json(member, &format!("GET /v1/catalog/node/{taken}"), &Value::Null))?;
        ensure!(found["Node"]["Address"] == member.ip().to_string(), "a node has changed its owner: {found}");
    }
    Ok(())
}

/// A blocking query must end while all members are frozen.
fn cut_agent_off(site: &Site, port: SocketAddr) -> anyhow::Result<()> {
    eventually(|| net::json(port, "PUT /v1/kv/watched", &Value::Null))?;
    let entry = eventually(|| net::json(port, "GET /v1/kv/watched?consistent", &Value::Null))?;
    let query = format!("GET /v1/kv/watched?index={}", entry[0]["ModifyIndex"]);
    let signal = |signal| site.cluster.running().into_iter().try_for_each(|node| site.signal(node, signal));
    signal(Signal::STOP)?;
    let answer =
        http::request(http::connect(port)?, &query, "", "").context("a cut-off agent keeps a query")?;
    ensure!(answer.status == 503, "a cut-off agent answers {} {}", answer.status, answer.body);
    signal(Signal::CONT)?;
    await_replicas(&site.admin())
}

fn session(member: SocketAddr, settings: &Value) -> anyhow::Result<String> {
    let created = eventually(|| net::json(member, "PUT /v1/session/create", settings))?;
    Ok(created["ID"].as_str().context("no session was created")?.to_owned())
}

fn register(member: SocketAddr, name: &str) -> anyhow::Result<()> {
    sleep(ARRIVAL);
    eventually(|| net::json(member, "PUT /v1/agent/service/register", &json!({ "Name": name }))).map(drop)
}

fn await_service(agent: SocketAddr, name: &str) -> anyhow::Result<()> {
    until_ok(&format!("the agent knows the service {name}"), || {
        let found = net::json(agent, &format!("GET /v1/catalog/service/{name}?stale"), &Value::Null)?;
        ensure!(items(&found).count() == 1, "it has {found}");
        Ok(())
    })
}
