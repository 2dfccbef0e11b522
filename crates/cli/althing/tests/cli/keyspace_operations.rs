//! Status, doctor, metrics, backup and restore cover every keyspace.

use serde_json::Value;

use crate::process::{Server, run, text};

#[test]
fn status_and_doctor_show_every_keyspace() {
    let server = Server::start();
    assert!(!server.client(&["status", "--json"]).contains("keyspaces"));
    server.client(&["keyspace", "create", "events", "--quota", "1MiB"]);
    server.client(&["put", "k", "v", "--keyspace", "events"]);

    let status: Value = serde_json::from_str(&server.client(&["status", "--json"])).unwrap();
    let events = &status["keyspaces"][0];
    assert_eq!((&events["keyspace"], &events["is_leader"]), (&"events".into(), &true.into()));
    assert_eq!(events["quota_bytes"], 1 << 20);
    assert!(server.client(&["status"]).contains("events"));
    assert!(
        text(&run(&server.with_endpoint(&["doctor", "--json"])).stdout).contains("events: 1 replicas up")
    );
}

#[test]
fn status_and_doctor_know_the_size_and_quota_of_a_zookeeper_keyspace() {
    let server = Server::start();
    // The built-in nodes alone exceed this.
    server.client(&["keyspace", "create", "jobs", "--model", "zookeeper", "--quota", "100"]);

    let status: Value = serde_json::from_str(&server.client(&["status", "--json"])).unwrap();
    let jobs = &status["keyspaces"][0];
    assert_eq!(jobs["quota_bytes"], 100);
    assert!(jobs["size_bytes"].as_u64().unwrap() > 100, "{jobs}");
    let findings = text(&run(&server.with_endpoint(&["doctor"])).stdout);
    assert!(findings.contains("jobs: uses") && findings.contains("of 100 B"), "{findings}");
}

#[test]
fn a_backup_of_all_keyspaces_is_restored_into_a_new_cluster() {
    let (source, scratch) = (Server::start_with(&["--bcrypt-cost=4"]), tempfile::tempdir().unwrap());
    let backup = scratch.path().join("backup");
    let directory = backup.to_str().unwrap();
    source.client(&["keyspace", "create", "events", "--consensus", "zab", "--quota", "8MiB"]);
    source.client(&["keyspace", "create", "system"]);
    for keyspace in ["default", "events", "system"] {
        source.client(&["put", "k", keyspace, "--keyspace", keyspace]);
    }
    source.client(&["user", "add", "root:secret"]);
    source.client(&["auth", "enable"]);
    source.client(&["--user", "root:secret", "snapshot", "save", "--all", directory]);
    assert!(source.client_failure(&["snapshot", "save", "--all", directory]).contains("exists already"));

    let target = Server::start();
    target.client(&["snapshot", "restore", directory]);
    let root = |arguments: &[&str]| target.client(&[&["--user", "root:secret"], arguments].concat());
    for keyspace in ["default", "events", "system"] {
        assert_eq!(root(&["get", "k", "--keyspace", keyspace]), format!("{keyspace}\n"));
    }
    assert!(target.client_failure(&["get", "k", "--keyspace", "events"]).contains("--user"));
    let events = root(&["keyspace", "show", "events"]);
    assert!(events.contains("zab") && events.contains("8388608"), "{events}");
    assert!(!root(&["keyspace", "show", "system"]).contains("restoring"));

    let file = backup.join("system.db");
    let mut bytes = std::fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&file, bytes).unwrap();
    let untouched = Server::start();
    assert!(untouched.client_failure(&["snapshot", "restore", directory]).contains("system.db"));
    assert!(!untouched.client(&["keyspace", "list"]).contains("events"));
}

#[test]
fn an_export_for_the_original_system_needs_a_keyspace_of_its_model() {
    let (server, dir) = (Server::start(), tempfile::tempdir().unwrap());
    server.client(&["keyspace", "create", "jobs", "--model", "redis"]);
    let file = dir.path().join("saved").display().to_string();
    let save = |flags: &[&str]| {
        let output =
            crate::process::run(&server.with_endpoint(&[&["snapshot", "save", &file], flags].concat()));
        (output.status.success(), crate::process::text(&[output.stdout, output.stderr].concat()))
    };
    assert!(matches!(save(&["--format", "etcd"]), (true, said) if !said.contains("warning")));
    assert!(
        matches!(save(&["--format", "redis"]), (false, said) if said.contains("does not have the model redis"))
    );
    assert_eq!(save(&["--format", "redis", "--keyspace", "jobs"]), (true, format!("{file}: 0 keys\n")));
}
