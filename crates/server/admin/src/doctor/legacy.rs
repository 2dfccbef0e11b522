//! How members of an earlier release describe themselves to each other's doctor: by their pages of metrics.

use bytes::Bytes;
use etcd_port::Inspector;
use etcd_proto::etcdserverpb::StatusResponse;
use prost::Message;
use rpc::{Codec, Declined, Method};

use super::routes::{Description, UNREADABLE};

/// The answer is etcd's status with its length, and then the page.
pub const DESCRIBE: Method<(), Bytes> =
    Method::new("doctor", Codec::EMPTY, Codec { encode: Bytes::clone, decode: Some });

/// Lines of the metrics that no finding needs. They are most of the page, and grow with the routes.
const OMITTED_PREFIXES: [&str; 3] = ["#", "grpc_", "althing_gateway_"];

pub async fn describe(inspector: Inspector) -> Result<Bytes, Declined> {
    let mut answer = inspector.status().await.ok_or(UNREADABLE)?.encode_length_delimited_to_vec();
    let metrics = serving::spawn_blocking(move || inspector.metrics()).await?.ok_or(UNREADABLE)?;
    let is_needed = |line: &&str| !OMITTED_PREFIXES.iter().any(|prefix| line.starts_with(prefix));
    answer.extend(metrics.split_inclusive('\n').filter(is_needed).flat_map(str::bytes));
    Ok(answer.into())
}

pub fn decode(mut answer: Bytes) -> Option<Description> {
    let status = StatusResponse::decode_length_delimited(&mut answer).ok()?;
    Some(Description { status, told: client::legacy::status_of(&answer) })
}
