//! `althing keyspace update` reaches the running replicas of every model.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::process::{Server, free_port, run, wait_for};

#[test]
fn a_quota_applies_without_a_restart() {
    let server = Server::start();
    server.client(&["upgrade", "finalize"]);
    for model in ["etcd", "eventual"] {
        server.client(&["keyspace", "create", model, "--model", model]);
        let put = || run(&server.with_endpoint(&["--keyspace", model, "put", "k", "v"])).status.success();
        server.client(&["keyspace", "update", model, "--quota", "1"]);
        wait_for("a refusal", || (!put()).then_some(()));
        server.client(&["keyspace", "update", model, "--reset", "quota-bytes"]);
        wait_for("a write", || put().then_some(()));
    }
    for (model, quota) in [("redis", "7000001"), ("zookeeper", "7000002")] {
        server.client(&["keyspace", "create", model, "--model", model]);
        server.client(&["keyspace", "update", model, "--quota", quota]);
        wait_for("the quota", || server.client(&["status", "--json"]).contains(quota).then_some(()));
    }
}

#[test]
fn an_option_restarts_the_replica_with_its_data_and_a_refused_update_changes_nothing() {
    let address = format!("127.0.0.1:{}", free_port());
    let mut server = Server::start_with(&[&format!("--listen=cache={address}")]);
    server.client(&["upgrade", "finalize"]);
    server.client(&["keyspace", "create", "cache", "--model", "redis", "--durability", "memory"]);
    let increment = || {
        let mut stream = TcpStream::connect(&address).ok()?;
        stream.write_all(b"INCR n\r\n").ok()?;
        BufReader::new(stream).lines().next()?.ok()?.strip_prefix(':')?.parse::<u32>().ok()
    };
    let first = wait_for("a write", increment);

    let update = |more: &'static str| ["keyspace", "update", "cache", "--set=durability=disk", more];
    for (more, reason) in [
        ("--replicas=2", "needs 2 members"),
        ("--set=reads=x", "lease or quorum"),
        ("--reset=x", "no option"),
    ] {
        assert!(server.client_failure(&update(more)).contains(reason), "{more}");
    }
    assert!(server.client(&["keyspace", "show", "cache"]).contains("durability: memory"));

    server.client(&update("--replicas=1"));
    server.process.wait_for_line("restarting a group with new options").unwrap();
    assert!(wait_for("a write after the restart", increment) > first);
}
