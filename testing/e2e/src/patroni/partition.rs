//! Patroni on ZooKeeper's protocol with `ttl: 120`. Its primary is cut off, and two nodes must never take writes at once.
//!
//! The primary demotes itself only after `retry_timeout`. A session that is cut to the default of 40 s ends before that.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use cluster::{free_ports, http};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::node::{Installation, Node};
use super::wait_until;
use crate::zookeeper::members;

const TTL: Duration = Duration::from_secs(120);

pub(crate) fn run(althing: &Althing) -> anyhow::Result<()> {
    let (installation, cluster) = (Installation::new()?, members::start(althing, 1)?);
    let zoo_cfg = cluster.dir().join("zoo.cfg");
    std::fs::write(&zoo_cfg, "tickTime=2000\nmaxSessionTimeout=120000\n")?;
    cluster.admin().run(&format!("keyspace update zookeeper --from-config {}", zoo_cfg.display()))?;
    let (direct, relayed) = (cluster.port("zookeeper", 0), free_ports(1)?[0].0);
    let script = tools::scripts_dir().join("clients/relay.py");
    let relay =
        Process::start(Command::new("python3").arg(script).args([relayed.to_string(), direct.to_string()]))?;
    eventually(|| http::connect(("127.0.0.1", relayed)))?;

    let start = |name: &'static str, port: u16| {
        let store = ("zookeeper", json!({ "hosts": [format!("127.0.0.1:{port}")] }));
        Node::start_on(
            &installation,
            name,
            store,
            json!({ "ttl": TTL.as_secs(), "loop_wait": 5, "retry_timeout": 55 }),
        )
    };
    let old = start("pg1", relayed)?;
    wait_until(&old, "becomes the primary", || old.is("primary"))?;
    old.sql("create table t (n int)")?;
    let new = start("pg2", direct)?;
    wait_until(&new, "becomes a replica", || new.is("replica"))?;
    ensure_no_errors(&old)?;

    let pid = Pid::from_raw(relay.id().try_into()?).context("the relay has no process id")?;
    kill_process(pid, Signal::STOP)?;
    let (cut_at, mut last_write) = (Instant::now(), Duration::ZERO);
    loop {
        let [is_promoted, still_writes] =
            [&new, &old].map(|node| node.sql("insert into t values (1)").is_ok());
        ensure!(!(is_promoted && still_writes), "two primaries after {:?}", cut_at.elapsed());
        if is_promoted {
            break;
        }
        if still_writes {
            last_write = cut_at.elapsed();
        }
        ensure!(cut_at.elapsed() < 2 * TTL, "pg2 is never promoted:\n{}", new.log_tail());
        std::thread::sleep(Duration::from_secs(1));
    }
    println!("after the cut, pg1 took writes for {last_write:.0?}, and pg2 from {:.0?} on", cut_at.elapsed());
    kill_process(pid, Signal::CONT)?;
    wait_until(&old, "follows pg2", || old.log().contains("following a leader (pg2)"))?;
    ensure_no_errors(&new)
}

/// PostgreSQL's own errors, such as that for a write to a replica, have two spaces after the colon.
fn ensure_no_errors(node: &Node<'_>) -> anyhow::Result<()> {
    let log = node.log();
    let errors: Vec<_> =
        log.lines().filter(|line| line.contains("ERROR: ") && !line.contains("ERROR:  ")).collect();
    ensure!(errors.is_empty(), "{} has logged {errors:#?}", node.name);
    Ok(())
}
