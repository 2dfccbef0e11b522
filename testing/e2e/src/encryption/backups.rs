//! Backups with and without a key.

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::eventually;
use rustix::process::Signal;

use super::front_ends::Written;
use super::members::Members;
use super::search::Files;

/// Saves every keyspace through `member`. Only the backup without a key may hold markers.
pub fn save(members: &Members, member: usize, written: &Written) -> anyhow::Result<()> {
    let client = &members.ports[member].althing;
    let [plain, encrypted] = ["plain", "encrypted"].map(|name| members.cluster.dir().join(name));
    eventually(|| client.run(&format!("snapshot save --all {}", plain.display())))?;
    Files::read(&plain)?.show("", &written.markers())?;
    let key = members.key_flag("k")?;
    eventually(|| client.run(&format!("snapshot save --all {} {key}", encrypted.display())))?;
    Files::read(&encrypted)?.hide(&written.markers())?;

    let single = members.cluster.dir().join("single");
    std::fs::create_dir(&single)?;
    eventually(|| client.run(&format!("snapshot save {}/backup {key}", single.display())))?;
    Files::read(&single)?.hide(&written.markers())?;

    for saved in [&encrypted, &encrypted.join("default.db"), &single.join("backup")] {
        client.run(&format!("snapshot verify {} {key}", saved.display()))?;
    }

    let wrong = members.key_flag("x")?;
    for command in ["snapshot status", "snapshot verify", "snapshot restore"] {
        client.is_refused(
            &format!("{command} {}", encrypted.display()),
            "give that key with --encryption-key-file",
        )?;
        client.is_refused(&format!("{command} {} {wrong}", encrypted.display()), "add the right key")?;
    }
    println!(
        "a backup with a key holds no marker and is refused without it; one without a key holds them all"
    );
    Ok(())
}

/// Restores the encrypted backup of [`save`] into new members with another key, whole and then file by file.
pub fn restore(althing: &Althing, source: &Members, written: &Written) -> anyhow::Result<()> {
    let (backup, keys) = (source.cluster.dir().join("encrypted"), source.key_flag("xk")?);
    let mut target = Members::prepare(althing, 3, false, &[])?;
    target.start(&["t"; 3])?;
    target.ports[0].althing.run(&format!("snapshot restore {} {keys}", backup.display()))?;
    target.stop_all(Signal::KILL)?;
    target.open_services();
    target.start(&["t"; 3])?;
    written.is_served_by(&target.ports[0])?;
    target.stop_all(Signal::TERM)?;
    Files::read(target.data_dir(0))?.hide(&written.markers())?;

    let mut target = Members::prepare(althing, 1, true, &[])?;
    target.start(&["t"])?;
    let client = &target.ports[0].althing;
    for name in ["default.db", "redis.rdb", "zookeeper.znodes"] {
        let file = backup.join(name);
        client.is_refused(&format!("import {}", file.display()), "is encrypted with key")?;
        let status = client.run(&format!("snapshot status {} {keys}", file.display()))?;
        let imported = eventually(|| client.run(&format!("import {} {keys}", file.display())))?;
        let contents = |report: &str| report.split_once(": ").map(|(_, contents)| contents.to_owned());
        ensure!(contents(&imported) == contents(&status), "{status}, but {imported}");
    }
    println!("the encrypted backup is restored, whole and file by file");
    Ok(())
}
