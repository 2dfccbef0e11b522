//! A member that runs short of descriptors, memory or disk refuses with the cause, and goes on. So it does when one replica fails.

mod caches;
mod disk;
mod idle;
pub mod neighbours;
mod outside;

use std::fs;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};
use rustix::process::Signal;

/// Runs the suite.
///
/// # Errors
/// If a check fails.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    descriptors(althing)?;
    hangup(althing)?;
    outside::run(althing)?;
    memory(althing)?;
    idle::run(althing)?;
    caches::run(althing)?;
    disk::nearly_full(althing)?;
    disk::one_nearly_full(althing)?;
    disk::failed_replicas(althing)
}

fn descriptors(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, 1)?.with_ports(&["redis"])?;
    cluster.nodes[0].launcher = limited_to(256);
    let cluster = cluster.started()?;
    answers(&cluster, 0, "set a 1", "OK")?;
    let mut writer = cluster.redis("redis", 0)?;
    let mut idle = (0..300).map(|_| cluster.redis("redis", 0)).collect::<anyhow::Result<Vec<_>>>()?;
    let refusal = idle[299].read()?.flat();
    ensure!(refusal.contains("max number of clients reached"), "{refusal}");
    writer.expect("incr a", "2")?;
    cluster.admin().run("keyspace create needs-files")?;
    doctor_says(&cluster, &format!(":{} has", cluster.port("redis", 0)))?;
    drop(idle);
    answers(&cluster, 0, "get a", "2")?;
    println!("idle connections are turned away, and leave descriptors for new files and for other ports");
    Ok(())
}

fn hangup(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?;
    let log = cluster.dir().join("rotated.log");
    let cluster = cluster.with_flags(&[format!("--log-outputs=stderr,{}", log.display())]).started()?;
    fs::rename(&log, log.with_extension("old"))?;
    cluster.signal(0, Signal::HUP)?;
    until("the log is opened again", || {
        Ok(fs::read_to_string(&log).is_ok_and(|text| text.contains("SIGHUP")))
    })?;
    cluster.admin().run("put a 1")?;
    println!("SIGHUP reopens the log, and ends nothing");
    Ok(())
}

fn memory(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, 3)?.with_ports(&["redis", "other"])?;
    cluster.nodes[2].flags.push("--memory-limit=384MiB".to_owned());
    let cluster = cluster.started()?;
    cluster.admin().insist("keyspace create other --model redis", "exists")?;
    answers(&cluster, 0, "setrange page 3999999 x", "4000000")?;
    large_replies(&cluster, 2)?;
    answers(&cluster, 2, "setbit bits 4294967295 1", "OOM a Redis string of that length")?;

    // Through a member that has room. Copies count in full, and share their bytes.
    let mut writer = cluster.redis("redis", 0)?;
    for copy in 0..40 {
        writer.send_lines(&[format!("copy page copy{copy}")])?;
        writer.read()?;
        std::thread::sleep(Duration::from_millis(20));
    }
    answers(&cluster, 0, "set a 1", &format!("share of the memory of member {}", cluster.name(2)))?;
    doctor_says(&cluster, "keyspace redis has used up its share of the memory")?;
    doctor_says(&cluster, "refuses writes: it has used up its share of a member's memory")?;
    eventually(|| cluster.redis("other", 2)?.expect("set a 1", "OK"))?;
    cluster.althing(2).run("put a 1")?;
    writer.expect("config set maxmemory-policy allkeys-lru", "OK")?;
    answers(&cluster, 0, "set a 1", "OK")?;
    for copy in 0..40 {
        writer.expect(&format!("setrange more{copy} 3999999 x"), "4000000")?;
    }
    until("the cache is within the smallest member's share", || {
        Ok(writer.info("used_memory")?.parse::<u64>()? <= 126 << 20)
    })?;
    writer.expect("config set maxmemory-policy noeviction", "OK")?;
    writer.expect("flushall", "OK")?;
    answers(&cluster, 0, "set a 1", "OK")?;
    println!(
        "the smallest member's memory limits a keyspace and its replies, a cache evicts for it, and the other keyspaces go on"
    );
    Ok(())
}

/// A reply that has to be copied is refused. One of the same size that shares the stored strings arrives whole.
fn large_replies(cluster: &Cluster, member: usize) -> anyhow::Result<()> {
    let names = " page".repeat(30);
    answers(cluster, 0, &format!("hset book page {}", "x".repeat(4_000_000)), "1")?;
    answers(cluster, member, &format!("hmget book{names}"), "OOM a Redis reply is too large")?;
    answers(cluster, 0, "del book", "1")?;

    let mut reader = cluster.redis("redis", member)?;
    reader.send_lines(&[format!("mget{names}")])?;
    let reply = reader.read()?.flat();
    ensure!(reply.len() >= 30 * 4_000_000 && reply.matches('x').count() == 30, "mget: {reply:.200}");
    Ok(())
}

fn limited_to(descriptors: usize) -> Vec<String> {
    vec!["prlimit".to_owned(), format!("--nofile={descriptors}")]
}

/// Repeats a Redis command until its reply, or its error, contains `expected`.
fn answers(cluster: &Cluster, member: usize, command: &str, expected: &str) -> anyhow::Result<()> {
    eventually(|| {
        let mut connection = cluster.redis("redis", member)?;
        connection.send_lines(&[command])?;
        let reply = connection.read()?.flat();
        ensure!(reply.contains(expected), "{command}: {reply:.200}");
        Ok(())
    })
}

fn doctor_says(cluster: &Cluster, expected: &str) -> anyhow::Result<()> {
    eventually(|| doctor_says_now(cluster, expected))
}

fn doctor_says_now(cluster: &Cluster, expected: &str) -> anyhow::Result<()> {
    let output = cluster.admin().command("doctor --json").output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        !output.status.success() && text.contains(expected),
        "the doctor does not say {expected:?}: {text}"
    );
    Ok(())
}
