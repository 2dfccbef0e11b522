//! Clients of the HTTP APIs, and of a site behind the gateway.

use std::net::SocketAddr;

use anyhow::ensure;
use cluster::http::Connection;
use serde_json::{Value, json};

use super::{Operation, key_number, value};

const HEADERS: &str = "User-Agent: training\r\nAccept: */*\r\n";

pub fn locks(server: SocketAddr) -> anyhow::Result<Operation> {
    client(server, |connection| {
        let name = format!("job-{}", key_number());
        let acquire = json!({ "name": name, "ttl_seconds": 15, "timeout_ms": 30_000 });
        let grant = call(connection, "POST /althing/v1/locks/acquire", &acquire.to_string())?;
        let grant: Value = serde_json::from_str(&grant)?;
        let release = json!({ "name": name, "lease": grant["lease"], "fence": grant["fence"] });
        call(connection, "POST /althing/v1/locks/release", &release.to_string())
    })
}

/// Across the keyspaces `default` and `placed`.
pub fn transactions(server: SocketAddr) -> anyhow::Result<Operation> {
    client(server, |connection| {
        let id = format!("order-{}", rand::random::<u64>());
        let puts = ["default", "placed"].map(|it| json!({ "keyspace": it, "put": id, "value": value() }));
        call(
            connection,
            "POST /althing/v1/transactions",
            &json!({ "id": id, "operations": puts }).to_string(),
        )
    })
}

pub fn consul(server: SocketAddr) -> anyhow::Result<Operation> {
    client(server, |connection| {
        let port = rand::random_range(1..100);
        let name = format!("shop{}", port % 20);
        let instance = json!({ "Name": name, "ID": port.to_string(), "Address": "127.0.0.1", "Port": port });
        call(connection, "PUT /v1/agent/service/register", &instance.to_string())?;
        call(connection, &format!("GET /v1/health/service/{name}?passing"), "")?;
        call(connection, &format!("PUT /v1/kv/{name}"), &value())?;
        call(connection, &format!("GET /v1/kv/{name}?consistent"), "")
    })
}

pub fn site(server: SocketAddr) -> anyhow::Result<Operation> {
    client(server, |connection| match rand::random_range(0..8) {
        0 => call(connection, "POST /orders", &value()),
        1 | 2 => call(connection, &format!("GET /search?page={}", key_number()), ""),
        _ => call(connection, &format!("GET /items/{}", key_number()), ""),
    })
}

fn client(
    server: SocketAddr,
    operate: fn(&mut Connection) -> anyhow::Result<String>,
) -> anyhow::Result<Operation> {
    let mut connection = Connection::open(server.port())?;
    Ok(Box::new(move || operate(&mut connection).map(drop)))
}

fn call(connection: &mut Connection, target: &str, body: &str) -> anyhow::Result<String> {
    let response = connection.send(target, HEADERS, body)?;
    ensure!(response.status == 200, "{target}: {} {}", response.status, response.body);
    Ok(response.body)
}
