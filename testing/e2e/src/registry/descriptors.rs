//! A probe that cannot open a socket says nothing about its target.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use cluster::tools::{self, Althing};
use cluster::wait;
use serde_json::json;

use super::servers::{self, Server};
use super::setup::{Backend, get, put};

/// Several intervals of the check.
const SHORTAGE: Duration = Duration::from_secs(4);

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = servers::member(althing)?;
    let agent = Server::agent(&cluster, &[])?;
    let backend = Backend::start("blue")?;
    let check = json!({ "HTTP": format!("http://127.0.0.1:{}/health", backend.port), "Interval": "1s" });
    put(agent.http, "/v1/agent/service/register", &json!({ "Name": "web", "Check": check }))?;
    let checks = || get(cluster.port("default", 0), "/v1/health/checks/web");
    let limit_descriptors = |count: u32| {
        let limit = format!("--nofile={count}:");
        tools::run(Command::new("prlimit").args(["--pid", &agent.process.id().to_string(), &limit]))
    };
    wait::until("the check passes", || Ok(checks()?[0]["Status"] == "passing"))?;

    limit_descriptors(3)?;
    std::thread::sleep(SHORTAGE);
    let during = checks()?;
    ensure!(during[0]["Status"] == "passing", "without descriptors, the agent reported {during}");

    limit_descriptors(1024)?;
    backend.fail();
    wait::until("the check fails", || Ok(checks()?[0]["Status"] == "critical"))?;
    println!(
        "ok   a check keeps its status while its agent is out of descriptors, and runs again afterwards"
    );
    Ok(())
}
