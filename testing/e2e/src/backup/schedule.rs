//! Scheduled backups to a directory that the members share.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{until, within};

use super::listed;

const AGE_ALERT_TIMEOUT: Duration = Duration::from_secs(180);

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let scratch = tempfile::tempdir()?;
    let [location, key] = ["backups", "key"].map(|name| scratch.path().join(name).display().to_string());
    fs::write(&key, format!("{}=\n", "A".repeat(43)))?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600))?;
    let flags = [
        "--backup-to",
        &location,
        "--backup-interval",
        "2s",
        "--backup-keep",
        "2",
        "--encryption-key-file",
        &key,
    ];
    fs::write(&location, "not a directory")?;
    let mut cluster = Cluster::plan(althing, 3)?.with_flags(&flags).begun_anew()?;
    let admin = cluster.althing(0);
    let complete = || listed(&admin, &location, &["complete", "empty"]);
    admin.run("put colour green")?;
    until("doctor names the failure", || Ok(admin.output("doctor")?.contains("scheduled backup")))?;

    fs::remove_file(&location)?;
    fs::create_dir_all(format!("{location}/photos"))?;
    let rotate = |kept: &[String]| {
        until("a backup is taken", || Ok(complete()?.len() > kept.len()))?;
        let first = complete()?.swap_remove(kept.len());
        until("it is deleted after two more", || {
            complete().map(|now| now.len() == kept.len() + 2 && !now.contains(&first))
        })
    };
    cluster.explain(rotate(&[]))?;
    until("doctor is content", || {
        let said = admin.output("doctor")?;
        Ok(said.contains("the last complete backup was begun") && !said.contains("scheduled backup"))
    })?;
    ensure!(cluster.samples(0, "althing_backup_newest_timestamp_seconds")?[0] > 0.0);
    println!("doctor names a destination that fails; once it works, the newest two backups are kept");

    cluster.kill(&[1, 2])?;
    within(
        AGE_ALERT_TIMEOUT,
        "the survivor takes partial backups, and reports the age of the last complete one",
        || {
            let is_reported = cluster.samples(0, "althing_condition{name=\"backup_too_old\"")?.contains(&1.0);
            Ok(listed(&admin, &location, &["partial"])?.pop().filter(|_| is_reported))
        },
    )?;
    cluster.kill(&[0])?;
    listed(&admin, &location, &["unfinished"])?.iter().try_for_each(fs::remove_dir_all)?;
    let kept = complete()?;
    ensure!(kept.len() >= 2, "partial backups have replaced complete ones");

    cluster.nodes.iter().try_for_each(|node| fs::remove_dir_all(&node.data_dir))?;
    let cluster = cluster.begun_anew()?;
    cluster.explain(rotate(&kept))?;
    ensure!(
        complete()?.starts_with(&kept) && fs::exists(format!("{location}/photos"))?,
        "an empty cluster has deleted what is not its own"
    );
    admin.is_refused(&format!("snapshot restore {}", kept[1]), "encrypted")?;
    ensure!(
        listed(&admin, &location, &["complete"])? == kept,
        "the empty cluster's backups are listed as complete"
    );
    admin.run(&format!("snapshot restore {location} --encryption-key-file {key}"))?;
    admin.prints("get colour", "green")?;
    println!(
        "neither a survivor nor an empty cluster with the same flags pushes out the complete, encrypted backups"
    );
    Ok(())
}
