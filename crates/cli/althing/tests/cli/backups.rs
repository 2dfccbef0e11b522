//! `althing snapshot save` and `restore` with their defaults.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use crate::process::{Server, failure_of, plan, run, stdout_of, text};

const PARTIAL: Option<i32> = Some(3);

#[test]
fn one_file_holds_every_keyspace_and_replaces_the_one_before() {
    let (source, scratch) = (with_orders(), tempfile::tempdir().unwrap());
    let file = path(&scratch, "backup");
    source.client(&["snapshot", "save", &file]);
    source.client(&["put", "order", "shipped", "--keyspace=orders"]);
    source.client(&["snapshot", "save", &file]);
    assert_eq!(fs::read_dir(&scratch).unwrap().count(), 1);
    assert!(
        Path::new(&file).is_file() && stdout_of(&["snapshot", "verify", &file]).contains("orders: 2 changes")
    );

    let target = Server::start();
    target.client(&["snapshot", "restore", &file]);
    assert_eq!(target.client(&["get", "colour"]), "green\n");
    assert_eq!(target.client(&["get", "order", "--keyspace=orders"]), "shipped\n");

    let said = source.client(&["snapshot", "restore", &file, "--keyspace=orders", "--as=copy"]);
    assert_eq!(source.client(&["get", "order", "--keyspace=copy"]), "shipped\n");
    assert!(said.contains("restored copy") && !said.contains("users"), "{said}");
}

#[test]
fn doctor_warns_until_a_backup_of_everything_is_saved_and_remembers_it() {
    let (mut server, scratch) = (with_orders(), tempfile::tempdir().unwrap());
    let row = |server: &Server| {
        let said = text(&run(&server.with_endpoint(&["doctor"])).stdout);
        let row = said.lines().find(|row| row.contains(" backups ")).unwrap_or_else(|| panic!("{said}"));
        Vec::from_iter(row.split_whitespace()).join(" ")
    };
    server.client(&["snapshot", "save", &path(&scratch, "one"), "--keyspace=orders"]);
    assert!(row(&server).starts_with("warning backups no backup is known"), "{}", row(&server));

    server.client(&["snapshot", "save", &path(&scratch, "all")]);
    server.kill_and_restart();
    assert!(row(&server).starts_with("ok backups `snapshot save` last saved one"), "{}", row(&server));
}

#[test]
fn stopped_members_give_every_keyspace_too() {
    let scratch = tempfile::tempdir().unwrap();
    let (file, data_dir) = (path(&scratch, "backup"), format!("--data-dir={}", path(&scratch, "data")));
    let mut source = Server::start_with(&[&data_dir]);
    source.client(&["keyspace", "create", "orders"]);
    source.client(&["put", "order", "paid", "--keyspace=orders"]);
    source.stop(rustix::process::Signal::TERM);
    stdout_of(&["snapshot", "save", &file, &data_dir]);
    assert!(stdout_of(&["snapshot", "status", &file]).contains("orders: 1 changes"));
}

#[test]
fn a_file_that_is_cut_off_behind_default_is_not_taken_for_a_snapshot() {
    let (source, scratch) = (with_orders(), tempfile::tempdir().unwrap());
    let file = path(&scratch, "backup");
    source.client(&["snapshot", "save", &file]);
    let (bytes, target) = (fs::read(&file).unwrap(), Server::start());
    for lost in [1, 32, 4096, 4096 + 32] {
        fs::write(&file, &bytes[..bytes.len() - lost]).unwrap();
        assert!(failure_of(&["snapshot", "status", &file]).contains("digest"), "{lost}");
        assert!(target.client_failure(&["snapshot", "restore", &file]).contains("digest"), "{lost}");
    }
}

/// `--format etcd` makes the same call as `etcdctl snapshot save`.
#[test]
fn a_snapshot_by_etcds_api_names_the_keyspaces_that_it_lacks() {
    let scratch = tempfile::tempdir().unwrap();
    let file = path(&scratch, "etcd.db");
    Server::start().client(&["snapshot", "save", &file, "--format=etcd"]);
    stdout_of(&["snapshot", "status", &file]);

    with_orders().client(&["snapshot", "save", &file, "--format=etcd"]);
    stdout_of(&["snapshot", "status", &file, "--keyspace=default"]);
    let target = Server::start();
    for command in ["status", "restore"] {
        let output = run(&target.with_endpoint(&["snapshot", command, &file]));
        let said = text(&output.stderr);
        assert!(output.status.code() == PARTIAL && said.contains("keyspace orders"), "{command}: {said}");
    }
    assert_eq!(target.client(&["get", "colour"]), "green\n");
}

#[test]
fn a_file_of_default_without_a_quorum_is_partial_and_spares_the_older_one() {
    let scratch = tempfile::tempdir().unwrap();
    let file = path(&scratch, "default.db");
    let mut cluster = plan(3).started().unwrap();
    let save = format!("snapshot save {file} --keyspace default");
    cluster.admin().run(&save).unwrap();
    let whole = fs::read(&file).unwrap();
    cluster.althing(0).run("put colour green").unwrap();
    cluster.kill(&[1, 2]).unwrap();

    let output = cluster.althing(0).command(&save).output().unwrap();
    assert_eq!(output.status.code(), PARTIAL, "{}", text(&output.stderr));
    assert!(fs::read(&file).unwrap() == whole);
    stdout_of(&["snapshot", "status", &format!("{file}.partial")]);
}

#[test]
fn an_import_of_our_own_file_hands_out_no_revision_twice() {
    let (source, scratch) = (Server::start(), tempfile::tempdir().unwrap());
    let [whole, single] = ["whole", "single"].map(|name| path(&scratch, name));
    source.client(&["put", "lock", "first"]);
    source.client(&["snapshot", "save", &whole]);
    source.client(&["snapshot", "save", &single, "--keyspace=default"]);
    let handed_out = next_revision(&source, "default");

    for (file, keyspace) in [(&whole, "default"), (&single, "default"), (&whole, "other")] {
        let target = Server::start();
        if keyspace == "default" {
            target.client(&["import", file]);
        } else {
            target.client(&["keyspace", "create", keyspace]);
            target.client(&["import", file, "--keyspace", keyspace]);
        }
        assert!(next_revision(&target, keyspace) > handed_out, "{file} into {keyspace}");
    }
    let exact = Server::start();
    exact.client(&["import", &whole, "--bump-revision=0"]);
    assert_eq!(next_revision(&exact, "default"), handed_out);
}

#[test]
fn a_cluster_that_encrypts_is_saved_in_plaintext_only_on_request() {
    let scratch = tempfile::tempdir().unwrap();
    let [key, file] = ["key", "backup"].map(|name| path(&scratch, name));
    fs::write(&key, "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=").unwrap();
    let key = format!("--encryption-key-file={key}");
    let source = Server::start_with(&[&key]);
    source.client(&["put", "secret", "swordfish"]);
    let is_readable = || text(&fs::read(&file).unwrap()).contains("swordfish");

    for flags in [&[][..], &["--all"], &["--keyspace=default"]] {
        let refusal = source.client_failure(&[&["snapshot", "save", &file], flags].concat());
        assert!(refusal.contains("--plaintext") && !Path::new(&file).exists(), "{flags:?}: {refusal}");
    }
    source.client(&["snapshot", "save", &file, "--plaintext"]);
    assert!(is_readable());
    let replace = ["snapshot", "restore", &file, "--keyspace=default", "--replace"];
    assert!(source.client_failure(&replace).contains("--encryption-key-file"));

    source.client(&["snapshot", "save", &file, &key]);
    assert!(!is_readable());
    let target = Server::start();
    target.client(&["snapshot", "restore", &file, &key]);
    assert_eq!(target.client(&["get", "secret"]), "swordfish\n");
}

fn with_orders() -> Server {
    let server = Server::start();
    server.client(&["put", "colour", "green"]);
    server.client(&["keyspace", "create", "orders"]);
    server.client(&["put", "order", "paid", "--keyspace=orders"]);
    server
}

fn next_revision(server: &Server, keyspace: &str) -> u64 {
    let said = server.client(&["put", "lock", "next", "--keyspace", keyspace]);
    said.trim().rsplit(' ').next().unwrap().parse().unwrap()
}

fn path(scratch: &TempDir, name: &str) -> String {
    scratch.path().join(name).display().to_string()
}
