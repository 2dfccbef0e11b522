//! `doctor` reports a broken invariant after the replica that it stopped has started again.

use std::fs;
use std::path::{Path, PathBuf};

use node::InvariantRecord;
use types::BrokenInvariant;

use crate::process::{Server, run, text, wait_for};

/// A shipped program has no way to plant a bug, so this writes the records as the replicas would. The tests of `node` show that they do.
#[test]
fn doctor_shows_a_broken_invariant_after_a_restart_until_its_record_is_deleted() {
    let mut server = Server::start();
    server.client(&["keyspace", "create", "events"]);
    server.client(&["keyspace", "create", "carts", "--model", "eventual", "--replicas", "1"]);
    let data_dir = server
        .arguments()
        .iter()
        .find_map(|flag| flag.strip_prefix("--data-dir="))
        .map(PathBuf::from)
        .unwrap();
    let replicas = [
        ("default", data_dir.join("member")),
        ("events", first_directory_in(&data_dir.join("groups")).join("member")),
        ("carts", first_directory_in(&data_dir.join("eventual"))),
    ];
    assert_eq!(findings(&server), [""; 0]);

    for (keyspace, directory) in &replicas {
        InvariantRecord::write(
            directory,
            &BrokenInvariant::new("ApplyInOrder", format_args!("slot 7 of {keyspace}")),
        );
    }
    server.kill_and_restart();
    let shown =
        wait_for("a finding for each replica", || Some(findings(&server)).filter(|shown| shown.len() == 3));
    for (keyspace, directory) in &replicas {
        let cause = format!("invariant ApplyInOrder is broken: slot 7 of {keyspace}");
        let finding = shown.iter().find(|finding| finding.contains(&cause)).unwrap();
        assert!(finding.contains(&format!("the replica of keyspace {keyspace} stopped at")), "{finding}");
        let record = directory.join("broken-invariant");
        assert!(finding.contains(&format!("until you delete {}", record.display())), "{finding}");
        fs::remove_file(record).unwrap();
    }
    wait_for("the findings to clear", || findings(&server).is_empty().then_some(()));
}

/// The findings of `doctor` that name an invariant, each as JSON.
fn findings(server: &Server) -> Vec<String> {
    let printed = text(&run(&server.with_endpoint(&["doctor", "--json"])).stdout);
    printed.lines().filter(|finding| finding.contains("is broken")).map(str::to_owned).collect()
}

fn first_directory_in(parent: &Path) -> PathBuf {
    wait_for("a replica's directory", || {
        fs::read_dir(parent).ok()?.flatten().map(|entry| entry.path()).find(|path| path.is_dir())
    })
}
