//! Reads a directory that ZooKeeper 3.8.0 wrote. It was started three times, with each format of snapshots, and killed after these
//! commands of `zkCli.sh`:
//!
//! ```text
//!   snapshot.0, log.1             create /app hello; create /app again; create -s /app/job-; delete /app/job-0000000000;
//!                                 create -c /container; create -t 600000 /ttl; create /private secret digest:ann:hash:r;
//!                                 setquota -n 5 /app; create -e /closed; quit
//!   snapshot.d.gz, log.e          set /app changed; create -s /app/job-; quit
//!   snapshot.11.snappy, log.12    setAcl /app world:anyone:ra; create -e /ephemeral
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use zookeeper_machine::{Acl, Image, ImageNode, Lifetime};

use super::format::Damage;
use super::{is_source, log, read, snapshot};

const SNAPSHOTS: [&str; 3] = ["snapshot.0", "snapshot.d.gz", "snapshot.11.snappy"];
const LOGS: [&str; 3] = ["log.1", "log.e", "log.12"];

#[test]
fn nodes_acls_counters_sessions_and_the_zxid_are_read() {
    assert!(is_source(&data_dir()) && is_source(&data_dir().join("version-2")));
    let image = read(&data_dir(), None).unwrap();
    let paths: Vec<&str> = image.nodes.iter().map(|node| node.path.as_str()).collect();
    assert_eq!(
        paths.join(" "),
        "/ /app /app/job-0000000001 /container /ephemeral /private /ttl /zookeeper /zookeeper/quota \
         /zookeeper/quota/app /zookeeper/quota/app/zookeeper_limits /zookeeper/quota/app/zookeeper_stats"
    );
    let app = node(&image, "/app");
    assert_eq!(app.data.as_deref(), Some(&b"changed"[..]));
    assert_eq!((app.czxid, app.mzxid, app.pzxid), (2, 0xf, 0x10));
    assert_eq!((app.version, app.aversion, app.children_created), (1, 1, 2));
    assert_eq!(app.acl, [Acl::anyone(17)]);
    assert_eq!(
        node(&image, "/private").acl,
        [Acl { permissions: 1, scheme: "digest".into(), id: "ann:hash".into() }]
    );
    assert_eq!(node(&image, "/container").data, None);
    assert_eq!(node(&image, "/container").lifetime, Lifetime::Container);
    assert_eq!(node(&image, "/ttl").lifetime, Lifetime::Ttl(600_000));
    let [session] = image.sessions[..] else { panic!("{:?}", image.sessions) };
    assert_eq!(node(&image, "/ephemeral").lifetime, Lifetime::Ephemeral(session.id));
    assert_eq!((session.timeout_ms, image.zxid), (30_000, 0x14));
}

#[test]
fn every_snapshot_gives_the_same_image_with_the_logs_after_it() {
    let expected = without_usage(read(&data_dir(), None).unwrap());
    assert_eq!(without_usage(read(copy_of(&LOGS).path(), None).unwrap()), expected, "no snapshot");
    for (first, snapshot) in SNAPSHOTS.into_iter().enumerate() {
        let (snapshots, logs) = (copy_of(&[snapshot]), copy_of(&LOGS[first..]));
        assert_eq!(without_usage(read(snapshots.path(), Some(logs.path())).unwrap()), expected, "{snapshot}");
    }
}

#[test]
fn missing_files_are_noticed() {
    assert!(
        refusal(&copy_of(&["snapshot.0", "log.1", "log.12"]))
            .contains("log.12: the transactions between 0xd and")
    );
    assert!(
        refusal(&copy_of(&["snapshot.0", "log.e", "log.12"]))
            .contains("log.e: the transactions between 0x0 and")
    );
    assert!(refusal(&copy_of(&LOGS[1..])).contains("has no ZooKeeper snapshot"));

    let alone = copy_of(&["snapshot.d.gz"]);
    assert!(refusal(&alone).contains("--log-dir"));
    assert_eq!(read(alone.path(), Some(copy_of(&[]).path())).unwrap().zxid, 0xd);
    let text_logs = copy_of(&[]);
    fs::write(text_logs.path().join("zookeeper.log"), "INFO").unwrap();
    assert!(read(alone.path(), Some(text_logs.path())).is_err());
}

/// A name that is older than the contents is what makes a snapshot fuzzy.
#[test]
fn a_fuzzy_snapshot_needs_the_logs_up_to_its_latest_change() {
    let dir = copy_of(&["log.1"]);
    fs::write(dir.path().join("snapshot.3.snappy"), file("snapshot.11.snappy")).unwrap();
    assert!(refusal(&dir).contains("snapshot.3.snappy: it shows the zxid 0x1"));
    LOGS.iter().for_each(|log| fs::write(dir.path().join(log), file(log)).unwrap());
    assert_eq!(
        without_usage(read(dir.path(), None).unwrap()),
        without_usage(read(&data_dir(), None).unwrap())
    );
}

#[test]
fn the_zxid_is_not_below_the_start_of_the_current_epoch() {
    let dir = copy_of(&["snapshot.11.snappy", "log.12"]);
    fs::write(dir.path().join("currentEpoch"), "3").unwrap();
    assert_eq!(read(dir.path(), None).unwrap().zxid, 0x3_0000_0000);
}

#[test]
fn damage_names_the_file_although_an_older_snapshot_is_sound() {
    for name in ["snapshot.11.snappy", "log.12"] {
        let dir = copy_of(&[SNAPSHOTS, LOGS].concat());
        fs::write(dir.path().join(name), flipped(file(name), 60, 1)).unwrap();
        assert!(refusal(&dir).starts_with(&format!("cannot use {}: ", dir.path().join(name).display())));
    }
}

/// Headers have bytes that mean nothing, and so may change unnoticed.
#[test]
fn no_flipped_bit_or_truncation_changes_what_a_snapshot_gives() {
    for name in SNAPSHOTS {
        let sound = file(name);
        let expected = snapshot::read(sound.clone()).unwrap().tree;
        for at in 0..sound.len() {
            for damaged in [flipped(sound.clone(), at, 1 << (at % 8)), sound[..at].to_vec()] {
                assert!(
                    snapshot::read(damaged).ok().is_none_or(|found| found.tree == expected),
                    "{name}, byte {at}"
                );
            }
        }
    }
}

#[test]
fn every_flipped_bit_in_the_records_of_a_log_is_refused() {
    let sound = file("log.12");
    for at in 16..written_len(&sound) {
        for bit in 0..8 {
            assert!(log::read(&flipped(sound.clone(), at, 1 << bit), 0x12).is_err(), "byte {at}, bit {bit}");
        }
    }
    assert_eq!(log::read(&sound, 0x13).err(), Some(Damage::Misnamed(0x12)));
}

#[test]
fn a_torn_last_record_is_skipped_but_a_truncated_file_is_refused() {
    let mut bytes = file("log.12");
    let cut = written_len(&bytes) - 20;
    assert!(log::read(&bytes[..cut], 0x12).is_err());
    bytes[cut..].fill(0);
    let log = log::read(&bytes, 0x12).unwrap();
    assert_eq!((log.transactions.len(), log.is_torn), (2, true));
}

#[test]
fn a_snapshot_file_is_read_alone_unless_its_logs_are_beside_it() {
    for (name, zxid) in SNAPSHOTS.into_iter().zip([0, 0xd, 0x11]) {
        let dir = copy_of(&[name]);
        assert!(is_source(&dir.path().join(name)));
        assert_eq!(read(&dir.path().join(name), None).unwrap().zxid, zxid);
        assert!(read(&data_dir().join("version-2").join(name), None).is_err());
    }
}

#[test]
fn an_exported_snapshot_gives_the_same_image_under_any_name() {
    let (image, dir) = (Image { zxid: 0x99, ..read(&data_dir(), None).unwrap() }, copy_of(&[]));
    fs::write(dir.path().join("backup"), snapshot::write(&image)).unwrap();
    assert_eq!(read(&dir.path().join("backup"), None).unwrap(), image);
}

#[test]
fn an_outdated_log_dir_is_refused_and_only_the_newest_log_may_be_empty() {
    let dir = copy_of(&["snapshot.0", "log.1", "log.e", "log.12"]);
    let outdated = read(dir.path(), Some(copy_of(&["log.1"]).path()));
    assert!(outdated.unwrap_err().to_string().contains("log.12 is newer"));
    fs::write(dir.path().join("log.15"), "").unwrap();
    assert_eq!(read(dir.path(), None).unwrap().zxid, 0x14);
    fs::write(dir.path().join("log.e"), "").unwrap();
    assert!(refusal(&dir).contains("log.e"));
}

/// The usage of a quota is in no log. The keyspace counts it when it loads the image.
fn without_usage(mut image: Image) -> Image {
    image.nodes.retain(|node| !node.path.ends_with("/zookeeper_stats"));
    image
}

fn data_dir() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/zookeeper")
}

fn file(name: &str) -> Vec<u8> {
    fs::read(data_dir().join("version-2").join(name)).unwrap()
}

fn copy_of(names: &[&str]) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    names.iter().for_each(|name| fs::write(dir.path().join(name), file(name)).unwrap());
    dir
}

fn refusal(dir: &TempDir) -> String {
    read(dir.path(), None).unwrap_err().to_string()
}

fn node<'a>(image: &'a Image, path: &str) -> &'a ImageNode {
    image.nodes.iter().find(|node| node.path == path).unwrap()
}

fn flipped(mut bytes: Vec<u8>, at: usize, mask: u8) -> Vec<u8> {
    bytes[at] ^= mask;
    bytes
}

fn written_len(log: &[u8]) -> usize {
    log.iter().rposition(|byte| *byte != 0).unwrap() + 1
}
