//! Each intrusion rule, fed through each port. Every attack has a loopback address and a user of its own.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::ensure;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::free_ports;
use cluster::redis::Connection;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, within};
use serde_json::{Value, json};

use super::setup::{NAMED_WITHIN, Watched, connect_from, log_in, request};

/// A little over the threshold of denials.
const DENIALS: usize = 22;
/// Twice the threshold of a sweep.
const KEYS: usize = 2000;
/// A little over the time in which a user's addresses are learnt.
const ADDRESSES_LEARNT: Duration = Duration::from_secs(63);

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut watched = Watched::prepare(althing)?;
    let (redis, memcached) = free_ports(1)?[0];
    watched.cluster.nodes[0]
        .flags
        .push(format!("--listen=redis=127.0.0.1:{redis},memcached=127.0.0.1:{memcached}"));
    let mut watched = watched.start()?;
    within(PATIENCE, "the Redis keyspace", || {
        Ok(Connection::open(redis).and_then(|mut it| it.call("set app 1")).ok())
    })?;
    watched.enable_authentication(&["mallory", "eve", "roamer", "lister", "getter"])?;
    watched.althing(0, "role grant-permission app readwrite app --prefix --keyspace redis")?;
    let (port, first_login) = (watched.port(0), Instant::now());
    log_in(connect_from(20, port)?, "roamer", "roamer")?;

    let token = log_in(connect_from(2, port)?, "mallory", "mallory")?;
    for _ in 0..DENIALS {
        request(connect_from(2, port)?, "POST /v3/kv/range", Some(&token), r#"{"key":"eA=="}"#)?;
        request(connect_from(3, port)?, "GET /althing/v1/keyspaces", None, "")?;
    }
    expect_detail(&watched, "denials", "127.0.0.2, by \"mallory\"", "etcd: Range")?;
    expect_detail(&watched, "denials", "127.0.0.3", "http: GET /althing/v1/keyspaces")?;

    converse(connect_from(4, redis)?, &[vec!["AUTH eve eve"], vec!["GET secret"; DENIALS]].concat())?;
    expect_detail(&watched, "denials", "127.0.0.4, by \"eve\"", "redis: get")?;
    converse(connect_from(5, redis)?, &["AUTH nobody guess"; 6])?;
    watched.expect(1, NAMED_WITHIN, "failed_logins", "127.0.0.5")?;
    for _ in 0..DENIALS {
        converse(connect_from(6, memcached)?, &["get secret"])?;
    }
    watched.expect(1, NAMED_WITHIN, "denials", "127.0.0.6")?;

    sweep(&watched, redis)?;

    connect_from(9, watched.cluster.nodes[2].peer_port)?.write_all(b"GET / HTTP/1.1\r\n\r\n")?;
    watched.check_recorded(&watched.expect(1, NAMED_WITHIN, "unknown_peer", "127.0.0.9")?)?;

    std::thread::sleep(ADDRESSES_LEARNT.saturating_sub(first_login.elapsed()));
    // The first is new to that member only.
    log_in(connect_from(20, watched.port(1))?, "roamer", "roamer")?;
    log_in(connect_from(21, watched.port(2))?, "roamer", "roamer")?;
    let event = watched.expect(0, NAMED_WITHIN, "new_address", "roamer")?;
    ensure!(event["evidence"]["addresses"] == json!(["127.0.0.21"]), "a known address is reported: {event}");

    let events = watched.events(2)?;
    let intrusions = events.iter().filter(|event| event["kind"] == "intrusion").count();
    ensure!(
        intrusions == 9,
        "nine attacks are {intrusions} events:\n{}",
        watched.althing(2, "anomaly list")?
    );
    Ok(())
}

/// One user lists all keys through etcd's API, and another gets them one by one through Redis'.
fn sweep(watched: &Watched, redis: u16) -> anyhow::Result<()> {
    let (port, keys) = (watched.port(0), Vec::from_iter((0..KEYS).map(|number| format!("app{number}"))));
    let token = log_in(connect_from(7, port)?, "lister", "lister")?;
    for batch in keys.chunks(100) {
        let put = |key: &String| json!({ "request_put": { "key": BASE64_STANDARD.encode(key) } });
        let txn = json!({ "success": batch.iter().map(put).collect::<Vec<_>>() }).to_string();
        request(connect_from(7, port)?, "POST /v3/kv/txn", Some(&token), &txn)?;
    }
    let range = json!({ "key": BASE64_STANDARD.encode("app"), "range_end": BASE64_STANDARD.encode("apq") });
    request(connect_from(7, port)?, "POST /v3/kv/range", Some(&token), &range.to_string())?;
    watched.expect(1, NAMED_WITHIN, "key_sweep", "lister")?;

    let gets: Vec<_> = keys.iter().map(|key| format!("GET {key}")).collect();
    let lines: Vec<_> = ["AUTH getter getter"].into_iter().chain(gets.iter().map(String::as_str)).collect();
    converse(connect_from(8, redis)?, &lines)?;
    watched.expect(1, NAMED_WITHIN, "key_sweep", "getter").map(drop)
}

fn expect_detail(watched: &Watched, cause: &str, words: &str, detail: &str) -> anyhow::Result<()> {
    let event = watched.expect(1, NAMED_WITHIN, cause, words)?;
    ensure!(event["evidence"]["details"] == Value::from([detail]), "the evidence lacks {detail:?}: {event}");
    watched.check_recorded(&event)
}

/// Sends lines, and reads one line for each.
fn converse(mut stream: TcpStream, lines: &[&str]) -> anyhow::Result<()> {
    stream.write_all((lines.join("\r\n") + "\r\n").as_bytes())?;
    BufReader::new(stream).lines().take(lines.len()).try_for_each(|line| Ok(line.map(drop)?))
}
