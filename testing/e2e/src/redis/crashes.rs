//! Kills the leader, and then all members, while clients use every member.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::ensure;

use super::deployment::{Deployment, eventually};
use super::programs;
use super::workloads::{History, WORKLOADS, Workload};
use cluster::redis::Connection;
use cluster::tools::{self, Althing};

/// Between two operations of a client.
const PACE: Duration = Duration::from_millis(10);

/// How many more operations of each kind are awaited between two faults.
const PROGRESS: usize = 30;

pub(super) fn run(althing: &Althing, rounds: u32) -> anyhow::Result<()> {
    let mut deployment = Deployment::start(althing, 3)?;
    let (history, is_done, ports) = (History::default(), AtomicBool::new(false), deployment.ports.clone());
    ensure!(redis_cli(ports[0], &["set", "greeting", "hello"])? == "OK");
    std::thread::scope(|scope| {
        for (index, workload) in WORKLOADS.into_iter().enumerate() {
            let (history, is_done, ports) = (&history, &is_done, &ports);
            scope.spawn(move || {
                keep_working(workload, history, is_done, ports.iter().copied().cycle().skip(index))
            });
        }
        let result = (0..rounds).try_for_each(|_| inject_faults(&mut deployment, &history));
        is_done.store(true, Ordering::SeqCst);
        result
    })?;
    let mut summary = String::new();
    for (member, port) in ports.iter().enumerate() {
        summary = history.check(&mut deployment.connect(member)?)?;
        ensure!(redis_cli(*port, &["get", "greeting"])? == "hello");
    }
    println!(
        "redis: nothing lost or out of order in {summary}, through {rounds} kills of the leader and of all members"
    );
    Ok(())
}

fn redis_cli(port: u16, args: &[&str]) -> anyhow::Result<String> {
    Ok(tools::run(Command::new(programs::tool("redis-cli")?).args(["-p", &port.to_string()]).args(args))?
        .trim_end()
        .to_owned())
}

/// Moves on to the next member whenever a connection fails.
fn keep_working(
    workload: Workload,
    history: &History,
    is_done: &AtomicBool,
    ports: impl Iterator<Item = u16>,
) {
    let goes_on = || {
        std::thread::sleep(PACE);
        !is_done.load(Ordering::SeqCst)
    };
    for mut connection in ports.take_while(|_| goes_on()).filter_map(|port| Connection::open(port).ok()) {
        while goes_on() && workload(history, &mut connection).is_ok() {}
    }
}

fn inject_faults(deployment: &mut Deployment, history: &History) -> anyhow::Result<()> {
    await_progress(history)?;
    let leader = deployment.leader()?;
    deployment.kill(&[leader])?;
    await_progress(history)?;
    deployment.restart(&[leader])?;
    await_progress(history)?;
    deployment.kill(&[0, 1, 2])?;
    deployment.restart(&[0, 1, 2])?;
    await_progress(history)
}

fn await_progress(history: &History) -> anyhow::Result<()> {
    let wanted = history.progress() + PROGRESS;
    eventually(|| {
        ensure!(history.progress() >= wanted, "clients make no progress");
        Ok(())
    })
}
