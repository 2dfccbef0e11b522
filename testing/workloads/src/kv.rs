//! Keys of an etcd keyspace, through its JSON gateway.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::items;
use serde_json::{Value, json};

use crate::net;

pub(crate) fn encode(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

/// The keys below `directory/`, without that prefix, and their values. The read is linearizable.
pub(crate) fn list(member: SocketAddr, directory: &str) -> anyhow::Result<BTreeMap<String, String>> {
    list_at(member, directory, 0)
}

/// The same at a revision; 0 is the latest.
pub(crate) fn list_at(
    member: SocketAddr,
    directory: &str,
    revision: i64,
) -> anyhow::Result<BTreeMap<String, String>> {
    let (key, range_end) = (encode(&format!("{directory}/")), encode(&format!("{directory}0")));
    let range = json!({ "key": key, "range_end": range_end, "revision": revision });
    let decode = |text: &Value| {
        anyhow::Ok(String::from_utf8(BASE64_STANDARD.decode(text.as_str().unwrap_or_default())?)?)
    };
    let pair =
        |pair: &Value| Ok((decode(&pair["key"])?.split_off(directory.len() + 1), decode(&pair["value"])?));
    items(&net::json(member, "POST /v3/kv/range", &range)?["kvs"]).map(pair).collect()
}
