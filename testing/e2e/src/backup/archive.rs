//! The continuous archive: mistakes are undone, damage is noticed, and a lost cluster starts from it.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Client, Cluster, items};
use rustix::process::Signal;
use types::Rng;
use workloads::ladder::{self, Ladder};

const MOMENTS: usize = 5;
/// A fork goes on at the microseconds since 2026, plus this. Any more would be a lead that a later fork cannot know of.
const CLOCK_LEAD: u64 = 1 << 32;
const CLOCK_START_MICROS: u64 = 1_767_225_600_000_000;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let location = scratch.path().join("archive").display().to_string();
    let mut cluster = Cluster::plan(althing, 3)?.with_flags(&ladder::flags(&location)).started()?;
    let admin = cluster.admin();
    let ladder = Ladder::start(&cluster, &admin, location.clone(), Duration::from_millis(5))?;
    for member in 0..3 {
        cluster.stop(member, Signal::KILL)?;
        eventually(|| admin.run(&format!("put /app/{member} old")))?;
        cluster.restart(&[member])?;
    }
    println!("while each member was killed in turn: {}", ladder.check(&admin, &mut Rng::new(1), MOMENTS)?);

    admin.run("put /app/0 last")?;
    admin.run("del --prefix /app/")?;
    let event = eventually(|| {
        let events = admin.json(&format!("snapshot events {location} --keyspace default --json"))?;
        let deletion = items(&events["events"]).find(|event| event["keys"] == 3);
        Ok(deletion.and_then(|event| event["id"].as_str()).context("the deletion is not listed")?.to_owned())
    })?;
    admin.run("put /app/new later")?;
    let replace = format!("snapshot restore {location} --before {event} --keyspace default --replace");
    ensure!(
        admin.command(&replace).current_dir(scratch.path()).status()?.success(),
        "`{replace}` has failed"
    );
    admin.prints("get /app/0", "last")?;
    admin.prints("get --prefix /app/ --count-only", "3")?;
    println!("a deleted range is back, with the write just before the deletion");

    undelete_a_keyspace(&admin, &location)?;

    let lost = put(&admin, "final yes")?;
    eventually(|| admin.mentions(&format!("snapshot events {location} --of-key final"), "put at revision"))?;
    cluster.kill(&[0, 1, 2])?;
    let cluster = Cluster::plan(althing, 3)?.with_flags(&["--restore-from", &location]).started()?;
    eventually(|| cluster.admin().prints("get final", "yes"))?;
    check_raised(lost, eventually(|| put(&cluster.admin(), "next yes"))?)?;
    println!("a new cluster starts from the archive");

    damage_files(&admin, &location)
}

/// No time passes between the last write and the deletion.
fn undelete_a_keyspace(admin: &Client, location: &str) -> anyhow::Result<()> {
    admin.run("keyspace create orders")?;
    let lost = put(admin, "order last --keyspace orders")?;
    admin.run("keyspace delete orders")?;
    eventually(|| {
        admin.mentions(&format!("snapshot events {location} --keyspace orders"), "keyspace deleted")
    })?;
    admin.run(&format!("snapshot restore {location} --keyspace orders"))?;
    admin.prints("get order --keyspace orders", "last")?;
    ensure!(put(admin, "order next --keyspace orders")? > lost, "the keyspace's revision has gone back");
    println!("a deleted keyspace is back, with its last write");
    Ok(())
}

fn damage_files(admin: &Client, location: &str) -> anyhow::Result<()> {
    let list = admin.json(&format!("snapshot list {location} --json"))?;
    let timeline = Path::new(list["timelines"][0]["location"].as_str().context("there is no timeline")?);
    let verify = format!("snapshot verify {location}");
    for (kind, when_missing) in [("log", "is missing"), ("index", "has no index")] {
        let mut files = fs::read_dir(timeline.join(kind))?
            .map(|file| Ok(file?.path()))
            .collect::<anyhow::Result<Vec<_>>>()?;
        files.sort();
        // Earlier ones may have been merged or replaced, and wait only to be deleted.
        let last_needed = files.len().saturating_sub(if kind == "log" { 2 } else { 1 });
        let file = files.get(last_needed).with_context(|| format!("there is no file in {kind}"))?;
        if kind == "index" {
            files[..last_needed].iter().try_for_each(fs::remove_file)?;
        }
        let whole = fs::read(file)?;
        let mut altered = whole.clone();
        altered[whole.len() / 2] ^= 1;
        for damaged in [&altered[..], &whole[..whole.len() - 1]] {
            fs::write(file, damaged)?;
            admin.is_refused(&verify, "is damaged")?;
        }
        fs::remove_file(file)?;
        admin.is_refused(&verify, when_missing)?;
        fs::write(file, whole)?;
    }
    admin.mentions(&verify, "is sound")?;
    println!("an altered, cut or missing file is noticed");
    Ok(())
}

/// Returns the revision of the write.
fn put(admin: &Client, arguments: &str) -> anyhow::Result<u64> {
    admin.json(&format!("put {arguments} --json"))?["revision"].as_u64().context("there is no revision")
}

fn check_raised(lost: u64, restored: u64) -> anyhow::Result<()> {
    let clock = u64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_micros())? - CLOCK_START_MICROS;
    ensure!(
        restored > lost && (clock..=clock + CLOCK_LEAD).contains(&restored),
        "the revision was {lost}, and is {restored} after the restore"
    );
    Ok(())
}
