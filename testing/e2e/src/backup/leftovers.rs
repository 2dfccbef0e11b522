//! A restore meets what earlier trouble has left behind, and its advice works.

use std::path::Path;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

use super::listed;
use super::undo::{plan, put_and_archive};

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let location = |name: &str| scratch.path().join(name).display().to_string();
    leftover_time(althing, &location("archive"))?;
    damaged_backup(althing, &location("backups"))?;
    interrupted_replace(althing, scratch.path())
}

fn leftover_time(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut first = plan(althing, location)?.started()?;
    let moment = put_and_archive(&first, "month january")?;
    put_and_archive(&first, "month mistake")?;
    first.kill(&[0])?;
    let flags = ["--restore-from", location, "--restore-at", &moment];
    let mut second = plan(althing, location)?.with_flags(&flags).started()?;
    eventually(|| second.althing(0).run("fork promote"))?;
    put_and_archive(&second, "month june")?;
    second.kill(&[0])?;

    let discard = advice(althing, &flags, "to give those writes up, add ")?;
    restores(althing, &flags[..2], "june")?;
    restores(althing, &[&flags[..], &[discard.as_str()]].concat(), "january")?;
    println!("--restore-at is used a second time only with --restore-discard");
    Ok(())
}

fn damaged_backup(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let flags = ["--backup-to", location, "--backup-interval", "2s"];
    let mut cluster = Cluster::plan(althing, 1)?.with_flags(&flags).started()?;
    let admin = cluster.althing(0);
    eventually(|| admin.run("put month may"))?;
    let complete = || listed(&admin, location, &["complete"]);
    let earlier = eventually(complete)?.len();
    until("three more backups are taken", || Ok(complete()?.len() >= earlier + 3))?;
    cluster.kill(&[0])?;
    std::fs::write(format!("{}/default.db", complete()?.pop().context("no backup")?), "damaged")?;

    let older = advice(althing, &["--restore-from", location], "restore the one before it: ")?;
    restores(althing, &["--restore-from", &older], "may")?;
    println!("--restore-from stops at a damaged backup, and names the one before it");
    Ok(())
}

fn interrupted_replace(althing: &Althing, scratch: &Path) -> anyhow::Result<()> {
    const STAGED: &str = "restoring-0000abcd-jobs";
    let cluster = Cluster::plan(althing, 1)?.started()?;
    let (admin, file) = (cluster.althing(0), scratch.join("jobs.rdb").display().to_string());
    for name in ["jobs", STAGED] {
        admin.insist(&format!("keyspace create {name} --model redis"), "exists")?;
    }
    eventually(|| admin.run(&format!("snapshot save {file} --keyspace jobs")))?;
    let says = |line: &str, text: &str| {
        anyhow::Ok(String::from_utf8(admin.command(line).output()?.stdout)?.contains(text))
    };
    until("doctor names the keyspace", || says("doctor --json", &format!("keyspace delete {STAGED}")))?;
    let replace = format!("snapshot restore {file} --keyspace jobs --replace");
    ensure!(admin.command(&replace).current_dir(scratch).status()?.success(), "`{replace}` has failed");
    ensure!(
        says("keyspace list", "jobs")? && !says("keyspace list", "restoring-")?,
        "{STAGED} is still there"
    );
    println!("doctor names what an interrupted --replace has left, and a repeat deletes it");
    Ok(())
}

/// Starts a member that must stop, and returns the word of its log that follows `lead`.
fn advice(althing: &Althing, flags: &[&str], lead: &str) -> anyhow::Result<String> {
    let mut cluster = Cluster::plan(althing, 1)?.with_flags(flags);
    cluster.spawn(0)?;
    ensure!(!cluster.wait_until_ended(0)?.success(), "{flags:?} is not refused");
    let log = cluster.nodes[0].log_since_start();
    let word = log.rsplit_once(lead).and_then(|(_, rest)| rest.split(['"', '\n', ' ']).next());
    word.map(str::to_owned).with_context(|| format!("{lead:?} is missing in: {log}"))
}

fn restores(althing: &Althing, flags: &[&str], month: &str) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_flags(flags).started()?;
    eventually(|| cluster.althing(0).prints("get month", month))
}
