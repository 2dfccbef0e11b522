//! An empty cluster beside its own backups waits for a decision.

use std::fs;
use std::path::Path;

use cluster::wait::{eventually, until};
use cluster::{Cluster, http};

use crate::process::plan;

/// Of the password `simulated`.
const ROOT_HASH: &str = "$2b$04$IBvRQs7SZGDF3uiFL4iILuVfJVnoah9XXilhpAx62Eonfip3Iag3i";

fn backing_up(members: usize, destination: &Path) -> Cluster {
    plan(members).with_flags(&[format!("--backup-to={}", destination.display())])
}

/// Only names count.
fn add_backup(destination: &Path) {
    fs::create_dir_all(destination.join("20260101T000000Z-0001")).unwrap();
}

#[test]
fn a_cluster_that_has_lost_its_disks_waits_until_it_is_restored() {
    let scratch = tempfile::tempdir().unwrap();
    let destination = scratch.path().join("backups");
    let layout = backing_up(3, &destination).with_flags(&["--backup-interval=1s"]);
    let mut cluster = layout.with_ports(&["redis"]).unwrap().started().unwrap();
    let admin = cluster.admin();
    eventually(|| cluster.redis("redis", 0)?.expect("set cart milk", "OK")).unwrap();
    admin.run("put state applied").unwrap();
    let verify = format!("snapshot verify {}", destination.display());
    eventually(|| admin.mentions(&verify, "default: 1 changes")).unwrap();
    cluster.kill(&[0, 1, 2]).unwrap();
    cluster.nodes.iter().for_each(|node| fs::remove_dir_all(&node.data_dir).unwrap());

    cluster.start_waiting().unwrap();
    let restore = format!("snapshot restore {}", destination.display());
    admin.is_refused("put state new", "althing begin-anew").unwrap();
    assert!(cluster.redis("redis", 0).is_err());
    assert!(http::get(cluster.nodes[0].address("default"), "/readyz").unwrap().contains("503"));
    until("doctor names the commands", || Ok(admin.output("doctor --json")?.contains(&restore))).unwrap();

    // The share is not mounted after the restart.
    let away = scratch.path().join("away");
    cluster.kill(&[0, 1, 2]).unwrap();
    fs::rename(&destination, &away).unwrap();
    cluster.start_waiting().unwrap();
    fs::rename(&away, &destination).unwrap();

    eventually(|| admin.run(&restore)).unwrap();
    admin.prints("get state", "applied").unwrap();
    cluster.redis("redis", 2).unwrap().expect("get cart", "milk").unwrap();

    cluster.kill(&[2]).unwrap();
    fs::remove_dir_all(&cluster.nodes[2].data_dir).unwrap();
    let replace = format!("members replace n3 --peer-urls {} --no-wait", cluster.peer_url(2));
    eventually(|| admin.run(&replace)).unwrap();
    cluster.nodes[2].joins = true;
    // The log still has the lines of the earlier wait.
    fs::write(&cluster.nodes[2].log, "").unwrap();
    cluster.restart(&[2]).unwrap();
    let log = fs::read_to_string(&cluster.nodes[2].log).unwrap();
    assert!(log.contains("started") && !log.contains("until you decide"), "a member that joins waits: {log}");
}

#[test]
fn one_file_is_restored_too() {
    let scratch = tempfile::tempdir().unwrap();
    let source = plan(1).started().unwrap();
    let file = scratch.path().join("saved.db").display().to_string();
    source.admin().run("put state applied").unwrap();
    source.admin().run(&format!("snapshot save {file}")).unwrap();
    add_backup(scratch.path());
    let mut cluster = backing_up(1, scratch.path());
    cluster.start_waiting().unwrap();
    eventually(|| cluster.admin().run(&format!("snapshot restore {file}"))).unwrap();
    cluster.admin().prints("get state", "applied").unwrap();
}

#[test]
fn a_member_that_sees_no_backups_waits_with_the_others_and_only_root_begins_anew() {
    let scratch = tempfile::tempdir().unwrap();
    let hash_file = scratch.path().join("hash");
    fs::write(&hash_file, ROOT_HASH).unwrap();
    let mut cluster = plan(3).with_flags(&[format!("--initial-root-hash-file={}", hash_file.display())]);
    for node in &mut cluster.nodes {
        node.flags.push(format!("--backup-to={}", scratch.path().join(&node.name).display()));
    }
    add_backup(&scratch.path().join("n2"));
    cluster.start_waiting().unwrap();

    let admin = cluster.admin();
    eventually(|| admin.is_refused("begin-anew", "--user")).unwrap();
    eventually(|| admin.mentions("begin-anew --user root:simulated", "has begun anew")).unwrap();
    // An import or a mirror needs a cluster that nothing was written to.
    admin.prints("put k v --user root:simulated", "ok, revision 2").unwrap();
    admin.mentions("begin-anew --user root:simulated", "nothing was changed").unwrap();
}

#[test]
fn an_unreadable_destination_is_waited_for_until_it_proves_empty() {
    let scratch = tempfile::tempdir().unwrap();
    let (share, destination) = (scratch.path().join("share"), scratch.path().join("share/backups"));
    fs::write(&share, "not a directory").unwrap();
    let mut cluster = backing_up(1, &destination);
    cluster.start_waiting().unwrap();
    fs::remove_file(&share).unwrap();
    cluster.wait_until_serving(0).unwrap();
}

#[test]
fn other_files_at_the_destination_delay_no_start() {
    let scratch = tempfile::tempdir().unwrap();
    fs::create_dir(scratch.path().join("lost+found")).unwrap();
    let cluster = backing_up(3, scratch.path()).started().unwrap();
    for node in &cluster.nodes {
        assert!(!node.log_since_start().contains("restarting"), "{}", node.log_since_start());
    }
}
