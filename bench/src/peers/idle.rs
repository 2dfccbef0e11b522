//! The CPU time of idle members, in a new cluster and with 1,000 groups.

use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::wait::eventually;
use cluster::{Cluster, http, items};
use e2e::redis::members;
use serde_json::Value;

use super::{Kind, Run};
use crate::usage::{cpu_time, pids};

const GROUPS: usize = 1_000;
/// For the groups to fall asleep.
const SETTLE: Duration = Duration::from_secs(15);
const WINDOW: Duration = Duration::from_secs(10);

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    // A baseline may hold only 16 groups, so it has no large cluster.
    let large = Cluster::plan(&run.builds[0], 3)?.started()?;
    let small = run.start(|build| members::start(build, 3))?;
    eprintln!("  creating {GROUPS} groups");
    let shards = GROUPS - 1 - replicas(&large, 0)?.len();
    large.admin().run(&format!("keyspace create large --model redis --shards {shards}"))?;
    large.all().into_iter().try_for_each(|member| eventually(|| check_serving(&large, member)))?;
    eprintln!("  idling for {} s", (SETTLE + WINDOW).as_secs());
    std::thread::sleep(SETTLE);
    let percents = busiest_percents(&[&large].into_iter().chain(&small).collect::<Vec<_>>())?;
    large.all().into_iter().try_for_each(|member| check_serving(&large, member))?;
    run.add(
        (Kind::Shards, "", "An idle member of a new cluster, in per cent of a core"),
        None,
        &percents[1..],
    );
    run.add(
        (Kind::Shards, "", "An idle member with 1,000 shards, in per cent of a core"),
        None,
        &percents[..1],
    );
    Ok(())
}

/// A member's replicas of all groups but group 0.
fn replicas(cluster: &Cluster, member: usize) -> anyhow::Result<Vec<Value>> {
    let status =
        http::json(cluster.nodes[member].address("default"), "GET /althing/v1/status", &Value::Null)?;
    Ok(items(&status["groups"]).cloned().collect())
}

fn check_serving(cluster: &Cluster, member: usize) -> anyhow::Result<()> {
    let serves = |group: &&Value| group["has_leader"] == true && group["is_catching_up"] == false;
    let serving = 1 + replicas(cluster, member)?.iter().filter(serves).count();
    ensure!(serving == GROUPS, "{} serves {serving} of {GROUPS} groups", cluster.name(member));
    Ok(())
}

/// For each cluster, the per cent of a core that its busiest member uses. All are watched at the same time.
fn busiest_percents(clusters: &[&Cluster]) -> anyhow::Result<Vec<f64>> {
    let of_members = |cluster: &&Cluster| pids(cluster).into_iter().map(|pid| cpu_time(&[pid])).collect();
    let times = || clusters.iter().map(of_members).collect::<anyhow::Result<Vec<Vec<Duration>>>>();
    let (before, started) = (times()?, Instant::now());
    std::thread::sleep(WINDOW);
    let (after, elapsed) = (times()?, started.elapsed());
    let busiest = |(before, after): (&Vec<Duration>, &Vec<Duration>)| {
        let most = before.iter().zip(after).map(|(before, after)| after.saturating_sub(*before)).max();
        100.0 * most.unwrap_or_default().div_duration_f64(elapsed)
    };
    Ok(before.iter().zip(&after).map(busiest).collect())
}
