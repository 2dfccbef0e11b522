//! The calls from a gateway to a member. Their JSON is also stored, in `system` and in the snapshot file: rename no field.

#![expect(missing_docs, reason = "comments here are descriptions in the OpenAPI document")]

use std::borrow::Cow;

use bytes::Bytes;
use etcd_machine::Revision;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trace_spans::TracePart;

pub(crate) const FEED_PATH: &str = "/althing/v1/gateway/feed";
pub(crate) const CLAIM_PATH: &str = "/althing/v1/gateway/claim";
pub(crate) const FINISH_PATH: &str = "/althing/v1/gateway/finish";
pub(crate) const QUOTA_PATH: &str = "/althing/v1/gateway/quota";
pub(crate) const ACME_PATH: &str = "/althing/v1/gateway/acme";
/// Takes a [`Report`].
pub const SPANS_PATH: &str = "/althing/v1/gateway/spans";

/// The rows of ACME accounts and certificates.
pub const ACME_PREFIX: &str = "gateway/v1/acme/";

/// Asks for the changes of routes and of the service catalog.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct FeedRequest {
    /// The revision that the gateway has; `None` asks for all rows.
    pub after: Option<Revision>,
    /// Whether to include ACME accounts and certificates.
    #[serde(default)]
    pub acme: bool,
    /// Always true. A member of release 0.8.0 simplifies or closes routes unless this flag and the next three are set.
    #[serde(default)]
    pub web_server: bool,
    /// Always true.
    #[serde(default)]
    pub real_ip: bool,
    /// Always true.
    #[serde(default)]
    pub draining: bool,
    /// Always true.
    #[serde(default)]
    pub host_prefixes: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Feed {
    pub revision: Revision,
    /// Whether `rows` are all rows, and replace what the gateway has.
    pub reset: bool,
    pub rows: Vec<Row>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline, extend("required" = ["key", "value"]))]
pub struct Row {
    pub key: String,
    /// `None` if the row was deleted.
    pub value: Option<String>,
}

/// Claims an idempotency key.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct ClaimRequest {
    /// A digest of the route, the `Authorization` header and the `Idempotency-Key`.
    pub key: String,
    /// A digest of all that identifies the caller. Each caller has its own keys.
    pub caller: Option<String>,
    /// A digest of the request.
    pub fingerprint: String,
    /// `ROUTE/CLIENT/NONCE`. It is unique to the request, so that a claim whose answer was lost can be repeated.
    pub owner: String,
    pub ttl_seconds: u32,
    /// Only asks for an earlier claim, because the route is full.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
#[schemars(inline)]
pub enum Claim {
    /// The caller holds the key, and may forward its request.
    Granted,
    /// The key was used for a different request.
    Mismatch,
    /// The first request is running, or its gateway died.
    Running,
    /// The key is free, and the request was read-only.
    Unclaimed,
    Finished {
        response: StoredResponse,
    },
}

/// Ends a claim.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct FinishRequest {
    pub key: String,
    pub caller: Option<String>,
    pub owner: String,
    /// `None` frees the key, because no backend saw the request.
    pub response: Option<StoredResponse>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "GatewayStoredResponse")]
pub struct StoredResponse {
    pub status: u16,
    /// Names, with values in Base64.
    pub headers: Vec<(String, String)>,
    /// In Base64; `None` if it was too large to keep, or broke off.
    pub body: Option<String>,
}

/// Asks for a batch of a cluster-wide rate limit.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct QuotaRequest {
    pub key: String,
    pub interval_ns: u64,
    pub burst: u32,
    pub wanted: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct Quota {
    pub granted: u32,
    /// If none was granted, the time until one would be.
    pub wait_ns: u64,
}

/// Replaces the row of an ACME account or certificate, if it has the expected value.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct AcmeRequest {
    /// `accounts/DIGEST` or `hosts/HOST`.
    pub key: String,
    /// `None`: there is no such row.
    pub expected: Option<String>,
    /// `None` deletes it.
    pub value: Option<String>,
}

/// What a stand-alone gateway has recorded since its last report.
#[derive(Debug, Serialize, Deserialize)]
pub struct Report<'a> {
    pub gateway: String,
    pub traces: Cow<'a, [TracePart]>,
    pub operations: Vec<serving::requests::Row>,
    /// A batch of [`trace_spans::FixedRecord`], in Base64. It must stay the last field, since a gateway appends it.
    pub records: String,
}

impl Row {
    pub(crate) fn new(key: &[u8], value: Option<&[u8]>) -> Row {
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        Row { key: text(key), value: value.map(text) }
    }
}

pub(crate) fn encode(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("these types have only text keys").into()
}
