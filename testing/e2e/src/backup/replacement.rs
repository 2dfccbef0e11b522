//! All three members are replaced in turn, as fast as the manual allows. Then the cluster is destroyed, and restored from S3.

use std::fs;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::tools::Althing;
use cluster::wait::{until, within};
use cluster::{Client, Cluster};

use super::{data, listed};
use crate::engines::seaweedfs::Bucket;

const LOCATION: &str = "s3://files/althing";
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);

pub fn run(althing: &Althing, keys: u64) -> anyhow::Result<()> {
    let bucket = Bucket::start()?;
    let variables = bucket.variables();
    let mut launcher = vec!["env".to_owned()];
    launcher.extend(variables.iter().map(|(name, value)| format!("{name}={value}")));
    let with_bucket = |mut cluster: Cluster| {
        cluster.nodes.iter_mut().for_each(|node| node.launcher.clone_from(&launcher));
        cluster
    };

    let mut confined = with_bucket(Cluster::plan(althing, 1)?.with_flags(&["--backup-to", LOCATION]));
    confined.start_waiting()?;
    until("S3 is refused without --allow-outbound", || Ok(confined.log_tail(0).contains("allow-outbound")))?;
    drop(confined);

    let interval = format!("{}s", 10 + keys / 10_000);
    let flags = [
        "--backup-to",
        LOCATION,
        "--backup-interval",
        &interval,
        "--backup-keep",
        "2",
        "--allow-outbound",
        "127.0.0.1",
    ];
    let mut cluster = with_bucket(data::plan(althing, 3)?.with_flags(&flags)).started()?;
    let admin = cluster.althing(0).with(variables.clone());
    let outcome = replace_all(&mut cluster, keys).and_then(|()| last_backup(&mut cluster, &admin));
    let backup = cluster.explain(outcome)?;
    drop(cluster);

    let mut restored = with_bucket(data::plan(althing, 3)?.with_flags(&flags));
    restored.start_waiting()?;
    let begun = Instant::now();
    restored.explain(restored.admin().with(variables).run(&format!("snapshot restore {backup}")))?;
    let took = begun.elapsed();
    restored.explain(data::check(&restored, 1, keys))?;
    println!("a new cluster was restored from {backup} in {took:.1?}, and has all {keys} keys of each model");
    Ok(())
}

fn replace_all(cluster: &mut Cluster, keys: u64) -> anyhow::Result<()> {
    data::create(cluster, "", keys)?;
    println!("wrote {keys} keys to each of etcd, Redis, ZooKeeper and an eventual keyspace");
    for old in 0..3 {
        let (admin, name, begun) = (cluster.althing(old + 1), cluster.name(old).to_owned(), Instant::now());
        admin.run(&format!("members can-stop {name} --wait {}s", STEP_TIMEOUT.as_secs()))?;
        cluster.kill(&[old])?;
        fs::remove_dir_all(&cluster.nodes[old].data_dir)?;
        admin.insist(&format!("members remove {name}"), "no member")?;
        let new = cluster.plan_joiner((cluster.nodes[old].client_port, cluster.nodes[old].peer_port))?;
        cluster.nodes[new].launcher = cluster.nodes[old].launcher.clone();
        admin.insist(
            &format!("members add {} --peer-urls {}", cluster.name(new), cluster.peer_url(new)),
            "already exists",
        )?;
        cluster.spawn(new)?;
        cluster.wait_until_serving_within(STEP_TIMEOUT, new)?;
        println!("replaced {name} in {:.1?}", begun.elapsed());
    }
    data::check(cluster, 3, keys)?;
    println!("the new members have every key");
    Ok(())
}

/// Waits for a backup that the new members have begun, and destroys them.
fn last_backup(cluster: &mut Cluster, admin: &Client) -> anyhow::Result<String> {
    let earlier = listed(admin, LOCATION, &["complete", "unfinished"])?.pop();
    within(STEP_TIMEOUT, "another backup is complete", || {
        std::thread::sleep(Duration::from_secs(1));
        let complete = listed(admin, LOCATION, &["complete"])?;
        Ok((complete.last() > earlier.as_ref()).then_some(()))
    })?;
    cluster.kill(&cluster.running())?;
    listed(admin, LOCATION, &["complete"])?.pop().context("there is no backup")
}
