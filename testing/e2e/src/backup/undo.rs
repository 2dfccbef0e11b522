//! The archive's commonest uses, on one member and in a few seconds: a `FLUSHALL` is undone, and a cluster starts from a past moment.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, items};

const REDIS: &str = "jobs";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let location = scratch.path().join("archive").display().to_string();
    let mut production = plan(althing, &location)?.with_ports(&[REDIS])?.started()?;
    let admin = production.althing(0);
    admin.insist(&format!("keyspace create {REDIS} --model redis"), "exists")?;
    eventually(|| production.redis(REDIS, 0)?.expect("MSET a 1 b 2 c 3", "OK"))?;
    let first_moment = put_and_archive(&production, "owner first")?;
    // The member must go on with its timeline.
    production.kill(&[0])?;
    production.restart(&[0])?;
    eventually(|| production.redis(REDIS, 0)?.expect("SET last 4", "OK"))?;
    production.redis(REDIS, 0)?.expect("FLUSHALL", "OK")?;
    put_and_archive(&production, "owner production")?;

    let flags = ["--restore-from", &location, "--restore-at", &first_moment];
    let drill = plan(althing, &location)?.with_flags(&flags).with_ports(&[REDIS])?.started()?;
    eventually(|| drill.althing(0).prints("get owner", "first"))?;
    eventually(|| drill.redis(REDIS, 0)?.expect("DBSIZE", "3"))?;
    println!("a cluster starts from a past moment of the archive");

    // The drill writes last, and has other data.
    put_and_archive(&production, "after drill")?;
    put_and_archive(&drill, "owner drill")?;
    let events = admin.json(&format!("snapshot events {location} --keyspace {REDIS} --json"))?;
    let flush = items(&events["events"]).find(|event| event["action"] == "FLUSHALL");
    let event = flush.and_then(|event| event["id"].as_str()).context("the FLUSHALL is not listed")?;
    let replace = format!("snapshot restore {location} --before {event} --keyspace {REDIS} --replace");
    ensure!(
        admin.command(&replace).current_dir(scratch.path()).status()?.success(),
        "`{replace}` has failed"
    );
    eventually(|| production.redis(REDIS, 0)?.expect("DBSIZE", "4"))?;
    admin.run(&format!("snapshot restore {location} --keyspace default --as newest"))?;
    admin.prints("get owner --keyspace newest", "production")?;
    println!("a FLUSHALL is undone from production's own timeline, beside a drill's");

    production.kill(&[0])?;
    let elsewhere = Cluster::plan(althing, 1)?.started()?;
    elsewhere.althing(0).is_refused(&format!("snapshot restore {location}"), "several histories fit")?;
    println!("a new cluster is not given either of the two unasked");
    Ok(())
}

/// One member that archives to `location`.
pub fn plan(althing: &Althing, location: &str) -> anyhow::Result<Cluster> {
    Ok(Cluster::plan(althing, 1)?.with_flags(&[
        "--backup-to",
        location,
        "--backup-continuous",
        "--archive-interval=1s",
    ]))
}

/// Writes to `default`, and returns a time after the write that the cluster's archive has reached.
pub fn put_and_archive(cluster: &Cluster, key_and_value: &str) -> anyhow::Result<String> {
    eventually(|| cluster.althing(0).run(&format!("put {key_and_value}")))?;
    let written = SystemTime::UNIX_EPOCH.elapsed()?;
    let newest = eventually(|| {
        let samples = cluster.samples(0, "althing_archive_newest_timestamp_seconds")?;
        let newest = samples.first().map(|seconds| Duration::from_millis((seconds * 1000.0).round() as u64));
        newest.filter(|newest| *newest > written).context("the write is not archived")
    })?;
    Ok(humantime::format_rfc3339_millis(SystemTime::UNIX_EPOCH + newest).to_string())
}
