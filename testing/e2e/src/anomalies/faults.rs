//! Faults of members and routes, and their absence.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::free_ports;
use cluster::tools::Althing;
use cluster::tracer::Tracer;
use cluster::wait::{PATIENCE, within};
use rustix::process::Signal;
use serde_json::Value;

use super::setup::{NAMED_WITHIN, SteadyClients, Watched, connect, request, summary};

/// Long enough for every latency to have a band.
const LEARNING: Duration = Duration::from_secs(45);
const QUIET: Duration = Duration::from_secs(600);

pub fn short(althing: &Althing) -> anyhow::Result<()> {
    let mut watched = Watched::prepare(althing)?.start()?;
    watched.enable_authentication(&[])?;
    watched.guess_passwords(&[0, 1, 2])?;
    let guesses = watched.expect(0, PATIENCE, "failed_logins", "127.0.0.1")?;
    watched.check_recorded(&guesses)?;

    let reporter =
        watched.cluster.nodes.iter().position(|node| guesses["reported_by"] == node.name).unwrap_or(0);
    let survivor = (reporter + 1) % 3;
    watched.events(survivor)?;
    watched.cluster.stop(reporter, Signal::KILL)?;
    let down = watched.expect(survivor, PATIENCE, "member_down", &watched.name(reporter))?;
    watched.check_recorded(&down)?;
    ensure!(
        count(&watched.events(survivor)?, "failed_logins") == 1,
        "the guesses are not one event any more"
    );
    Ok(())
}

pub fn each_is_named(althing: &Althing) -> anyhow::Result<()> {
    let mut watched = Watched::prepare(althing)?.start()?;
    let load = watched.steady_load();
    sleep(LEARNING);
    let leader = watched.leader()?;
    let (slow, paused) = ((leader + 1) % 3, (leader + 2) % 3);

    let tracer = Tracer::attach(watched.cluster.pid(slow).unwrap_or(0), "fdatasync:delay_exit=200000")?;
    let event = watched.expect(leader, NAMED_WITHIN, "slow_disk", &watched.name(slow))?;
    ensure!(event["member"] == watched.name(slow), "another member is blamed: {}", event["member"]);
    ensure!(
        event["findings"][0]["expected"]["high"].as_f64().is_some_and(|high| high < 0.2),
        "no band: {event}"
    );
    watched.check_recorded(&event)?;
    println!(
        "{}",
        watched.althing(leader, &format!("anomaly show {}", event["id"].as_str().unwrap_or_default()))?
    );
    drop(tracer);
    watched.wait_until_calm(leader)?;

    pause(&watched, paused, leader)?;
    pause(&watched, leader, paused)?;

    drop(load);
    watched.enable_authentication(&[])?;
    watched.guess_passwords(&[0, 1, 2])?;
    watched.check_recorded(&watched.expect(slow, NAMED_WITHIN, "failed_logins", "127.0.0.1")?)?;

    println!("{}", watched.althing(slow, "anomaly list")?);
    let events = watched.events(slow)?;
    let counts = ["slow_disk", "member_paused", "failed_logins"].map(|cause| count(&events, cause));
    ensure!(counts == [1, 2, 1] && events.len() == 4, "four incidents are not four events");
    Ok(())
}

/// The member must be named while it is paused, and say what happened once it runs again.
fn pause(watched: &Watched, victim: usize, witness: usize) -> anyhow::Result<()> {
    watched.cluster.signal(victim, Signal::STOP)?;
    let named = watched.expect(witness, NAMED_WITHIN, "member_unresponsive", &watched.name(victim));
    watched.cluster.signal(victim, Signal::CONT)?;
    let explained = watched.expect(witness, PATIENCE, "member_paused", &watched.name(victim))?;
    ensure!(named?["id"] == explained["id"], "one pause is two events");
    watched.wait_until_calm(witness)
}

pub fn slow_route(althing: &Althing) -> anyhow::Result<()> {
    let mut watched = Watched::prepare(althing)?;
    let ports: Vec<u16> = free_ports(althing.nodes())?.into_iter().map(|(port, _)| port).collect();
    for (node, port) in watched.cluster.nodes.iter_mut().zip(&ports) {
        node.flags
            .extend([format!("--listen=gateway=127.0.0.1:{port}"), "--allow-outbound=127.0.0.1".to_owned()]);
    }
    let watched = watched.start()?;
    let register = format!("service register web --address=127.0.0.1 --port={}", start_backend()?);
    within(PATIENCE, "the keyspace system", || Ok(watched.althing(0, &register).ok()))?;
    watched.althing(0, "route add shop --service=web")?;

    let fast = |port| request(connect(port)?, "GET /fast", None, "").map(drop);
    let _others = SteadyClients::start(ports[1..].iter().copied(), fast);
    let before = SteadyClients::start(ports[..1].iter().copied(), fast);
    sleep(LEARNING);
    drop(before);
    let _slow = SteadyClients::start(ports[..1].iter().copied(), |port| {
        request(connect(port)?, "GET /slow", None, "").map(drop)
    });
    let event = watched.expect(1, NAMED_WITHIN, "slow_route", "shop")?;
    ensure!(
        event["route"] == "shop" && event["member"] == watched.name(0),
        "it is about something else: {event}"
    );
    watched.check_recorded(&event)
}

/// Starts a backend that takes 700 ms for `/slow`, and returns its port. It runs until the process ends.
fn start_backend() -> io::Result<u16> {
    let answer = |stream: TcpStream| {
        let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
        if lines.next().is_some_and(|line| line.contains("/slow")) {
            sleep(Duration::from_millis(700));
        }
        lines.find(String::is_empty);
        (&stream).write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
    };
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let port = listener.local_addr()?.port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(stream));
        }
    });
    Ok(port)
}

pub fn quiet(althing: &Althing) -> anyhow::Result<()> {
    let watched = Watched::prepare(althing)?.start()?;
    let _load = watched.steady_load();
    sleep(QUIET);
    let (events, writes) = (watched.events(0)?, watched.metric(0, "etcd_mvcc_put_total")?);
    println!("{} events in {QUIET:?} with {writes} writes", events.len());
    events.iter().for_each(|event| println!("  {}", summary(event)));
    ensure!(writes > QUIET.as_secs(), "the clients have hardly written");
    ensure!(events.len() <= 1, "more than one event");
    Ok(())
}

fn count(events: &[Value], cause: &str) -> usize {
    events.iter().filter(|event| event["cause"] == cause).count()
}
