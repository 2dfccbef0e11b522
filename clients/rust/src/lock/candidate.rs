//! Joins a lock's queue as etcd's elections do: with a key whose value is the candidate.
//!
//! The lock routes would store their own JSON in the key. They do renew and release a key that they have not written.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::Deserialize;
use serde_json::json;

use super::entry::{self, Entry};
use crate::background::Cleanup;
use crate::client::Client;
use crate::etcd::{Pair, number};
use crate::request::{Failure, Request, Timing, whole_seconds};

pub(super) async fn join_queue(
    client: Client,
    name: String,
    candidate: &str,
    ttl: Duration,
    retry_for: Duration,
) -> Result<(Entry, Cleanup), Failure> {
    let Granted { lease } = client
        .call_etcd("lease/grant", &json!({"TTL": whole_seconds(ttl)}), Timing::Standard, retry_for)
        .await?;
    // This also removes a key whose answer never came.
    let revoke =
        Cleanup::new(&client, client.etcd().request("lease/revoke", &json!({"ID": lease.to_string()})));
    let put = json!({
        "key": BASE64_STANDARD.encode(format!("{name}/{lease:x}")), "value": BASE64_STANDARD.encode(candidate),
        "lease": lease.to_string(), "prev_kv": true,
    });
    let Written { header, prev_kv } = client.call_etcd("kv/put", &put, Timing::Standard, retry_for).await?;
    // An earlier try may have created the key.
    let fence = prev_kv.map_or(header.revision, |it| it.create_revision);
    let id = json!({"name": name, "lease": format!("{lease:x}"), "fence": fence});
    let renew = Request { retry_for: Some(retry_for), ..entry::request(&client, "renew", &id) };
    let (standing, asked_at) = client.call_timed(&renew).await?;
    revoke.disarm();
    let release = Cleanup::new(&client, entry::request(&client, "release", &id));
    Ok((Entry { client, name, standing, asked_at }, release))
}

#[derive(Deserialize)]
struct Granted {
    #[serde(rename = "ID", deserialize_with = "number")]
    lease: u64,
}

#[derive(Deserialize)]
struct Written {
    header: Header,
    prev_kv: Option<Pair>,
}

#[derive(Deserialize)]
struct Header {
    #[serde(deserialize_with = "number")]
    revision: u64,
}
