//! Members as Consul nodes, in the healthy cluster: one of them fails while it has a service, and a lock without a TTL.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{PATIENCE, until_ok};
use cluster::{http, items};
use operator::Machines;
use rustix::process::Signal;
use serde_json::{Value, json};
use sim_kernel::network::Disturbance;
use types::NodeId;
use types::sync::lock;
use workloads::applications::Holders;
use workloads::net;

use crate::mix::rng_of;
use crate::scenario::await_replicas;
use crate::setup::pick;
use crate::site::Site;

const KEY: &str = "/v1/kv/of-a-machine";
const SERVICE: &str = "of-a-machine";
const PAUSE: Duration = Duration::from_millis(500);
/// Gossip's longest suspicion, the lock delay, and an election.
const FREED_WITHIN: Duration = Duration::from_secs(50);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    PowerLoss,
    Freeze,
    Partition,
    /// It restarts with another name for its node.
    Renaming,
}

/// A renaming needs no failure detection and so takes little time. Every run ends with one.
pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let mut rng = rng_of(site.setup.seed, "the node that fails");
    let failure = pick(&mut rng, &[Fault::PowerLoss, Fault::Freeze, Fault::Partition]);
    let victim = rng.below(site.setup.members as u64) as usize;
    Ok([check_fault(site, victim, failure)?, check_fault(site, victim, Fault::Renaming)?].join("; "))
}

fn check_fault(site: &mut Site, victim: usize, fault: Fault) -> anyhow::Result<String> {
    let ports = site.cluster.addresses(Holders::NODE_PORT);
    let own = ports[victim];
    let other = ports[(victim + 1) % site.setup.members];

    slowly("the nodes are those of the members, and alive", || check_nodes(site, other))?;
    slowly("gossip has noticed the end of every agent", || check_gossip(site))?;
    let service = json!({ "Name": SERVICE, "Check": { "TTL": "1h", "Status": "passing" } });
    // If the member has just replaced another, this waits until that one's node is removed.
    let stream = net::connect(own)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let answer = http::request(stream, "PUT /v1/agent/service/register", "", &service.to_string())?;
    ensure!(answer.status == 200, "a registration gets {}: {}", answer.status, answer.body);
    await_service(other, &[site.cluster.name(victim)])?;
    let holder = slowly("the holder has a session", || session(own))?;
    let successor = slowly("the successor has a session", || session(other))?;
    slowly("the holder has the lock", || acquire(own, &holder))?;
    let query = watch(own)?;
    sleep(PAUSE);

    let began = sim_env::now();
    let key = site.next_key();
    let name = strike(site, victim, fault, key)?;
    while let Err(error) = acquire(other, &successor) {
        ensure!(sim_env::now() - began < FREED_WITHIN, "a lock outlives its node's {fault:?}: {error:#}");
        sleep(PAUSE);
    }
    let took = sim_env::now() - began;
    let can_tell = matches!(fault, Fault::Partition | Fault::Renaming);
    ensure!(
        !can_tell || query.is_finished(),
        "after {fault:?}, a successor starts before the holder is told"
    );
    if fault != Fault::Renaming {
        await_service(other, &[])?;
    }

    lock(&site.network).clear(key);
    site.signal(victim, Signal::CONT)?;
    site.revive(victim)?;
    if fault == Fault::PowerLoss {
        let checks = slowly("the node has started", || net::json(own, "GET /v1/agent/checks", &Value::Null))?;
        let id = format!("service:{SERVICE}");
        ensure!(checks[&id]["Status"] == "critical", "a TTL check's result outlives a reboot: {checks}");
        net::json(own, &format!("PUT /v1/agent/check/pass/{id}"), &Value::Null)?;
    }
    await_service(other, &[&name])?;
    await_replicas(&site.admin())?;
    slowly("the lock is free", || net::json(other, &format!("PUT {KEY}?release={successor}"), &Value::Null))?;
    Ok(format!("a lock passed on {took:.1?} after its node's {fault:?}, and the node's service came back"))
}

/// Returns the name that the victim's node has afterwards.
fn strike(site: &mut Site, victim: usize, fault: Fault, key: u64) -> anyhow::Result<String> {
    let mut name = site.cluster.name(victim).to_owned();
    match fault {
        Fault::PowerLoss => site.lose_power(victim, Duration::ZERO)?,
        Fault::Freeze => site.signal(victim, Signal::STOP)?,
        Fault::Partition => {
            let id = |node: usize| NodeId(node as u64 + 1);
            let others = site.cluster.all().into_iter().filter(|node| *node != victim);
            let links = others.flat_map(|node| [(id(node), id(victim)), (id(victim), id(node))]);
            lock(&site.network).disturb(key, BTreeSet::from_iter(links), Disturbance::Cut);
        }
        Fault::Renaming => {
            let flags = &mut site.cluster.nodes[victim].flags;
            flags.retain(|flag| *flag != name_flag(&name));
            name += "-renamed";
            flags.push(name_flag(&name));
            site.end(victim, Signal::TERM)?;
            site.revive(victim)?;
        }
    }
    Ok(name)
}

/// All simulated machines have the same host name.
pub fn name_flag(name: &str) -> String {
    format!("--consul-node-name={name}")
}

/// The faults may have replaced a member, or added and removed the spare one.
fn check_nodes(site: &Site, port: SocketAddr) -> anyhow::Result<()> {
    let listed = net::json(port, "GET /v1/agent/members?wan=1", &Value::Null)?;
    let found = BTreeSet::from_iter(items(&listed).map(|it| format!("{} {}", it["Name"], it["Status"])));
    let names = site.cluster.running().into_iter().map(|node| site.cluster.name(node)).chain(["althing"]);
    ensure!(found == names.map(|name| format!("\"{name}.dc1\" 1")).collect(), "they are {found:?}");
    Ok(())
}

/// Other services end many agents at once. Until gossip has found them all, it probes more slowly than [`FREED_WITHIN`] allows for.
fn check_gossip(site: &Site) -> anyhow::Result<()> {
    let running = site.cluster.running();
    let port = site.cluster.addresses("default")[running[0]];
    let listed = net::json(port, "GET /althing/v1/gossip/members", &Value::Null)?;
    let probed = items(&listed["members"]).filter(|it| it["state"] == "alive" || it["state"] == "suspect");
    ensure!(probed.count() == running.len(), "it lists {listed}");
    Ok(())
}

fn await_service(port: SocketAddr, nodes: &[&str]) -> anyhow::Result<()> {
    slowly(&format!("the service passes on {nodes:?}"), || {
        let passing = net::json(port, &format!("GET /v1/health/service/{SERVICE}?passing"), &Value::Null)?;
        let found = Vec::from_iter(items(&passing).filter_map(|it| it["Node"]["Node"].as_str()));
        ensure!(found == nodes, "it passes on {found:?}");
        Ok(())
    })
}

fn session(port: SocketAddr) -> anyhow::Result<String> {
    let created = net::json(port, "PUT /v1/session/create", &json!({ "LockDelay": "5s" }))?;
    Ok(created["ID"].as_str().context("no session was created")?.to_owned())
}

fn acquire(port: SocketAddr, session: &str) -> anyhow::Result<()> {
    ensure!(net::json(port, &format!("PUT {KEY}?acquire={session}"), &Value::Null)? == true, "it is held");
    Ok(())
}

/// A thread that ends with the holder's blocking query.
fn watch(port: SocketAddr) -> anyhow::Result<JoinHandle<()>> {
    let entry = net::json(port, &format!("GET {KEY}"), &Value::Null)?;
    let target = format!("GET {KEY}?consistent&index={}", entry[0]["ModifyIndex"]);
    let stream = net::connect(port)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(std::thread::spawn(move || drop(http::request(stream, &target, "", ""))))
}

fn slowly<T>(what: &str, mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    until_ok(what, || attempt().inspect_err(|_| sleep(PAUSE)))
}
