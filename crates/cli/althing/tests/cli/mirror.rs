//! `althing mirror`, between clusters of one member each.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use cluster::wait::PATIENCE;
use rustix::process::Signal;
use serde_json::Value;

use crate::process::{Server, free_port, run, run_with_input, wait_for};

const FLAGS: [&str; 2] = ["--allow-outbound=127.0.0.1", "--allow-anonymous-backups"];
const REFUSED: &str = "not supported for learner";

fn server(flags: &[&str]) -> Server {
    let server = Server::start_with(&[&FLAGS, flags].concat());
    server.client(&["upgrade", "finalize"]);
    server
}

/// A source with one key, and its mirror, which was started with `options`.
pub fn pair(options: &[&str]) -> (Server, Server) {
    let (source, mirror) = (server(&[]), server(&[]));
    source.client(&["put", "first", "1"]);
    mirror.client(&[&["mirror", "start", "--from", &source.endpoint], options].concat());
    (source, mirror)
}

fn status(server: &Server) -> Value {
    serde_json::from_str(&server.client(&["mirror", "status", "--json"])).unwrap()
}

fn value(server: &Server, keyspace: &str, key: &str) -> String {
    let output = run(&server.with_endpoint(&["get", key, "--keyspace", keyspace]));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

fn await_value(server: &Server, keyspace: &str, key: &str, expected: &str) {
    wait_for(&format!("{key} in {keyspace}"), || (value(server, keyspace, key) == expected).then_some(()));
}

fn redis(address: &str, command: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
    BufReader::new(stream).lines().next()?.ok()
}

/// The status code of `GET path`.
fn probe(server: &Server, path: &str) -> u16 {
    let mut stream = TcpStream::connect(&server.endpoint).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let line = BufReader::new(stream).lines().next().unwrap().unwrap();
    line.split(' ').nth(1).unwrap().parse().unwrap()
}

fn await_probe(server: &Server, path: &str) {
    wait_for(path, || (probe(server, path) == 200).then_some(()));
}

#[test]
fn a_mirror_follows_keyspaces_refuses_writes_and_goes_on_after_a_crash() {
    let (source, mut mirror) = pair(&[]);
    assert_eq!(value(&mirror, "default", "first"), "1");
    assert!(mirror.client_failure(&["put", "k", "v"]).contains(REFUSED));
    assert!(mirror.client_failure(&["keyspace", "create", "own"]).contains("mirror"));

    for model in ["etcd", "eventual"] {
        source.client(&["keyspace", "create", model, "--model", model]);
        source.client(&["put", "k", model, "--keyspace", model]);
        await_value(&mirror, model, "k", model);
    }
    // More than one piece of the relay log.
    let large = (0..200_000).map(|number| number.to_string()).collect::<String>();
    assert!(run_with_input(&source.with_endpoint(&["put", "large"]), &large).status.success());
    await_value(&mirror, "default", "large", &large);
    mirror.kill_and_restart();
    source.client(&["keyspace", "delete", "etcd"]);
    source.client(&["put", "second", "2"]);
    await_value(&mirror, "default", "second", "2");
    assert!(!mirror.client(&["keyspace", "list", "--json"]).contains(r#""name":"etcd""#));
    assert!(mirror.client(&["mirror", "status", "--compare"]).contains("shards equal"));
}

#[test]
fn a_switchover_keeps_revisions_and_turns_the_source_into_the_mirror() {
    let ports = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let [east, west] = ports.each_ref().map(|port| server(&[&format!("--listen=redis={port}")]));
    wait_for("a write", || redis(&ports[0], "INCR n").filter(|reply| reply == ":1"));
    west.client(&["mirror", "start", "--from", &east.endpoint]);
    assert!(redis(&ports[1], "INCR n").unwrap().starts_with("-READONLY"));

    for (round, (old, new)) in [(&east, &west), (&west, &east)].into_iter().enumerate() {
        old.client(&["put", "k", &round.to_string()]);
        let modified = |server: &Server| {
            serde_json::from_str::<Value>(&server.client(&["get", "k", "--json"])).unwrap()["kvs"].clone()
        };
        let before = modified(old);
        await_probe(old, "/writable");
        await_probe(new, "/readyz");
        assert_eq!(probe(new, "/writable"), 503);
        new.client(&["mirror", "promote"]);
        assert_eq!(modified(new), before);
        assert_eq!(probe(old, "/writable"), 503);
        await_probe(new, "/writable");
        assert!(old.client_failure(&["put", "k", "late"]).contains(REFUSED));
        assert_eq!(redis(&ports[1 - round], "INCR n").unwrap(), format!(":{}", round + 2));
        new.client(&["put", "k", "new"]);
        await_value(old, "default", "k", "new");
        assert!(old.client(&["mirror", "status", "--compare"]).contains("shards equal"));
    }
}

#[test]
fn a_forced_promotion_leaves_out_a_mistake_and_the_old_source_is_saved_before_it_follows() {
    let (source, mirror) = pair(&["--delay", "1h"]);
    let received = |after: &Value| {
        wait_for("a cut", || {
            status(&mirror)["received_ms"].as_i64().filter(|ms| Some(*ms - 1_000) > after.as_i64())
        })
    };
    source.client(&["put", "second", "2"]);
    let before_ms = received(&status(&mirror)["received_ms"]);
    source.client(&["del", "first"]);
    received(&before_ms.into());
    mirror.client(&["mirror", "start", "--from", &format!("{0},{0}", source.endpoint)]);
    assert_eq!(status(&mirror)["delay_ms"], 3_600_000, "a repeated start keeps the delay");
    assert_eq!(value(&mirror, "default", "second"), "", "it waits for its delay");

    let at = timeline::time::format(before_ms);
    let said = mirror.client(&["mirror", "promote", "--force", "--at", &at]);
    assert!(said.contains(&format!("up to {at}")) && said.contains("takes no writes"), "{said}");
    assert_eq!([value(&mirror, "default", "first"), value(&mirror, "default", "second")], ["1", "2"]);
    assert!(source.client_failure(&["put", "k", "v"]).contains(REFUSED));

    let (directory, start) = (tempfile::tempdir().unwrap(), ["mirror", "start", "--from", &mirror.endpoint]);
    let saved = directory.path().join("saved");
    assert!(source.client_failure(&start).contains("--save"));
    source.client(&[&start[..], &["--save", saved.to_str().unwrap()]].concat());
    assert!(saved.read_dir().unwrap().count() > 1);
    assert_eq!(value(&source, "default", "first"), "1");
}

#[test]
fn a_superseded_source_that_restarts_acknowledges_no_write() {
    let (mut source, mirror) = pair(&[]);
    source.process.signal(Signal::STOP).unwrap();
    mirror.client(&["mirror", "promote", "--force"]);
    // The new primary stops calling, so the source learns of it only by asking.
    mirror.client(&["keyspace", "delete", "mirror-relay"]);
    source.kill_and_restart();

    assert_eq!(probe(&source, "/writable"), 503);
    assert!(source.client_failure(&["put", "k", "v"]).contains(REFUSED));
    assert_eq!(status(&source)["role"], "superseded");
}

#[test]
fn a_source_remembers_a_dead_mirror_until_it_is_told_to_forget_it() {
    let (mut source, mirror) = pair(&[]);
    let id = status(&source)["mirrors"][0]["id"].as_str().unwrap().to_owned();
    let forget = ["mirror", "forget", &id];
    assert!(source.client_failure(&forget).contains("still follows"));
    drop(mirror);
    source.kill_and_restart();

    assert_eq!(status(&source)["mirrors"][0]["id"], id.as_str());
    source.process.wait_for_line("have not said that they still follow").unwrap();
    source.client(&["put", "k", "v"]);
    source.client(&forget);
    assert_eq!(status(&source)["mirrors"], serde_json::json!([]));
    assert!(source.client_failure(&forget).contains("has no mirror"));
}

#[test]
fn a_mirror_of_an_archive_is_promoted_only_by_force() {
    let archive = tempfile::tempdir().unwrap();
    let destination = archive.path().to_str().unwrap();
    let flags = [&format!("--backup-to={destination}"), "--backup-continuous", "--archive-interval=1s"];
    // The mirror begins a timeline of its own there, which it must not follow.
    let mirror = server(&flags);
    wait_for("its timeline", || std::fs::read_dir(destination).unwrap().next().map(drop));
    let mut cluster = crate::process::plan(1).with_flags(&flags).begun_anew().unwrap();
    let source = cluster.admin();
    source.run("put first 1").unwrap();
    wait_for("the archive", || {
        run(&mirror.with_endpoint(&["mirror", "start", "--from", destination])).status.success().then_some(())
    });
    source.run("put second 2").unwrap();
    await_value(&mirror, "default", "second", "2");
    cluster.kill(&[0]).unwrap();

    assert!(mirror.client_failure(&["mirror", "promote"]).contains("--force"));
    mirror.client(&["mirror", "promote", "--force"]);
    mirror.client(&["put", "third", "3"]);
    assert_eq!(value(&mirror, "default", "first"), "1");
}

#[test]
fn a_mirror_of_an_archive_takes_the_last_copy_of_an_eventual_keyspace_and_no_older_one() {
    let scratch = tempfile::tempdir().unwrap();
    let [archive, first, second] =
        ["archive", "first", "second"].map(|name| scratch.path().join(name).display().to_string());
    let flags = [
        &format!("--backup-to={archive}"),
        "--backup-continuous",
        "--archive-interval=1s",
        "--backup-interval=1s",
    ];
    let mut source = server(&flags);
    let watcher = server(&[]);
    let mirror = server(&[]);
    let follow = |server: &Server, from: &str| {
        run(&server.with_endpoint(&["mirror", "start", "--from", from])).status.success()
    };
    source.client(&["keyspace", "create", "carts", "--model", "eventual"]);
    wait_for("the archive", || follow(&watcher, &archive).then_some(()));
    let archive_key = |source: &Server, key: &str| {
        source.client(&["put", key, "1", "--keyspace", "carts"]);
        await_value(&watcher, "carts", key, "1");
    };
    for (key, copy) in [("first", &first), ("second", &second)] {
        archive_key(&source, key);
        source.process.signal(Signal::STOP).unwrap();
        wait_for("a copy", || {
            Command::new("cp").args(["-aT", &archive, copy]).status().unwrap().success().then_some(())
        });
        source.process.signal(Signal::CONT).unwrap();
    }
    archive_key(&source, "third");
    source.stop(Signal::KILL);

    // None of the three has a cut after its last copy.
    assert!(follow(&mirror, &first) && follow(&mirror, &second));
    await_value(&mirror, "carts", "second", "1");
    follow(&mirror, &first);
    wait_for("the refusal", || {
        let error = status(&mirror)["error"].to_string();
        (error.contains("so the mirror keeps its data") || value(&mirror, "carts", "second").is_empty())
            .then_some(())
    });
    assert_eq!(value(&mirror, "carts", "second"), "1");
    follow(&mirror, &archive);
    mirror.client(&["mirror", "promote", "--force"]);
    assert_eq!(["first", "second", "third"].map(|key| value(&mirror, "carts", key)), ["1"; 3]);
}

#[test]
fn only_an_empty_cluster_follows_and_only_another_primary() {
    let ((source, mirror), third) = (pair(&[]), server(&[]));
    let start =
        |at: &Server, from: &Server| at.client_failure(&["mirror", "start", "--from", &from.endpoint]);
    assert!(start(&source, &source).contains("this cluster itself"));
    assert!(start(&third, &mirror).contains("must be a primary"));
    third.client(&["put", "own", "1"]);
    assert!(start(&third, &source).contains("only an empty cluster"));
    assert!(source.client_failure(&["mirror", "promote"]).contains("is the primary"));
}

#[test]
fn a_mirror_has_its_sources_users_and_expires_nothing_until_it_is_promoted() {
    let (mut source, mirror) = (server(&["--bcrypt-cost=4"]), server(&[]));
    for line in
        ["user add root:secret", "user add copy:pw", "user grant-role copy althing:mirror", "auth enable"]
    {
        source.client(&line.split(' ').collect::<Vec<_>>());
    }
    let as_root = |server: &Server, line: &str| {
        let output =
            run(&server.with_endpoint(&format!("--user root:secret {line}").split(' ').collect::<Vec<_>>()));
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    let start = ["mirror", "start", "--from", &source.endpoint];
    assert!(mirror.client_failure(&start).contains("cannot use the source"));
    mirror.client(&[&start[..], &["--source-user", "copy:pw"]].concat());
    wait_for("the source's users", || as_root(&mirror, "user get copy"));
    assert!(mirror.client_failure(&["get", "k"]).contains("--user"));
    let delay_ms = |options: &str| {
        let said = as_root(&mirror, &format!("mirror start --json {options}"))?;
        serde_json::from_str::<Value>(&said).unwrap()["delay_ms"].as_u64()
    };
    assert_eq!(delay_ms("--delay 1h"), Some(3_600_000), "a repeated start keeps the source and the login");
    assert_eq!(delay_ms("--no-source-user"), None, "the source needs the login");
    assert_eq!(delay_ms("--delay 0"), Some(0));

    // The source must die before it can expire the lease. If the machine was too slow for that, repeat with a longer one.
    let mut ttl = Duration::from_secs(2);
    loop {
        let deadline = Instant::now() + ttl;
        let granted = as_root(&source, &format!("lease grant {}", ttl.as_secs())).unwrap();
        let is_id = |word: &&str| word.len() > 8 && u64::from_str_radix(word, 16).is_ok();
        let lease = granted.split_whitespace().find(is_id).unwrap();
        let is_mirrored = || as_root(&mirror, "get k").is_some_and(|value| value.trim() == lease);
        let is_late = || Instant::now() >= deadline;
        let put = as_root(&source, &format!("put k {lease} --lease {lease}"));
        assert!(put.is_some() || is_late(), "the put failed while its lease lived");
        wait_for("the key", || (is_mirrored() || is_late()).then_some(()));
        source.stop(Signal::KILL);
        if !is_late() {
            break;
        }
        ttl *= 2;
        assert!(ttl < PATIENCE, "the key never reached the mirror");
        source.restart();
    }
    std::thread::sleep(ttl + Duration::from_secs(1));
    assert!(as_root(&mirror, "get k").is_some(), "the mirror has expired a lease");
    as_root(&mirror, "mirror promote --force").unwrap();
    wait_for("the lease's end", || as_root(&mirror, "get k").is_none().then_some(()));
}
