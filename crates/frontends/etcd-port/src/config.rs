//! The settings of etcd's API.

use std::sync::Arc;
use std::time::Duration;

use forwarding::Forwarder;
use keyspaces::Keyspaces;
use service_kit::Users;
use serving::admission::{Prefixes, Priority};
use serving::login::{Jwt, KeyspaceGuard};
use serving::prometheus::Collectors;
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;

/// The version of etcd's API that this front-end implements; clients decide by it what they may ask.
pub const ETCD_API_VERSION: &str = "3.5.35";

/// etcd's "cluster version": major and minor of the API, patch 0.
pub const ETCD_CLUSTER_VERSION: &str = "3.5.0";

/// Bytes that a request may be larger on the wire than `max_request_bytes`, as in etcd.
const RECEIVE_OVERHEAD_BYTES: usize = 512 * 1024;

/// Settings of an [`Api`](crate::Api). The defaults are etcd's.
#[derive(Clone, Debug)]
pub struct ServerConfig {
    /// The largest request that may be written, in bytes (`--max-request-bytes`).
    pub max_request_bytes: usize,
    /// The most operations of a transaction (`--max-txn-ops`).
    pub max_txn_ops: usize,
    /// The most learners that the cluster may have when one is added here (`--max-learners`).
    pub max_learners: usize,
    /// Whether the JSON gateway is served (`--enable-grpc-gateway`).
    pub enable_gateway: bool,
    /// The cluster's election timeout: bounds how long a request waits for a leader, and how short a lease
    /// may be.
    pub election_timeout: Duration,
    /// The interval of progress notifications to idle watchers that asked for them
    /// (`--watch-progress-notify-interval`).
    pub watch_progress_interval: Duration,
    /// Whether the remaining time of long leases is written to the log (`--experimental-enable-lease-checkpoint`).
    pub lease_checkpoints: bool,
    /// The quota of the store in bytes, for `Status` and metrics; 0 if there is none.
    pub quota_bytes: u64,
    /// Quotas by prefix, in bytes of keys and values (`--prefix-quotas`).
    pub prefix_quotas: Prefixes<u64>,
    /// The priority of queued writes, by prefix (`--prefix-priorities`).
    pub prefix_priorities: Prefixes<Priority>,
    /// How long a token is valid after its last use (`--auth-token-ttl`).
    pub auth_token_ttl: Duration,
    /// JSON web tokens instead of the cluster's own (`--auth-token`).
    pub jwt: Option<Jwt>,
    /// How slow it is to hash a password: each step doubles the time (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
    /// Whether CPU profiles are served (`--enable-pprof`).
    pub enable_pprof: bool,
    /// The certificates whose expiry `/metrics` reports, by port.
    pub certificates: Vec<(&'static str, Arc<Tls<ServerTls>>)>,
    /// How much history is kept; `None`: all, until a client compacts (`--auto-compaction-retention`).
    pub auto_compaction: Option<AutoCompaction>,
    /// The other series on `/metrics`.
    pub collectors: Collectors,
    /// Why the member's keyspaces are not ready, while they are not. `/readyz` checks it.
    pub unready: Option<tokio::sync::watch::Receiver<Option<String>>>,
    /// The cluster's other keyspaces; `None`: only `default` is served.
    pub keyspaces: Option<Keyspaces>,
    /// Reaches the keyspaces that other members host.
    pub forwarder: Option<Forwarder>,
    /// The member's users, whose tokens and pause after wrong passwords all ports share. If it is set, `auth_token_ttl`, `jwt` and
    /// `bcrypt_cost` are not used.
    pub users: Option<Users>,
    /// Keeps keyspaces as closed as their own ports.
    pub keyspace_guard: Option<Arc<dyn KeyspaceGuard>>,
}

/// How much history is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// What is younger than this.
    Periodic(Duration),
    /// So many revisions.
    Revisions(u64),
}

impl Default for ServerConfig {
    fn default() -> Self {
        ServerConfig {
            max_request_bytes: 1536 * 1024,
            max_txn_ops: 128,
            max_learners: 1,
            enable_gateway: true,
            election_timeout: Duration::from_millis(1000),
            watch_progress_interval: Duration::from_secs(600),
            lease_checkpoints: false,
            quota_bytes: 0,
            prefix_quotas: Prefixes::default(),
            prefix_priorities: Prefixes::default(),
            auth_token_ttl: Duration::from_secs(300),
            jwt: None,
            bcrypt_cost: 10,
            enable_pprof: false,
            certificates: Vec::new(),
            auto_compaction: None,
            collectors: Collectors::default(),
            unready: None,
            keyspaces: None,
            forwarder: None,
            users: None,
            keyspace_guard: None,
        }
    }
}

impl ServerConfig {
    /// How long a request may take.
    pub(crate) fn request_timeout(&self) -> Duration {
        keyspaces::request_timeout(self.election_timeout)
    }

    /// The largest message that is taken off the wire at all, in bytes.
    pub(crate) fn receive_bytes_max(&self) -> usize {
        self.max_request_bytes + RECEIVE_OVERHEAD_BYTES
    }

    /// The shortest lease that is granted.
    pub(crate) fn lease_ttl_min_seconds(&self) -> i64 {
        keyspaces::lease_ttl_min_seconds(self.election_timeout)
    }
}
