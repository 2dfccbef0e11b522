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
    let range =
        json!({ "key": encode(&format!("{directory}/")), "range_end": encode(&format!("{directory}0")) });
    let decode = |text: &Value| {
        anyhow::Ok(String::from_utf8(BASE64_STANDARD.decode(text.as_str().unwrap_or_default())?)?)
    };
    let pair =
        |pair: &Value| Ok((decode(&pair["key"])?.split_off(directory.len() + 1), decode(&pair["value"])?));
    items(&net::json(member, "POST /v3/kv/range", &range)?["kvs"]).map(pair).collect()
}
