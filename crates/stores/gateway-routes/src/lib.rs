//! The gateway's routes: their fields, and how they are checked.
//!
//! Users write, and the store keeps, a flat [`Spec`] with only the fields that were given. [`Route::parse`] checks it and fills in
//! the defaults.
//!
//! The release build does not optimise this crate. Mark what a request calls `#[inline]`, so that it is compiled with the gateway.

#![expect(missing_docs, reason = "FIELDS describes the settings")]

mod effects;
mod fields;
mod files;
mod matching;
mod media;
mod parse;
pub mod path;
mod reader;
mod real_ip;
mod rules;
pub mod secrets;
mod site;
mod template;
mod values;

use std::path::PathBuf;
use std::time::Duration;

use balancing::{BreakerConfig, Gcra, PoolConfig};
use http::HeaderName;

pub use fields::{FIELDS, Field, FieldKind, NGINX_DEFAULTS};
pub use files::Files;
pub use matching::{FAMILIES, Matching, NO_HOST, PathMatch, without_family};
pub use media::{MEDIA_TYPES, MediaTypes};
pub use real_ip::RealIp;
pub use rules::{
    Action, AfterRewrite, Condition, ErrorPage, FileKind, PageStatus, Pattern, Replacement, Rule, Target,
    Test, join_words,
};
pub use site::{
    Addresses, BasicAuth, Expires, ForwardAuth, HASH_SCHEMES, HeaderRule, STATUSES, SUCCESS_STATUSES, Site,
    StatusHeader,
};
pub use template::{Part, Template, split_variable};
pub use values::{check_host, check_name, check_route_host, check_url, host_prefix};

/// The most routes that are applied at once.
pub const BATCH_MAX: usize = 1_000;
/// The most hosts of one route.
pub const HOSTS_MAX: usize = 100;

/// A route as users write it.
pub type Spec = serde_json::Map<String, serde_json::Value>;

/// Why a [`Spec`] is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {reason}")]
pub struct InvalidRoute {
    /// The field at fault.
    pub field: String,
    /// What is wrong with it.
    pub reason: String,
}

/// A valid route. [`FIELDS`] describes the settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Route {
    pub name: String,
    /// In lower case; `*.` may begin one, or `.*` end it. The host `*` matches all.
    pub hosts: Vec<String>,
    /// `$host` of a request without a `Host`: the first host but `*` and `(none)`, or empty.
    pub default_host: String,
    /// If it matches by segments, it has no final slash, so the root is empty.
    pub path: String,
    /// `path` without percent-encoding.
    pub decoded_path: Vec<u8>,
    pub matching: Matching,
    /// Whether the client's headers must be kept beside those for the backend.
    pub reads_client_headers: bool,
    pub has_nginx_defaults: bool,
    pub protocol: Protocol,
    pub upgrades: Upgrades,
    /// In lower case, with their weights. Fixed backends are one service without a name. None if the gateway answers itself.
    pub services: Vec<(String, u32)>,
    pub split_by: Option<KeySource>,
    pub addresses: Addresses,
    /// `None` if the route has none of these rules, so that its requests skip them all.
    pub site: Option<Box<Site>>,
    pub acme: bool,
    pub proxy_protocol: Option<ProxyVersion>,
    pub reuse: Reuse,
    pub backends: Backends,
    pub hash_by: KeySource,
    pub timeouts: Timeouts,
    pub retries: u32,
    /// Whether 502, 503 and 504 are retried.
    pub retries_statuses: bool,
    pub hedge_after: Option<Duration>,
    pub max_concurrent: u32,
    pub rate_limit: Option<RateLimit>,
    pub split: Option<Split>,
    pub idempotency: Option<Idempotency>,
    pub cache: bool,
}

/// What the gateway speaks to the backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// HTTP/1.1, but HTTP/2 for gRPC calls.
    Http,
    Http2,
    Tcp,
}

/// The protocol upgrades that reach the backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Upgrades {
    All,
    Websocket,
    None,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FixedBackend {
    pub place: Place,
    /// As it was written.
    pub authority: String,
    pub weight: u32,
}

/// Where a backend listens.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Place {
    Tcp(String, u16),
    Unix(PathBuf),
}

/// The settings that shape a pool of backends. While they stay the same, a changed route keeps its pool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backends {
    pub tag: Option<String>,
    pub tls: bool,
    pub tls_server_name: Option<String>,
    pub tls_ca_file: Option<PathBuf>,
    pub tls_skip_verify: bool,
    /// Whether `tls_ca_file` vouches for a certificate that names its host only by its common name, as in nginx.
    pub tls_accepts_common_name: bool,
    pub fixed: Vec<FixedBackend>,
    /// Fixed backends or services, in lower case.
    pub drain: Vec<String>,
    pub pool: PoolConfig,
    pub breaker: Option<BreakerConfig>,
    /// Otherwise it counts only requests that reached no backend, which a caller cannot bring about.
    pub breaker_counts_errors: bool,
}

/// How long a connection to a backend is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reuse {
    pub idle: Duration,
    pub age: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProxyVersion {
    V1,
    V2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    response: Option<Duration>,
    /// A gRPC stream may send its headers only with its first message, and its client has a deadline of its own.
    grpc_response: Option<Duration>,
    pub attempt: Option<Duration>,
    pub connect: Duration,
    pub idle: Option<Duration>,
    /// How long a tunnel outlives the health of its backend.
    pub close_after: Option<Duration>,
}

/// The part of a request by which it is hashed, limited or kept at the primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeySource {
    /// All requests have the same key.
    Route,
    Ip,
    Path,
    Header(HeaderName),
    Cookie(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RateLimit {
    pub gcra: Gcra,
    pub by: KeySource,
    pub cluster_wide: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Split {
    pub primary_tag: String,
    pub sticky_for: Duration,
    pub by: KeySource,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Idempotency {
    /// Empty: the usual credentials.
    pub by: Vec<KeySource>,
    pub required: bool,
    pub ttl: Duration,
}

impl Route {
    #[inline]
    pub fn auth(&self) -> Option<&ForwardAuth> {
        self.site.as_ref()?.auth.as_ref()
    }

    /// Whether callers must prove who they are.
    #[inline]
    pub fn has_login(&self) -> bool {
        self.site
            .as_ref()
            .is_some_and(|site| site.auth.is_some() || site.auth_path.is_some() || site.basic_auth.is_some())
    }

    /// Whether it keeps some callers out.
    #[inline]
    pub fn is_restricted(&self) -> bool {
        self.addresses != Addresses::default() || self.has_login()
    }

    /// Whether a caller would gain from reaching its paths through another route. With nginx's defaults, every route limits bodies.
    #[inline]
    pub fn is_guarded(&self) -> bool {
        self.is_restricted()
            || self.rate_limit.is_some()
            || self.site.as_ref().is_some_and(|site| site.max_body.is_some() && !self.has_nginx_defaults)
    }
}

impl Backends {
    /// Whether this fixed backend or service gets only its sticky sessions.
    pub fn drains(&self, name: &str) -> bool {
        self.drain.iter().any(|drained| drained.eq_ignore_ascii_case(name))
    }
}

impl Timeouts {
    /// The time for the response headers.
    #[inline]
    pub fn response(&self, is_grpc: bool) -> Option<Duration> {
        if is_grpc { self.grpc_response } else { self.response }
    }
}

impl InvalidRoute {
    fn new(field: &str, reason: impl ToString) -> InvalidRoute {
        InvalidRoute { field: field.to_owned(), reason: reason.to_string() }
    }
}

/// Whether a header concerns one connection only (RFC 9110 §7.6.1).
#[inline]
pub fn is_hop_by_hop(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade"
    )
}
