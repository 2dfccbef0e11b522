//! One member beside memcached, under libmemcached's `memcslap`.

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{Cluster, free_port, http};

use super::run::{client, without_disk};
use super::{Kind, Run};
use crate::turns::Extent;

const CONNECTIONS: u32 = 32;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let (port, extent) = (free_port()?, run.extent.clone());
    // It ignores the user unless it runs as root.
    let flags = format!("--listen=127.0.0.1 --port={port} --user=nobody --memory-limit=256");
    let _server = Process::start(Command::new("memcached").args(flags.split(' ')))?;
    eventually(|| http::connect(("127.0.0.1", port)))?;
    let serving = |cluster: Cluster| {
        eventually(|| requests_per_second(cluster.port("memcached", 0), "set", 1, &extent)).map(|_| cluster)
    };
    let start = |build: &Althing| serving(Cluster::plan(build, 1)?.with_ports(&["memcached"])?.started()?);
    let compare = |run: &mut Run, clusters: &[Cluster], workload, test| {
        let ours = clusters.iter().map(|it| it.port("memcached", 0));
        run.compare((Kind::Throughput, "memcached", workload), port, ours, |port| {
            requests_per_second(*port, test, 500 * extent.seconds, &extent)
        });
    };
    let clusters = run.start(start)?;
    compare(run, &clusters, "`set`, which only Althing syncs", "set");
    compare(run, &clusters, "`get`", "get");
    drop(clusters);

    let clusters = run.start(|build| {
        let cluster = start(build)?;
        let admin = cluster.admin();
        admin.run("keyspace delete memcached --yes")?;
        without_disk(|it| {
            admin.run(&format!("keyspace create memcached --model redis --durability {it}")).map(drop)
        })?;
        serving(cluster)
    })?;
    compare(run, &clusters, "`set`, no disk", "set");
    Ok(())
}

/// Each connection sends `requests`.
fn requests_per_second(port: u16, test: &str, requests: u32, extent: &Extent) -> anyhow::Result<f64> {
    let flags = format!(
        "--servers=127.0.0.1:{port} --test={test} --concurrency={CONNECTIONS} --execute-number={requests}"
    );
    let output = tools::run(client("memcslap", extent).args(flags.split(' ')))?;
    let line = output.lines().find(|line| line.contains("keys by")).with_context(|| output.clone())?;
    let numbers: Vec<f64> = line.split(' ').filter_map(|word| word.parse().ok()).collect();
    ensure!(numbers.len() == 3 && numbers[0] == f64::from(CONNECTIONS * requests), "requests failed: {line}");
    Ok(numbers[0] / numbers[2])
}
