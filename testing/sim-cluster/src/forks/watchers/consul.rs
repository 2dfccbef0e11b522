//! As `consul watch`: repeats a blocking query for one key, with the index of its last answer.

use std::io::Read;
use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use workloads::net;

use super::connection::Client;
use super::{NAME, Protocol};

pub const PROTOCOL: Protocol = Protocol { name: "Consul", port: "default", write, read, watch };

fn write(member: SocketAddr, text: &str) -> anyhow::Result<()> {
    let response = net::request(member, &format!("PUT /v1/kv/{NAME}"), text)?;
    ensure!(response.status == 200, "{response:?}");
    Ok(())
}

fn read(member: SocketAddr) -> anyhow::Result<String> {
    let response = net::request(member, &format!("GET /v1/kv/{NAME}?raw&consistent"), "")?;
    value_of(response.status, response.body)
}

fn watch(client: &Client) {
    let mut index = 0_u64;
    client.run(&mut |connection| {
        let (head, mut reader) =
            connection.request(&format!("GET /v1/kv/{NAME}?raw&wait=10m&index={index}"), "")?;
        let mut body = String::new();
        reader.read_to_string(&mut body)?;
        let value = value_of(head.split(' ').nth(1).context("no status")?.parse()?, body)?;
        index = head
            .lines()
            .find_map(|line| line.strip_prefix("x-consul-index: "))
            .context("no index")?
            .parse()?;
        client.set_copy(value);
        Ok(())
    });
}

fn value_of(status: u16, body: String) -> anyhow::Result<String> {
    match status {
        200 => Ok(body),
        404 => Ok(String::new()),
        _ => bail!("{status} {body}"),
    }
}
