//! One write in each protocol, as the bytes that a client sends.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use anyhow::{bail, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::{Cluster, http, redis};
use serde_json::json;

use super::zookeeper;

pub(super) struct Protocol {
    pub name: &'static str,
    pub port: &'static str,
    /// What a client sends first, and the server answers.
    pub greeting: fn() -> Vec<u8>,
    /// Creates a key.
    pub write: fn(&str) -> Vec<u8>,
    /// Cancels the write on a connection that stays open. Without it, the client closes the connection.
    cancel: Option<fn() -> Vec<u8>>,
    has: fn(SocketAddr, &str) -> anyhow::Result<bool>,
}

const GRPC: Protocol = Protocol {
    name: "grpc",
    port: "default",
    greeting: http2_greeting,
    write: grpc_put,
    cancel: None,
    has: has_etcd_key,
};
const HTTP: Protocol =
    Protocol { greeting: || b"GET /version HTTP/1.1\r\nhost: localhost\r\n\r\n".to_vec(), ..GRPC };

pub(super) const PROTOCOLS: [Protocol; 8] = [
    GRPC,
    Protocol { name: "cancelled-grpc", cancel: Some(|| frame(RST_STREAM, 0, &CANCEL.to_be_bytes())), ..GRPC },
    Protocol {
        name: "json",
        write: |key| {
            http_request("POST /v3/kv/put", &json!({"key": BASE64_STANDARD.encode(key)}).to_string())
        },
        ..HTTP
    },
    Protocol {
        name: "lock",
        write: |name| {
            let request = json!({"name": name, "ttl_seconds": 600, "request_id": name});
            http_request("POST /althing/v1/locks/acquire", &request.to_string())
        },
        ..HTTP
    },
    Protocol {
        name: "consul",
        write: |key| http_request(&format!("PUT /v1/kv/{key}"), "x"),
        has: has_consul_key,
        ..HTTP
    },
    Protocol {
        name: "redis",
        port: "redis",
        greeting: || b"ping\r\n".to_vec(),
        write: |key| format!("set {key} x\r\n").into_bytes(),
        cancel: None,
        has: |address, key| Ok(redis::Connection::to(address)?.call(&format!("exists {key}"))? == "1"),
    },
    Protocol {
        name: "memcached",
        port: "memcached",
        greeting: || b"version\r\n".to_vec(),
        write: |key| format!("set {key} 0 0 1\r\nx\r\n").into_bytes(),
        cancel: None,
        has: has_item,
    },
    Protocol {
        name: "zookeeper",
        port: "zookeeper",
        greeting: zookeeper::handshake,
        write: zookeeper::create,
        cancel: None,
        has: |address, name| zookeeper::Session::open(address)?.has(name),
    },
];

/// Frame types, flags and an error code of HTTP/2 (RFC 9113 §6 and §7).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const CANCEL: u32 = 8;

impl Protocol {
    /// A connection that the member has begun to serve.
    pub fn open(&self, cluster: &Cluster, member: usize) -> anyhow::Result<TcpStream> {
        let mut stream = http::connect(cluster.nodes[member].address(self.port))?;
        stream.write_all(&(self.greeting)())?;
        ensure!(stream.read(&mut [0; 4096])? > 0, "the {} connection was closed", self.name);
        Ok(stream)
    }

    /// Sends a write and gives it up. Returns the connection if that stays open.
    pub fn abandon(&self, mut stream: TcpStream, key: &str) -> anyhow::Result<Option<TcpStream>> {
        stream.write_all(&(self.write)(key))?;
        let Some(cancel) = self.cancel else { return Ok(None) };
        stream.write_all(&cancel())?;
        Ok(Some(stream))
    }

    /// A linearizable read.
    pub fn has(&self, cluster: &Cluster, member: usize, key: &str) -> anyhow::Result<bool> {
        (self.has)(cluster.nodes[member].address(self.port), key)
    }
}

fn http_request(target: &str, body: &str) -> Vec<u8> {
    format!("{target} HTTP/1.1\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n{body}", body.len())
        .into_bytes()
}

fn http2_greeting() -> Vec<u8> {
    [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, &[])].concat()
}

/// A short frame, of the connection if it has settings, and otherwise of the first stream.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, u8::from(kind != SETTINGS)], payload].concat()
}

fn grpc_put(key: &str) -> Vec<u8> {
    let with_length = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
    let fields = [
        (":method", "POST"),
        (":scheme", "http"),
        (":authority", "localhost"),
        (":path", "/etcdserverpb.KV/Put"),
        ("content-type", "application/grpc"),
    ];
    // Literal fields without indexing (RFC 7541 §6.2.2).
    let headers =
        fields.map(|(name, value)| [vec![0], with_length(name), with_length(value)].concat()).concat();
    // gRPC's prefix, and the tag of `PutRequest.key`.
    let message = [vec![0, 0, 0, 0, key.len() as u8 + 2, 0x0a], with_length(key)].concat();
    [frame(HEADERS, END_HEADERS, &headers), frame(DATA, END_STREAM, &message)].concat()
}

/// A lock's keys lie below its name.
fn has_etcd_key(address: SocketAddr, key: &str) -> anyhow::Result<bool> {
    let range =
        json!({"key": BASE64_STANDARD.encode(key), "range_end": BASE64_STANDARD.encode(format!("{key}0"))});
    Ok(http::json(address, "POST /v3/kv/range", &range)?.get("kvs").is_some())
}

fn has_consul_key(address: SocketAddr, key: &str) -> anyhow::Result<bool> {
    match http::request(http::connect(address)?, &format!("GET /v1/kv/{key}?consistent"), "", "")?.status {
        200 => Ok(true),
        404 => Ok(false),
        status => bail!("the status is {status}"),
    }
}

fn has_item(address: SocketAddr, key: &str) -> anyhow::Result<bool> {
    let mut stream = http::connect(address)?;
    write!(stream, "get {key}\r\nquit\r\n")?;
    let reply = std::io::read_to_string(stream)?;
    ensure!(reply.ends_with("END\r\n"), "the reply is {reply:?}");
    Ok(reply.starts_with("VALUE"))
}
