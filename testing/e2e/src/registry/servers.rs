//! A real Consul, and Althing with an agent, set up alike for the parts that compare them.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::{Process, with_log};
use cluster::tools::Althing;
use cluster::wait::until_ok;
use cluster::{Cluster, free_port};
use serde_json::json;

use super::setup::{conda_program, get};

/// A Consul or an agent. Its datacenter is `east`, and its domain `example.test`.
pub struct Server {
    pub http: u16,
    pub dns: u16,
    pub process: Process,
}

pub fn member(althing: &Althing) -> anyhow::Result<Cluster> {
    let flags = ["--allow-outbound=127.0.0.1", "--datacenter=east", "--dns-domain=example.test"];
    let cluster = Cluster::plan(althing, 1)?.with_flags(&flags).with_ports(&["gossip"])?.started()?;
    until_ok("the registry answers", || get(cluster.port("default", 0), "/v1/catalog/nodes"))?;
    Ok(cluster)
}

impl Server {
    pub fn consul(dir: &Path, flags: &[&str]) -> anyhow::Result<Server> {
        Server::consul_from(&conda_program("consul")?, dir, flags)
    }

    pub fn consul_from(program: &Path, dir: &Path, flags: &[&str]) -> anyhow::Result<Server> {
        let (http, dns) = (free_port()?, free_port()?);
        let mut command = Command::new(program);
        command.args(["agent", "-dev", "-bind=127.0.0.1", "-hcl=disable_update_check=true", "-grpc-port=-1"]);
        command.args(["-node=app1", "-datacenter=east", "-domain=example.test"]).args(flags);
        for (name, port) in [
            ("http", http),
            ("dns", dns),
            ("server", free_port()?),
            ("serf-lan", free_port()?),
            ("serf-wan", free_port()?),
        ] {
            command.arg(format!("-{name}-port={port}"));
        }
        Server::start(dir, &mut command, http, dns)
    }

    pub fn agent(cluster: &Cluster, flags: &[&str]) -> anyhow::Result<Server> {
        let (http, dns, gossip) = (free_port()?, free_port()?, free_port()?);
        let mut command = Command::new(cluster.program());
        command
            .args(["agent", "--name=app1", "--allow-outbound=127.0.0.1", "--data-dir"])
            .arg(cluster.dir().join("app1"))
            .args(flags);
        command.arg(format!("--join=127.0.0.1:{}", cluster.port("gossip", 0)));
        command.arg(format!("--listen=http=127.0.0.1:{http},dns=127.0.0.1:{dns},gossip=127.0.0.1:{gossip}"));
        let agent = Server::start(cluster.dir(), &mut command, http, dns)?;
        ensure!(
            get(http, "/v1/agent/self")?["Member"]["Port"] == gossip,
            "the agent shows another gossip port"
        );
        Ok(agent)
    }

    fn start(dir: &Path, command: &mut Command, http: u16, dns: u16) -> anyhow::Result<Server> {
        let (process, log) = Process::logged(dir, command)?;
        let is_registered = || {
            ensure!(get(http, "/v1/health/node/app1")? != json!([]), "its node has no check");
            Ok(())
        };
        with_log(&log, until_ok("the agent is in the catalog", is_registered))?;
        Ok(Server { http, dns, process })
    }
}

/// Runs a program's scenario, which returns its log, on Consul and on Althing. Althing may cause no error or warning that Consul does not.
pub fn compare_logs(
    althing: &Althing,
    scenario: fn(&Server, &Path) -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let expected = complaints(&scenario(&Server::consul(dir.path(), &[])?, dir.path()).context("on Consul")?);
    let cluster = member(althing)?;
    let found = complaints(&scenario(&Server::agent(&cluster, &[])?, cluster.dir()).context("on Althing")?);
    ensure!(found.is_subset(&expected), "only Althing causes {:#?}", found.difference(&expected));
    println!(
        "ok   it works on both; kinds of errors and warnings in its log: {} on Consul, {} on Althing",
        expected.len(),
        found.len()
    );
    Ok(())
}

/// Without the words that hold times, ports, ids and paths.
fn complaints(log: &str) -> BTreeSet<String> {
    let is_complaint = |line: &&str| {
        ["ERROR", "Error", "WARN", "Warning", "ALERT", "Traceback"].iter().any(|word| line.contains(word))
    };
    let is_constant =
        |word: &&str| !word.contains(|character: char| character.is_ascii_digit() || character == '/');
    log.lines()
        .filter(is_complaint)
        .map(|line| Vec::from_iter(line.split_whitespace().filter(is_constant)).join(" "))
        .collect()
}
