//! Faults that make the services' alerts fire.

use std::io::Write;
use std::net::TcpStream;

use cluster::{free_ports, http};
use rustix::process::Signal;

use super::stage::{LIMIT, Stage};
use crate::transactions::stuck_service::StuckService;

pub fn stranger(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingPossibleIntrusion", "warning")];
    stage.calm(&alerts)?;
    let peer_port = stage.cluster.nodes[0].peer_port;
    stage.until_fired("plain text on a peer port that speaks TLS", &alerts, |_| {
        Ok(TcpStream::connect(("127.0.0.1", peer_port))?.write_all(b"GET / HTTP/1.1\r\n\r\n")?)
    })
}

pub fn failing_service(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingServiceDown", "critical")];
    stage.calm(&alerts)?;
    stage.ensure_system()?;
    stage.althing(&["service", "register", "silent", "--address=127.0.0.1", "--ttl=1s"])?;
    stage.until_fired("a service's only instance does not renew its TTL", &alerts, |_| Ok(()))?;
    stage.althing(&["service", "deregister", "silent"])
}

pub fn stuck_branch(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingBranchStaysPrepared", "critical"), ("AlthingHeuristicDamage", "critical")];
    stage.calm(&alerts)?;
    let service = StuckService::start()?;
    stage.ensure_system()?;
    stage.althing(&["resource", "add", "stuck", &service.url])?;
    stage.althing(&["tx", "run", "--call", "stuck: {}"])?;
    stage.until_fired("a service votes yes, and fails to commit", &alerts[..1], |_| Ok(()))?;
    service.roll_back();
    stage.until_fired("then it rolls back", &alerts[1..], |_| Ok(()))
}

pub fn dead_subscriber(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingMessagesSetAside", "warning"), ("AlthingOutboxBehind", "warning")];
    stage.calm(&alerts)?;
    stage.ensure_system()?;
    let url = format!("http://127.0.0.1:{}/", free_ports(1)?[0].0);
    stage.althing(&["subscription", "add", "orders", "retried", &url])?;
    let other_url = format!("{url}other");
    stage.althing(&["subscription", "add", "orders", "skipped", &other_url, "--set-aside-after=1"])?;
    stage.althing(&["tx", "run", "--publish", "orders={}"])?;
    // The message has to wait for a real minute.
    stage.until_fired_within(2 * LIMIT, "two subscribers refuse connections", &alerts, |_| Ok(()))?;
    stage.althing(&["subscription", "remove", "orders", "retried", "--discard"])?;
    stage.althing(&["subscription", "remove", "orders", "skipped", "--discard"])
}

pub fn unreadable_gossip(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [("AlthingGossipRejected", "warning")];
    let address = format!("127.0.0.1:{}", free_ports(1)?[0].0);
    stage.cluster.stop(0, Signal::TERM)?;
    stage.cluster.nodes[0].flags.push(format!("--listen=gossip={address}"));
    stage.cluster.spawn(0)?;
    stage.cluster.wait_until_serving(0)?;
    stage.calm(&alerts)?;
    let socket = std::net::UdpSocket::bind("127.0.0.1:0")?;
    stage.until_fired("datagrams that no gossip key opens", &alerts, |_| {
        Ok(socket.send_to(&[1; 64], &address).map(drop)?)
    })
}

pub fn failing_gateway(stage: &mut Stage) -> anyhow::Result<()> {
    let alerts = [
        ("AlthingGatewayErrors", "warning"),
        ("AlthingGatewayNoBackends", "critical"),
        ("AlthingGatewayBreakerOpen", "critical"),
        ("AlthingGatewayLostTheStore", "warning"),
        ("AlthingKeyspaceNoLeader", "critical"),
    ];
    stage.ensure_system()?;
    stage.calm(&alerts)?;
    let (port, dead_port) = free_ports(1)?[0];
    stage.althing(&["service", "register", "dead", "--address=127.0.0.1", &format!("--port={dead_port}")])?;
    stage.althing(&["route", "add", "dead", "--service=dead"])?;
    stage.cluster.stop(0, Signal::TERM)?;
    stage.cluster.nodes[0].flags.push(format!("--listen=gateway=127.0.0.1:{port}"));
    stage.cluster.spawn(0)?;
    stage.cluster.wait_until_serving(0)?;
    stage.until_fired("a route's only backend refuses connections", &alerts[..3], |_| {
        http::get(("127.0.0.1", port), "/").ok(); // the gateway's answer is an error anyway
        Ok(())
    })?;
    let signal_others = |stage: &Stage, signal| {
        (1..stage.cluster.nodes.len()).try_for_each(|member| stage.cluster.signal(member, signal))
    };
    signal_others(stage, Signal::STOP)?;
    stage.until_fired("the other members stand still (SIGSTOP)", &alerts[3..], |_| Ok(()))?;
    signal_others(stage, Signal::CONT)?;
    stage.calm(&alerts[3..])
}
