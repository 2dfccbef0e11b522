//! The same registrations in Consul and in Althing, and the same questions from `dig`.

use std::process::Command;

use anyhow::ensure;
use cluster::free_ports;
use cluster::process::Process;
use cluster::process::with_log;
use cluster::tools::Althing;
use cluster::wait::until_ok;
use serde_json::json;

use super::setup;
use super::setup::{conda_program, dig, get, put};

const QUESTIONS: [&str; 17] = [
    "web.service.consul A",
    "web.service.consul AAAA",
    "web.service.consul SRV",
    "web.service.consul MX",
    "+tcp web.service.consul SRV",
    "+noedns WEB.Service.dc1.consul A",
    "a.web.service.consul A",
    "c.web.service.consul A",
    "_web._tcp.service.consul SRV",
    "_web._b.service.consul SRV",
    "missing.service.consul A",
    "7f000002.addr.dc1.consul A",
    "rack.node.consul A",
    "missing.node.consul A",
    "+noedns many.service.consul A",
    "many.service.consul A",
    "+tcp many.service.consul SRV",
];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let program = conda_program("consul")?;
    let registry = setup::start(althing)?;
    let ports: Vec<u16> = free_ports(3)?.into_iter().flat_map(<[u16; 2]>::from).collect();
    let flags = ["http", "dns", "server", "serf-lan", "serf-wan"].into_iter().zip(&ports);
    let (_consul, log) = Process::logged(
        registry.dir(),
        Command::new(program)
            .args(["agent", "-dev", "-bind=127.0.0.1", "-hcl=disable_update_check=true", "-grpc-port=-1"])
            .args(flags.map(|(name, port)| format!("-{name}-port={port}"))),
    )?;
    let has_leader = || {
        ensure!(get(ports[0], "/v1/catalog/nodes")? != json!([]), "its catalog is empty");
        Ok(())
    };
    with_log(&log, until_ok("Consul has started", has_leader))?;
    fill(ports[0])?;
    fill(registry.port("default", 0))?;

    // Both copy registrations to their DNS servers in the background.
    until_ok("both give the same answers", || {
        for question in QUESTIONS {
            let (expected, found) = (ask(ports[1], question)?, ask(registry.port("dns", 1), question)?);
            ensure!(expected == found, "dig {question}:\nConsul  {expected:?}\nAlthing {found:?}");
        }
        Ok(())
    })?;
    println!(
        "ok   dig gets the same status and records from Consul and Althing for {} questions",
        QUESTIONS.len()
    );
    Ok(())
}

/// All checks are TTL checks, so nothing connects to the addresses.
fn fill(port: u16) -> anyhow::Result<()> {
    let register = |service: &str, id: &str, address: &str, status: &str| {
        let definition = json!({
            "Name": service, "ID": id, "Address": address, "Port": 80, "Tags": [id],
            "Weights": { "Passing": 5, "Warning": 2 }, "Check": { "TTL": "1h", "Status": status },
        });
        put(port, "/v1/agent/service/register", &definition)
    };
    register("web", "a", "127.0.0.2", "passing")?;
    register("web", "b", "127.0.0.3", "warning")?;
    register("web", "c", "127.0.0.4", "critical")?;
    register("web", "d", "::1", "passing")?;
    for number in 1..=8 {
        register("many", &format!("m{number}"), &format!("127.0.1.{number}"), "passing")?;
    }
    put(port, "/v1/catalog/register", &json!({ "Node": "rack", "Address": "127.0.0.5" }))
}

/// The status and the sorted records, without what varies: an SOA's serial, a random sample, and Consul's node metadata.
fn ask(port: u16, question: &str) -> anyhow::Result<Vec<String>> {
    let output = dig(port, &format!("+noall +comments +answer +authority +additional {question}"))?;
    let is_sample = question.starts_with("+noedns many");
    let mut lines = Vec::new();
    for line in output.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            [";;", "->>HEADER<<-", _, _, "status:", status, ..] => lines.push(status.to_owned()),
            [_, _, "IN", "TXT", ..] => {}
            [name, ttl, "IN", kind, ..] if kind == "SOA" || is_sample => {
                lines.push(format!("{name} {ttl} {kind}"))
            }
            [_, _, "IN", ..] => lines.push(words.join(" ")),
            _ => {}
        }
    }
    lines.sort();
    Ok(lines)
}
