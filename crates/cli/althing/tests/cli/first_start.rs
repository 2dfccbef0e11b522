//! `--initial-root-hash-file`: a new cluster is never open, and any other cluster is left alone.

mod own_backups;

use std::fs;
use std::net::TcpStream;

use cluster::Cluster;
use tempfile::TempDir;

use crate::process::{READY, Server, failure_of, plan, run, spawn, stdout_of, wait_for};

const QUICK: [&str; 3] = ["--heartbeat-interval=20", "--election-timeout=200", "--bcrypt-cost=4"];
const ROOT: &str = "--user=root:first";

/// The data and the hash of a test.
struct Files(TempDir);

impl Files {
    fn new() -> Files {
        let files = Files(tempfile::tempdir().unwrap());
        fs::write(files.path("hash"), bcrypt::hash("first", 4).unwrap()).unwrap();
        files
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn setting(&self) -> String {
        format!("--initial-root-hash-file={}", self.path("hash"))
    }

    fn start(&self, data: &str, flags: &[&str]) -> Server {
        let data_dir = format!("--data-dir={}", self.path(data));
        Server::start_with(&[&QUICK[..], &[&data_dir], flags].concat())
    }
}

fn is_open(server: &Server) -> bool {
    run(&server.with_endpoint(&["user", "list"])).status.success()
}

#[test]
fn later_starts_keep_what_the_operator_has_changed() {
    let files = Files::new();
    let mut server = files.start("data", &[&files.setting()]);
    assert!(!is_open(&server));
    server.client(&[ROOT, "user", "passwd", "root", "--new-user-password=second"]);
    server.client(&["--user=root:second", "auth", "disable"]);
    // As for a member that went down before it saw authentication on.
    fs::create_dir(files.path("data/awaiting-authentication")).unwrap();
    server.kill_and_restart();
    server.client(&["auth", "enable"]);
    server.client(&["--user=root:second", "user", "list"]);

    fs::remove_file(files.path("hash")).unwrap();
    server.kill_and_restart();
    server.client_failure(&[ROOT, "user", "list"]);
}

#[test]
fn a_cluster_that_has_served_ignores_it() {
    let files = Files::new();
    drop(files.start("data", &[]));
    assert!(is_open(&files.start("data", &[&files.setting()])));
}

#[test]
fn members_open_no_client_port_until_authentication_is_on_and_the_version_is_raised() {
    let files = Files::new();
    let layout = plan(3).with_flags(&QUICK).with_flags(&[files.setting()]);
    let clients = Vec::from_iter(layout.addresses("default").iter().map(ToString::to_string));
    let start = |index| spawn(&Vec::from_iter(layout.flags(index).iter().map(String::as_str)));
    let first = start(0);
    // The peer port is bound after all ports for clients.
    wait_for("the peer port", || TcpStream::connect(("127.0.0.1", layout.nodes[0].peer_port)).ok());
    assert!(TcpStream::connect(&clients[0]).is_err());

    let mut members = [first, start(1), start(2)];
    for (member, endpoint) in members.iter_mut().zip(&clients) {
        member.wait_for_line(READY).unwrap();
        assert!(failure_of(&["--endpoints", endpoint, "user", "list"]).contains("user name is empty"));
    }
    // Tokens need a raised version.
    stdout_of(&["--endpoints", &clients[0], ROOT, "token", "create", "root", "test"]);
}

#[test]
fn a_backup_without_authentication_is_restored_into_a_cluster_that_has_it() {
    let files = Files::new();
    let source = files.start("source", &[]);
    let destination = files.path("backups");
    // `--restore-from` finds only backups that are named as scheduled ones are.
    let backup = format!("{destination}/20260101T000000Z-0001");
    fs::create_dir(&destination).unwrap();
    source.client(&["put", "a", "1"]);
    source.client(&["user", "add", "root:unused"]);
    source.client(&["snapshot", "save", "--all", &backup]);

    let at_start = files.start("at-start", &[&files.setting(), &format!("--restore-from={destination}")]);
    assert!(!is_open(&at_start));
    assert_eq!(at_start.client(&[ROOT, "get", "a"]).trim(), "1");

    let by_command = files.start("by-command", &[&files.setting()]);
    by_command.client(&[ROOT, "snapshot", "restore", &backup]);
    assert!(!is_open(&by_command));
    assert_eq!(by_command.client(&["--user=root:unused", "get", "a"]).trim(), "1");
}

/// Starts three members, of which one restarts before the others start.
fn start_with_a_restart(layout: &Cluster) -> [impl Sized; 3] {
    let start = |index| spawn(&Vec::from_iter(layout.flags(index).iter().map(String::as_str)));
    start(2).wait_for_line("the cluster is new").unwrap();
    let mut members = [0, 1, 2].map(start);
    for member in &mut members {
        member.wait_for_line(READY).unwrap();
    }
    members
}

#[test]
fn a_restore_drops_no_token_in_a_cluster_whose_first_member_has_restarted() {
    let files = Files::new();
    let source = files.start("source", &[&files.setting()]);
    let destination = files.path("backups");
    let backup = format!("{destination}/20260101T000000Z-0001");
    fs::create_dir(&destination).unwrap();
    source.client(&[ROOT, "token", "create", "root", "nightly"]);
    source.client(&[ROOT, "snapshot", "save", "--all", &backup]);
    let endpoints = |layout: &Cluster| format!("--endpoints={}", layout.endpoints());
    let has_token = |at: &str| stdout_of(&[at, ROOT, "token", "list", "root"]).contains("nightly");

    let layout = plan(3).with_flags(&QUICK).with_flags(&[format!("--restore-from={destination}")]);
    let members = start_with_a_restart(&layout);
    assert!(has_token(&endpoints(&layout)));
    drop(members);

    let layout = plan(3).with_flags(&QUICK);
    let (_members, at) = (start_with_a_restart(&layout), endpoints(&layout));
    stdout_of(&[&at, "snapshot", "restore", &backup]);
    assert!(has_token(&at));
}

#[test]
fn a_restore_source_after_a_trial_start_is_refused_only_while_the_cluster_is_empty() {
    let files = Files::new();
    let source = format!("--restore-from={}", files.path("backups"));
    let mut server = files.start("data", &[]);
    server.stop(rustix::process::Signal::TERM);

    let refusal = failure_of(&[&server.arguments()[..], &[&source]].concat());
    assert!(refusal.contains("--restore-from cannot act"), "{refusal}");

    server.restart();
    server.client(&["put", "kept", "yes"]);
    server.stop(rustix::process::Signal::TERM);
    assert!(files.start("data", &[&source]).client(&["get", "kept"]).contains("yes"));
}
