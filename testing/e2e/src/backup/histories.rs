//! What happens to an archive in real life, and what a restore and `doctor` then say.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::{eventually, until};
use cluster::{Cluster, items};
use rustix::process::Signal;

use super::undo::{plan, put_and_archive};

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let parts: [fn(&Althing, &str) -> anyhow::Result<()>; 6] =
        [clean_stop, namesake, lost_files, empty_mount_point, copied_disk, foreign_timeline];
    parts.into_iter().try_for_each(|part| {
        let scratch = tempfile::tempdir()?;
        part(althing, &scratch.path().join("archive").display().to_string())
    })
}

fn clean_stop(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut cluster =
        Cluster::plan(althing, 1)?.with_flags(&["--backup-to", location, "--backup-continuous"]).started()?;
    put_and_archive(&cluster, "state first")?;
    cluster.althing(0).run("put state last")?;
    cluster.stop(0, Signal::TERM)?;
    let restored = Cluster::plan(althing, 1)?.with_flags(&["--restore-from", location]).started()?;
    eventually(|| restored.althing(0).prints("get state", "last"))?;
    println!("a member that is stopped stores its last write");
    Ok(())
}

fn namesake(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let cluster = plan(althing, location)?.started()?;
    let admin = cluster.althing(0);
    admin.insist("keyspace create orders", "exists")?;
    put_and_archive(&cluster, "order paid --keyspace orders")?;
    admin.run("keyspace delete orders")?;
    admin.run("keyspace create orders")?;
    put_and_archive(&cluster, "tick 1")?;
    let restore = format!("snapshot restore {location} --keyspace orders");
    let refusal = String::from_utf8(admin.command(&restore).output()?.stderr)?;
    let event = refusal.split("add --before ").nth(1).and_then(|rest| rest.split(' ').next());
    admin.run(&format!("{restore} --before {}", event.with_context(|| format!("it says {refusal:?}"))?))?;
    admin.prints("get order --keyspace orders", "paid")?;
    println!("an empty namesake is not taken for a deleted keyspace, and the advice brings that back");
    Ok(())
}

fn lost_files(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut cluster = plan(althing, location)?.started()?;
    let admin = cluster.althing(0);
    put_and_archive(&cluster, "state early")?;
    let before = files_in(&cluster, location, "log")?;
    let lost_moment = put_and_archive(&cluster, "state lost")?;
    put_and_archive(&cluster, "state lost-too")?;
    let mut lost = files_in(&cluster, location, "log")?;
    lost.retain(|file| !before.contains(file));
    lost.iter().try_for_each(fs::remove_file)?;
    until_reported(&cluster, "files of the archive are missing")?;
    until("a new base is stored", || {
        Ok(files_in(&cluster, location, "base").is_ok_and(|files| !files.is_empty()))
    })?;
    put_and_archive(&cluster, "state late")?;

    let restore = |at: &str, name: &str| {
        format!("snapshot restore {location} --keyspace default --at {at} --as {name}")
    };
    let refusal = String::from_utf8(admin.command(&restore(&lost_moment, "lost")).output()?.stderr)?;
    let nearest = refusal
        .trim()
        .split_once("the nearest that can be restored: ")
        .and_then(|(_, it)| it.split_once(" and "));
    let (earlier, later) = nearest.with_context(|| format!("it says {refusal:?}"))?;
    admin.run(&restore(earlier, "earlier"))?;
    admin.prints("get state --keyspace earlier", "early")?;
    admin.run(&restore(later, "later"))?;
    let state = admin.run("get state --keyspace later")?;
    ensure!(["lost-too", "late"].contains(&&*state), "the moment after the loss has {state:?}");
    println!(
        "lost segments are reported and made up for, and the moments that a refusal names can be restored"
    );

    put_and_archive(&cluster, "state last")?;
    let indexes = files_in(&cluster, location, "index")?;
    cluster.kill(&[0])?;
    indexes.iter().try_for_each(|index| fs::write(index, b"damaged"))?;
    let restored = Cluster::plan(althing, 1)?.with_flags(&["--restore-from", location]).started()?;
    eventually(|| restored.althing(0).prints("get state", "last"))?;
    println!("a damaged index is rebuilt, with the last write");
    Ok(())
}

fn empty_mount_point(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let cluster = plan(althing, location)?.started()?;
    put_and_archive(&cluster, "state mounted")?;
    let share = format!("{location}.share");
    fs::rename(location, &share)?;
    until_reported(&cluster, "is not the destination that holds")?;
    cluster.althing(0).run("put state unmounted")?;
    ensure!(!Path::new(location).exists(), "the member has written to the mount point");
    fs::rename(&share, location)?;
    put_and_archive(&cluster, "tick 1")?;
    ensure!(timelines(&cluster, location)?.len() == 1, "the archive has forked");
    println!("nothing is written to an empty mount point, and the archive goes on once the share is back");

    fs::rename(location, &share)?;
    let said = until_reported(&cluster, "if the archive is lost for good, write ")?;
    let id = said
        .split("lost for good, write ")
        .nth(1)
        .and_then(|rest| rest.split(' ').next())
        .context("no id")?;
    fs::create_dir(location)?;
    fs::write(Path::new(location).join("althing-destination"), id)?;
    put_and_archive(&cluster, "tick 2")?;
    until_reported(&cluster, "its moments are lost")?;
    println!("an archive that is lost for good is begun anew as the advice says, and the loss is reported");
    Ok(())
}

fn copied_disk(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut production = plan(althing, location)?.started()?;
    put_and_archive(&production, "owner production")?;
    production.althing(0).run("keyspace create system")?;
    production.althing(0).run("put gateway/v1/acme/accounts/ca {} --keyspace system")?;
    production.kill(&[0])?;
    let copy = plan(althing, location)?;
    tools::run(Command::new("cp").arg("-a").arg(&production.nodes[0].data_dir).arg(&copy.nodes[0].data_dir))?;
    production.restart(&[0])?;
    put_and_archive(&production, "order paid")?;
    let copy = copy.started()?;
    put_and_archive(&copy, "owner copy")?;
    until_reported(&copy, "a copy of the other's disks")?;
    put_and_archive(&production, "tick 1")?;
    until_reported(&production, "another cluster has archived to the same destination")?;
    production.althing(0).prints("fork list", "nothing is in doubt")?;
    copy.althing(0).mentions("fork list", "by a start from copied disks")?;
    copy.althing(0).mentions("fork resume --all", "acme/orders: resumed")?;
    copy.althing(0).mentions("fork list", "nothing is in doubt")?;
    for (cluster, owner) in [(&production, "production"), (&copy, "copy")] {
        cluster.althing(0).run(&format!("snapshot restore {location} --keyspace default --as own"))?;
        cluster.althing(0).prints("get owner --keyspace own", owner)?;
    }
    println!("a copy of the disk forks, both clusters report it, and each restores its own history");
    Ok(())
}

fn foreign_timeline(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let staging = plan(althing, location)?.started()?;
    let moment = put_and_archive(&staging, "owner staging")?;
    let restore = |source: &str, name: &str| {
        format!("snapshot restore {source} --keyspace default --at {moment} --as {name}")
    };
    let unarchived = Cluster::plan(althing, 1)?.started()?;
    let admin = unarchived.althing(0);
    eventually(|| admin.run("upgrade finalize"))?;
    admin.run(&restore(location, "first"))?;
    admin.run(&restore(location, "second"))?;
    let in_place = |source: &str| format!("snapshot restore {source} --keyspace default");
    admin.is_refused(&in_place(location), "own history lacks that moment")?;
    let timeline = timelines(&staging, location)?.pop().context("there is no timeline")?;
    admin.run(&in_place(&timeline.display().to_string()))?;
    admin.prints("get owner", "staging")?;
    println!("a cluster with data gets copies from another's timeline, and its keyspaces only by name");

    let mut production = plan(althing, location)?.begun_anew()?;
    put_and_archive(&production, "owner production")?;
    production.kill(&[0])?;
    production.restart(&[0])?;
    eventually(|| production.althing(0).prints("get owner", "production"))?;
    production.althing(0).is_refused(&restore(location, "other"), "own history")?;
    production.kill(&[0])?;
    production.althing(0).is_refused(&restore(location, "other"), "cannot ask the cluster")?;
    println!("a cluster that has just restarted, or that is down, is not taken for one without a timeline");
    Ok(())
}

/// Returns what `doctor` says, once that includes `text`.
fn until_reported(cluster: &Cluster, text: &str) -> anyhow::Result<String> {
    eventually(|| {
        let said = cluster.althing(0).output("doctor --json")?;
        ensure!(said.contains(text), "doctor does not say {text:?}: {said}");
        Ok(said)
    })
}

fn timelines(cluster: &Cluster, location: &str) -> anyhow::Result<Vec<PathBuf>> {
    let list = cluster.althing(0).json(&format!("snapshot list {location} --json"))?;
    Ok(items(&list["timelines"])
        .filter_map(|timeline| timeline["location"].as_str().map(PathBuf::from))
        .collect())
}

/// The files of one kind in the only timeline.
fn files_in(cluster: &Cluster, location: &str, kind: &str) -> anyhow::Result<Vec<PathBuf>> {
    let directory = timelines(cluster, location)?.first().context("there is no timeline")?.join(kind);
    let files = fs::read_dir(directory)?.map(|file| Ok(file?.path())).collect::<anyhow::Result<Vec<_>>>()?;
    // A file that is being written has a temporary name.
    Ok(files.into_iter().filter(|file| !file.to_string_lossy().contains('#')).collect())
}
