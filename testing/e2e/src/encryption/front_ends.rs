//! Writes a marker as a key and another as its value through each front-end, and reads them back.

use std::io::{Read, Write};
use std::net::TcpStream;

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use cluster::wait::{PATIENCE, eventually};
use serde_json::json;

use super::members::Ports;
use super::search::Marker;
use super::zookeeper::Session;

struct FrontEnd {
    name: &'static str,
    /// Takes a key and a value. It may be repeated.
    write: fn(&Ports, &str, &str) -> anyhow::Result<String>,
    /// Returns some text that holds the value of a key.
    read: fn(&Ports, &str) -> anyhow::Result<String>,
}

const FRONT_ENDS: &[FrontEnd] = &[
    FrontEnd {
        name: "etcd",
        write: |ports, key, value| ports.althing.run(&format!("put {key} {value}")),
        read: |ports, key| ports.althing.run(&format!("get {key}")),
    },
    FrontEnd {
        name: "Redis",
        write: |ports, key, value| Connection::open(ports.redis)?.call(&format!("set {key} {value}")),
        read: |ports, key| Connection::open(ports.redis)?.call(&format!("get {key}")),
    },
    FrontEnd {
        name: "memcached",
        write: |ports, key, value| memcached(ports, &format!("set {key} 0 0 {}\r\n{value}", value.len())),
        read: |ports, key| memcached(ports, &format!("get {key}")),
    },
    FrontEnd {
        name: "ZooKeeper",
        write: |ports, key, value| {
            Session::open(connect(ports.zookeeper)?)?
                .create(&format!("/{key}"), value)
                .map(|()| String::new())
        },
        read: |ports, key| Session::open(connect(ports.zookeeper)?)?.get_data(&format!("/{key}")),
    },
    FrontEnd {
        name: "Consul",
        write: |ports, key, value| {
            http(
                ports,
                "PUT /v1/agent/service/register",
                &json!({ "Name": key, "Port": 1, "Tags": [value] }).to_string(),
            )
        },
        read: |ports, key| http(ports, &format!("GET /v1/catalog/service/{key}"), ""),
    },
    FrontEnd {
        name: "Consul's KV",
        write: |ports, key, value| http(ports, &format!("PUT /v1/kv/{key}"), value),
        read: |ports, key| http(ports, &format!("GET /v1/kv/{key}?raw"), ""),
    },
    FrontEnd {
        name: "locks",
        write: |ports, key, value| {
            let request = json!({ "name": key, "label": value, "ttl_seconds": 3600, "request_id": "once" });
            http(ports, "POST /althing/v1/locks/acquire", &request.to_string())
        },
        read: |ports, key| http(ports, &format!("GET /althing/v1/locks?name={key}"), ""),
    },
    FrontEnd {
        name: "transactions",
        write: |ports, key, value| ports.althing.run(&format!("tx run --put {key}={value}")),
        read: |ports, key| ports.althing.run(&format!("get {key}")),
    },
    FrontEnd {
        name: "eventual",
        write: |ports, key, value| {
            ports.althing.run("keyspace create carts --model eventual").ok(); // or it exists
            ports.althing.run(&format!("put --keyspace carts {key} {value}"))
        },
        read: |ports, key| ports.althing.run(&format!("get --keyspace carts {key}")),
    },
];

/// What was written through one front-end.
struct Pair {
    front_end: &'static FrontEnd,
    key: Marker,
    value: Marker,
}

/// What was written through all.
pub struct Written(Vec<Pair>);

impl Written {
    pub fn through(ports: &Ports) -> anyhow::Result<Written> {
        let pair = |front_end: &'static FrontEnd| {
            let [key, value] =
                ["key", "value"].map(|part| Marker::new(format!("the {part} of {}", front_end.name)));
            Pair { front_end, key, value }
        };
        let written = Written(FRONT_ENDS.iter().map(pair).collect());
        written.for_each(|Pair { front_end, key, value }| {
            (front_end.write)(ports, &key.text, &value.text)?;
            check(ports, front_end, key, value)
        })?;
        Ok(written)
    }

    /// Checks that a member returns every value.
    pub fn is_served_by(&self, ports: &Ports) -> anyhow::Result<()> {
        self.for_each(|Pair { front_end, key, value }| check(ports, front_end, key, value))
    }

    /// Expects nothing more of this front-end.
    pub fn forget(&mut self, name: &str) {
        self.0.retain(|pair| pair.front_end.name != name);
    }

    pub fn markers(&self) -> Vec<&Marker> {
        self.0.iter().flat_map(|pair| [&pair.key, &pair.value]).collect()
    }

    /// Those of one front-end.
    pub fn markers_of(&self, name: &str) -> Vec<&Marker> {
        self.0
            .iter()
            .filter(|pair| pair.front_end.name == name)
            .flat_map(|pair| [&pair.key, &pair.value])
            .collect()
    }

    /// Repeats `attempt` for each pair until it succeeds: keyspaces take a moment to start.
    fn for_each(&self, attempt: impl Fn(&Pair) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.0.iter().try_for_each(|pair| {
            eventually(|| attempt(pair)).with_context(|| format!("through {}", pair.front_end.name))
        })
    }
}

/// Writes enough into the keyspaces that live in memory for a checkpoint of each to be due.
pub fn cause_checkpoints(ports: &Ports, entries: usize) -> anyhow::Result<()> {
    let padding = "0".repeat(500);
    for front_end in
        FRONT_ENDS.iter().filter(|front_end| ["Redis", "memcached", "ZooKeeper"].contains(&front_end.name))
    {
        for number in 0..entries {
            eventually(|| (front_end.write)(ports, &format!("filler{number}"), &padding))?;
        }
    }
    Ok(())
}

fn check(ports: &Ports, front_end: &FrontEnd, key: &Marker, value: &Marker) -> anyhow::Result<()> {
    let found = (front_end.read)(ports, &key.text)?;
    ensure!(found.contains(&value.text), "{} is not in {found:?}", value.what);
    Ok(())
}

fn connect(port: u16) -> anyhow::Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

/// Sends a request, and returns all that comes until the server closes the connection.
fn exchange(port: u16, request: &str) -> anyhow::Result<String> {
    let (mut stream, mut answer) = (connect(port)?, String::new());
    stream.write_all(request.as_bytes())?;
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

fn memcached(ports: &Ports, command: &str) -> anyhow::Result<String> {
    exchange(ports.memcached, &format!("{command}\r\nquit\r\n"))
}

fn http(ports: &Ports, target: &str, body: &str) -> anyhow::Result<String> {
    let request =
        format!("{target} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let answer = exchange(ports.http, &request)?;
    ensure!(answer.split(' ').nth(1) == Some("200"), "{target}: {answer}");
    Ok(answer)
}
