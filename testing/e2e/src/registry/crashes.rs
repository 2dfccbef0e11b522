//! What is answered after the leader of `system` is killed, after the quorum is lost, and after all members restart.

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::until_ok;
use rustix::process::Signal;
use serde_json::json;

use super::setup;
use super::setup::{Backend, PY_CONSUL, curl, dig, get, script};

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let python = tools::python_with("python-consul", &[PY_CONSUL])?;
    let mut registry = setup::start(althing)?;
    let client = |registry: &Cluster, step: &str, member: usize| {
        tools::run(
            Command::new(&python)
                .arg(script("crashes.py"))
                .args([step, &registry.port("default", member).to_string()]),
        )
    };
    let (blue, green) = (Backend::start("blue")?, Backend::start("green")?);
    blue.register(&registry, &[])?;
    green.register(&registry, &[])?;
    await_ports(&registry, 0, &[blue.port, green.port])?;
    client(&registry, "write", 0)?;

    let leader = until_ok("only the leader runs the checks", || {
        let (probing, leader) = (probing_members(&registry)?, leader(&registry)?);
        ensure!(probing == [leader], "member {leader} leads, and {probing:?} run probes");
        Ok(leader)
    })?;
    println!("ok   only the leader runs the checks");

    let (survivor, other) = ((leader + 1) % 3, (leader + 2) % 3);
    registry.stop(leader, Signal::KILL)?;
    green.fail();
    await_ports(&registry, survivor, &[blue.port])?;
    client(&registry, "verify", survivor)?;
    println!("ok   a new leader takes the checks over; keys, sessions and locks stay");

    registry.stop(other, Signal::KILL)?;
    ensure!(ports(&registry, survivor)? == [blue.port], "DNS changed without a quorum");
    let stale = get(registry.port("default", survivor), "/v1/health/service/web?stale&passing")?;
    ensure!(stale[0]["Service"]["ID"] == "blue", "a stale read without a quorum returned {stale}");
    println!("ok   DNS and stale reads are answered without a quorum");

    registry.stop(survivor, Signal::KILL)?;
    (0..3).try_for_each(|member| registry.spawn(member))?;
    // The member that was killed first has missed a change. Its first answers must include it.
    let first = until_ok("DNS answers", || ports(&registry, leader))?;
    ensure!(first == [blue.port], "the first DNS answer after the restart has the ports {first:?}");
    client(&registry, "verify", leader)?;
    println!("ok   the first answers after a restart of all members are current");
    Ok(())
}

fn leader(registry: &Cluster) -> anyhow::Result<usize> {
    let address = get(registry.port("default", 0), "/v1/status/leader")?;
    let mut members = registry.nodes.iter();
    members
        .position(|node| address == json!(format!("127.0.0.1:{}", node.peer_port)))
        .context("there is no leader")
}

/// The members whose counts of probes rise, watched until both checks have run again.
fn probing_members(registry: &Cluster) -> anyhow::Result<Vec<usize>> {
    let count = |member: usize| -> anyhow::Result<u64> {
        let page = curl(registry.port("default", member), "/metrics", &[])?;
        let value = page.lines().find_map(|line| line.strip_prefix("althing_registry_probes_total "));
        Ok(value.context("the metric is missing")?.parse()?)
    };
    let counts = || (0..3).map(count).collect::<anyhow::Result<Vec<u64>>>();
    let before = counts()?;
    until_ok("probes are run", || {
        let after = counts()?;
        ensure!(after.iter().sum::<u64>() > before.iter().sum::<u64>() + 2, "the counts are {after:?}");
        Ok((0..3).filter(|member| after[*member] > before[*member]).collect())
    })
}

fn await_ports(registry: &Cluster, member: usize, expected: &[u16]) -> anyhow::Result<()> {
    let mut expected = expected.to_vec();
    expected.sort_unstable();
    until_ok(&format!("DNS has the ports {expected:?}"), || {
        let found = ports(registry, member)?;
        ensure!(found == expected, "it has {found:?}");
        Ok(())
    })
}

/// The ports in the SRV records of `web`. SERVFAIL is an error; NXDOMAIN is an empty list.
fn ports(registry: &Cluster, member: usize) -> anyhow::Result<Vec<u16>> {
    let output = dig(
        registry.port("dns", member),
        "+tries=1 +timeout=2 +noall +comments +answer web.service.consul SRV",
    )?;
    ensure!(!output.contains("SERVFAIL"), "the member is not ready");
    let records = output.lines().filter(|line| line.starts_with("web."));
    let mut ports: Vec<u16> =
        records.filter_map(|record| record.split_whitespace().nth(6)?.parse().ok()).collect();
    ports.sort_unstable();
    Ok(ports)
}
