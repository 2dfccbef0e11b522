//! One member beside memcached, under libmemcached's `memcslap`.

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::wait::eventually;
use cluster::{Cluster, free_port, http, tools};

use super::{Run, Unit, without_disk};

const CONNECTIONS: u32 = 32;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let port = free_port()?;
    // It ignores the user unless it runs as root.
    let flags = format!("--listen=127.0.0.1 --port={port} --user=nobody --memory-limit=256");
    let _server = Process::start(Command::new("memcached").args(flags.split(' ')))?;
    eventually(|| http::connect(("127.0.0.1", port)))?;
    let clusters = run.start(|build| {
        let cluster = Cluster::plan(build, 1)?.with_ports(&["memcached"])?.started()?;
        eventually(|| requests_per_second(cluster.port("memcached", 0), "set", 1))?;
        Ok(cluster)
    })?;
    let requests = 500 * run.extent.seconds;
    let mut compare = |workload, test| {
        let ours = clusters.iter().map(|it| it.port("memcached", 0));
        run.compare(("memcached", workload, Unit::PerSecond), port, ours, |port| {
            requests_per_second(*port, test, requests)
        });
    };
    compare("set", "set");
    compare("get", "get");
    for cluster in &clusters {
        let admin = cluster.admin();
        admin.run("keyspace delete memcached --yes")?;
        without_disk(|it| {
            admin.run(&format!("keyspace create memcached --model redis --durability {it}")).map(drop)
        })?;
        eventually(|| requests_per_second(cluster.port("memcached", 0), "set", 1))?;
    }
    compare("set, no log", "set");
    Ok(())
}

/// Each connection sends `requests`.
fn requests_per_second(port: u16, test: &str, requests: u32) -> anyhow::Result<f64> {
    let flags = format!(
        "--servers=127.0.0.1:{port} --test={test} --concurrency={CONNECTIONS} --execute-number={requests}"
    );
    let output = tools::run(Command::new("memcslap").args(flags.split(' ')))?;
    let line = output.lines().find(|line| line.contains("keys by")).with_context(|| output.clone())?;
    let numbers: Vec<f64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
    ensure!(numbers.len() == 3 && numbers[0] == f64::from(CONNECTIONS * requests), "requests failed: {line}");
    Ok(numbers[0] / numbers[2])
}
