//! Members that are Consul nodes: their locks and services through deaths, changes of name, a removal and authentication.

use std::fs;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::until_ok;
use cluster::{Cluster, free_port, http, items};
use rustix::process::Signal;
use serde_json::{Value, json};

use super::setup::{curl, get, put};

const KEY: &str = "bWVtYmVyLW5vZGVzLXRlc3QtZGF0YS1rZXktMDAwMDE=";

/// Three members, and the ports of their nodes.
pub struct Site {
    pub cluster: Cluster,
    pub ports: [u16; 3],
}

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut site = Site::start(althing)?;
    for port in site.ports {
        put(port, "/v1/agent/service/register", &json!({ "Name": "web", "Tags": ["swordfish"] }))?;
    }
    site.await_service("web", &["n1", "n2", "n3"])?;
    let saved = fs::read(site.cluster.nodes[0].data_dir.join("consul-node/althing-agent.json"))?;
    ensure!(!String::from_utf8_lossy(&saved).contains("swordfish"), "the registrations are not encrypted");
    println!("ok   each member has its own instance with the same id, in an encrypted file");

    site.frees_lock("its member is killed", |site| site.cluster.kill(&[2]))?;
    site.cluster.restart(&[2])?;
    site.frees_lock("its member runs without a node", |site| site.restart(2, Vec::new()))?;
    taken_name(&mut site)?;
    site.restart(2, site.flags(2, "n3"))?;
    site.frees_lock("its member is removed", |site| {
        site.cluster.althing(0).run("members remove n3").map(drop)
    })?;
    until_ok("the removed member's node is gone", || {
        ensure!(get(site.ports[0], "/v1/catalog/node/n3")?.is_null(), "it is in the catalog");
        Ok(())
    })?;
    files_and_logins(&mut site)
}

fn taken_name(site: &mut Site) -> anyhow::Result<()> {
    site.restart(2, site.flags(2, "n1"))?;
    until_ok("doctor reports the name", || {
        let said = site.cluster.admin().output("doctor --json")?;
        ensure!(said.contains("belongs to the member"), "it says {said}");
        Ok(())
    })?;
    for target in ["PUT /v1/session/create", "PUT /v1/agent/service/register"] {
        ensure!(status(site.ports[2], target, "")? == 409, "{target} is not refused");
    }
    site.await_service("probe", &[])?;
    println!("ok   a member leaves another's node alone, and doctor says so");
    Ok(())
}

fn files_and_logins(site: &mut Site) -> anyhow::Result<()> {
    let file = site.cluster.dir().join("services.hcl");
    let [usual, open, strict] = [site.ports[1], free_port()?, free_port()?];
    fs::write(&file, "node_name = \"n2\"\nservice { name = \"first\" }")?;
    let sockets = [(usual, "cluster"), (open, "none"), (strict, "required")];
    let mut flags =
        Vec::from(sockets.map(|(port, auth)| format!("--listen=consul.node=127.0.0.1:{port}?auth={auth}")));
    flags.push(format!("--consul-config-dir={}", file.display()));
    site.restart(1, flags)?;
    site.await_service("first", &["n2"])?;
    fs::write(&file, "service { name = \"second\" }")?;
    site.cluster.signal(1, Signal::HUP)?;
    site.await_service("second", &["n2"])?;
    site.await_service("first", &[])?;
    println!("ok   a member reads Consul's files, and again at SIGHUP");

    let expect = |headers: &str, expected: [u16; 3]| {
        for target in ["PUT /v1/agent/service/register", "PUT /v1/kv/a", "GET /v1/catalog/nodes"] {
            for ((port, auth), expected) in sockets.into_iter().zip(expected) {
                let found = status(port, target, headers)?;
                ensure!(found == expected, "with auth={auth}, {target} gets {found} and not {expected}");
            }
        }
        Ok(())
    };
    expect("", [200, 200, 403])?;
    let admin = site.cluster.althing(1);
    admin.run("user add root:secret")?;
    admin.run("auth enable")?;
    let created = admin.json("token create root test --json --user=root:secret")?;
    expect("", [403, 200, 403])?;
    expect(&format!("X-Consul-Token: {}\r\n", created["token"].as_str().context("no token")?), [200; 3])?;
    ensure!(
        status(open, "GET /althing/v1/keyspaces", "")? == 404,
        "the open socket serves more than the registry"
    );
    println!("ok   each socket asks for the login that its options say");
    Ok(())
}

fn status(port: u16, target: &str, headers: &str) -> anyhow::Result<u16> {
    Ok(http::Connection::open(port)?.send(target, headers, r#"{"Name": "probe"}"#)?.status)
}

impl Site {
    pub fn start(althing: &Althing) -> anyhow::Result<Site> {
        let cluster = Cluster::plan(althing, 3)?.with_ports(&["gossip"])?;
        let key = cluster.dir().join("data.key");
        fs::write(&key, KEY)?;
        let cluster =
            cluster.with_flags(&["--strict-consul", &format!("--encryption-key-file={}", key.display())]);
        let mut site = Site { cluster, ports: [free_port()?, free_port()?, free_port()?] };
        for member in site.cluster.all() {
            site.cluster.nodes[member].flags = site.flags(member, site.cluster.name(member));
        }
        site.cluster = site.cluster.started()?;
        for port in site.ports {
            until_ok("the node has started", || get(port, "/v1/agent/self"))?;
        }
        Ok(site)
    }

    /// Waits until a service passes on exactly these nodes.
    pub fn await_service(&self, name: &str, nodes: &[&str]) -> anyhow::Result<()> {
        until_ok(&format!("{name} passes on {nodes:?}"), || {
            let passing = http::call(self.ports[0], &format!("GET /v1/health/service/{name}?passing"), "")?;
            let passing: Value = serde_json::from_str(&passing)?;
            let found = Vec::from_iter(items(&passing).filter_map(|it| it["Node"]["Node"].as_str()));
            ensure!(found == nodes, "it passes on {found:?}");
            Ok(())
        })
    }

    fn flags(&self, member: usize, name: &str) -> Vec<String> {
        vec![
            format!("--listen=consul.node=127.0.0.1:{}", self.ports[member]),
            format!("--consul-node-name={name}"),
        ]
    }

    fn restart(&mut self, member: usize, flags: Vec<String>) -> anyhow::Result<()> {
        self.cluster.stop(member, Signal::TERM)?;
        self.cluster.nodes[member].flags = flags;
        self.cluster.restart(&[member])
    }

    /// A lock without a TTL that was taken at n3 must pass to n1 after `event`, and n3's instance must go out of service.
    fn frees_lock(&mut self, when: &str, event: fn(&mut Site) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.await_service("web", &["n1", "n2", "n3"])?;
        let contender = |port: u16| {
            let created =
                curl(port, "/v1/session/create", &["--request", "PUT", "--data", r#"{"LockDelay": "1s"}"#])?;
            let created: Value = serde_json::from_str(&created)?;
            let session = created["ID"].as_str().context("no session was created")?;
            let target = format!("PUT /v1/kv/{}?acquire={session}", when.replace(' ', "-"));
            anyhow::Ok(move || anyhow::Ok(http::call(port, &target, "")?.trim() == "true"))
        };
        let holder_acquires = contender(self.ports[2])?;
        let successor_acquires = contender(self.ports[0])?;
        ensure!(holder_acquires()? && !successor_acquires()?, "the lock does not have one holder");
        event(self)?;
        until_ok(&format!("a lock is freed when {when}"), || {
            ensure!(successor_acquires()?, "it is held");
            Ok(())
        })?;
        self.await_service("web", &["n1", "n2"])?;
        println!("ok   a node's lock is freed, and its instance leaves, when {when}");
        Ok(())
    }
}
