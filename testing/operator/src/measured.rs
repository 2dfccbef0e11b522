//! Checks of what a cluster measures about its own health. The cluster has three members, and the fault is at the last.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{self, sleep};
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::until_ok;
use cluster::{Cluster, http};
use rustix::process::Signal;
use serde_json::Value;

/// The member that has the fault.
pub const VICTIM: usize = 2;

const POLL: Duration = Duration::from_secs(2);

/// Longer than a slow member takes to hand over.
const STEADY_FOR: Duration = Duration::from_secs(25);

/// A starved member is never away for long enough to cause an election.
const STOPPED_FOR: Duration = Duration::from_millis(380);
const RUNS_FOR: Duration = Duration::from_millis(20);

/// Makes the victim the leader of `default`.
pub fn let_victim_lead(cluster: &Cluster) -> anyhow::Result<()> {
    poll("the victim leads", &|| {
        cluster.althing(0).run(&format!("move-leader {}", cluster.name(VICTIM))).map(drop)
    })
}

/// The victim reports that its commits are slow, and gives up all of its groups.
pub fn leaders_leave(cluster: &Cluster) -> anyhow::Result<()> {
    poll("the slow member leads nothing", &|| {
        for series in ["etcd_server_is_leader", "althing_group_is_leader"] {
            ensure!(!cluster.samples(VICTIM, series)?.contains(&1.0), "it has {series} 1");
        }
        ensure!(is_slow(cluster, VICTIM)?, "it does not report slow commits");
        Ok(())
    })
}

/// For a while no group changes its leader, and the healthy members are not said to be slow.
pub fn leaders_stay(cluster: &Cluster) -> anyhow::Result<()> {
    let before = terms(cluster)?;
    sleep(STEADY_FOR);
    let after = terms(cluster)?;
    ensure!(before == after, "leaders have changed: from {before:?} to {after:?}");
    for member in 0..VICTIM {
        ensure!(!is_slow(cluster, member)?, "{} is said to be slower than the others", cluster.name(member));
    }
    Ok(())
}

/// The first line of `doctor` soon has `words` and the victim's name.
pub fn doctor_begins_with(cluster: &Cluster, words: &str) -> anyhow::Result<()> {
    poll(&format!("doctor begins with {words:?}"), &|| {
        let said = cluster.althing(0).output("doctor")?;
        let first = said.lines().nth(1).unwrap_or_default();
        ensure!(
            first.starts_with("wrong") && first.contains(words) && first.contains(cluster.name(VICTIM)),
            "it says:\n{said}"
        );
        Ok(())
    })
}

/// The first member may soon stop.
pub fn stop_is_allowed(cluster: &Cluster) -> anyhow::Result<()> {
    poll("a healthy member may stop", &|| cluster.althing(0).run("members can-stop").map(drop))
}

/// The first member may not stop, now or in the next seconds, because of the victim's `fault`.
pub fn stop_is_refused(cluster: &Cluster, fault: &str) -> anyhow::Result<()> {
    let said = cluster.althing(0).output("members can-stop --wait 3s")?;
    ensure!(said.contains("cannot stop"), "just after {fault}, can-stop says {said:?}");
    Ok(())
}

/// Writes `mebibytes` to a Redis keyspace, in few entries, while the victim is paused.
pub fn leave_victim_behind(cluster: &Cluster, keyspace: &str, mebibytes: usize) -> anyhow::Result<()> {
    let value = "v".repeat(256 << 10);
    cluster.signal(VICTIM, Signal::STOP)?;
    for key in 0..4 * mebibytes {
        poll("a write is accepted", &|| {
            cluster.redis(keyspace, 0)?.expect(&format!("set missed{key} {value}"), "OK")
        })?;
    }
    cluster.signal(VICTIM, Signal::CONT)
}

/// A leader that runs for a twentieth of the time hands over for good, and `doctor` names the cause.
pub fn starved_leader_is_replaced(cluster: &Cluster) -> anyhow::Result<()> {
    let_victim_lead(cluster)?;
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        let throttle = scope.spawn(move || {
            while ended.recv_timeout(RUNS_FOR) == Err(RecvTimeoutError::Timeout) {
                cluster.signal(VICTIM, Signal::STOP)?;
                sleep(STOPPED_FOR);
                cluster.signal(VICTIM, Signal::CONT)?;
            }
            anyhow::Ok(())
        });
        let outcome = leaders_leave(cluster)
            .and_then(|()| doctor_begins_with(cluster, "short of CPU"))
            .and_then(|()| leaders_stay(cluster));
        drop(running);
        throttle.join().expect("signalling does not panic").and(outcome)
    })
}

fn is_slow(cluster: &Cluster, member: usize) -> anyhow::Result<bool> {
    Ok(!cluster.samples(member, "althing_condition{name=\"commits_slow\"")?.is_empty())
}

/// Numbers that rise with each new leader of a group, as the first member knows them.
fn terms(cluster: &Cluster) -> anyhow::Result<Vec<f64>> {
    let status = http::json(cluster.nodes[0].address("default"), "GET /althing/v1/status", &Value::Null)?;
    let mut terms = cluster.samples(0, "etcd_server_leader_changes_seen_total")?;
    terms
        .extend(status["groups"].as_array().into_iter().flatten().filter_map(|group| group["term"].as_f64()));
    ensure!(terms.len() > 1, "the member tells no terms: {status}");
    Ok(terms)
}

fn poll(what: &str, check: &dyn Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    until_ok(what, || check().inspect_err(|_| sleep(POLL)))
}
