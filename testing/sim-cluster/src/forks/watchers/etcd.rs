//! As Kubernetes' informers: lists a prefix, watches from there, resumes behind its last event, and lists again only if it is cancelled.

use std::collections::BTreeSet;
use std::io::BufRead;
use std::net::SocketAddr;

use anyhow::{Context, bail};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::items;
use serde_json::{Value, json};
use workloads::net;

use super::connection::{Client, Connection};
use super::{NAME, Protocol};
use crate::forks::clients::put;

pub const PROTOCOL: Protocol = Protocol {
    name: "etcd",
    port: "default",
    write: |member, text| put(member, "default", &format!("{NAME}/{text}")),
    read: |member| Ok(list(member)?.text()),
    watch,
};

/// The keys of the prefix at one revision.
struct Listing {
    keys: BTreeSet<String>,
    revision: i64,
}

impl Listing {
    fn text(&self) -> String {
        Vec::from_iter(self.keys.iter().map(String::as_str)).join(" ")
    }
}

fn watch(client: &Client) {
    let mut cache = None;
    client.run(&mut |connection| {
        let listing = match &mut cache {
            Some(listing) => listing,
            empty @ None => empty.insert(list(connection.member)?),
        };
        client.set_copy(listing.text());
        follow(client, connection, listing)?;
        cache = None;
        Ok(())
    });
}

/// Succeeds when the watch is cancelled.
fn follow(client: &Client, connection: Connection<'_>, listing: &mut Listing) -> anyhow::Result<()> {
    let mut create = range();
    create["start_revision"] = (listing.revision + 1).into();
    let (_, body) = connection.request("POST /v3/watch", &json!({ "create_request": create }).to_string())?;
    for line in body.lines() {
        let response: Value = serde_json::from_str(&line?)?;
        if response["result"]["canceled"] == true {
            return Ok(());
        }
        for event in items(&response["result"]["events"]) {
            let key = key_of(&event["kv"])?;
            if event["type"] == "DELETE" {
                listing.keys.remove(&key)
            } else {
                listing.keys.insert(key)
            };
            listing.revision = number(&event["kv"]["mod_revision"])?;
        }
        client.set_copy(listing.text());
    }
    bail!("the stream has ended")
}

fn list(member: SocketAddr) -> anyhow::Result<Listing> {
    let found = net::json(member, "POST /v3/kv/range", &range())?;
    let keys = items(&found["kvs"]).map(key_of).collect::<anyhow::Result<_>>()?;
    Ok(Listing { keys, revision: number(&found["header"]["revision"])? })
}

fn range() -> Value {
    let [key, range_end] = ['/', '0'].map(|last| BASE64_STANDARD.encode(format!("{NAME}{last}")));
    json!({ "key": key, "range_end": range_end })
}

fn key_of(pair: &Value) -> anyhow::Result<String> {
    Ok(String::from_utf8(BASE64_STANDARD.decode(pair["key"].as_str().context("a pair without a key")?)?)?)
}

fn number(text: &Value) -> anyhow::Result<i64> {
    Ok(text.as_str().context("a revision is missing")?.parse()?)
}
