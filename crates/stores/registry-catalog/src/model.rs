//! Nodes, instances and checks. Their JSON form is stored data: add fields with defaults, and rename none.

use std::collections::{BTreeMap, BTreeSet};

use secret::{Secret, SecretUrl};
use serde::{Deserialize, Serialize};

/// The id of a node's maintenance check.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// How the id of an instance's maintenance check begins.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";
/// The reason for maintenance under which an instance keeps its sticky sessions.
pub const DRAIN_REASON: &str = "althing:drain";

/// Identifies an instance or a check. Ids are unique within a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The node's name.
    pub node: String,
    /// The id on that node.
    pub id: String,
}

impl Key {
    /// The key of `id` on `node`.
    pub fn new(node: &str, id: &str) -> Key {
        Key { node: node.to_owned(), id: id.to_owned() }
    }

    /// An instance's name in a pool of backends. Hash policies and affinity cookies depend on it.
    pub fn member_name(&self) -> String {
        format!("{}/{}", self.node, self.id)
    }
}

/// A machine that instances run on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Node {
    /// Its name, which contains no `/`.
    pub name: String,
    /// A UUID, or empty.
    pub id: String,
    /// Its IP address or host name.
    pub address: String,
    /// Who runs its checks.
    pub kind: NodeKind,
    /// Free-form metadata. `zone` is the default zone of its instances.
    pub meta: BTreeMap<String, String>,
    /// Further addresses, by purpose.
    pub tagged_addresses: BTreeMap<String, String>,
    /// What its agent's files define, which an agent with a new data directory does not adopt.
    #[serde(skip_serializing_if = "FromFiles::is_empty")]
    pub from_files: FromFiles,
    /// The id of the member that acts as its agent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<u64>,
}

/// The ids that an agent's configuration files define, and that go when their files do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FromFiles {
    /// Of instances.
    pub instances: BTreeSet<String>,
    /// Of checks.
    pub checks: BTreeSet<String>,
}

impl FromFiles {
    fn is_empty(&self) -> bool {
        self.instances.is_empty() && self.checks.is_empty()
    }
}

/// Who runs a node's checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeKind {
    /// The leader of `system`. All members together are one such node.
    Cluster,
    /// The agent on that machine.
    Agent,
    /// Nobody: whoever registered the node also reports the status of its checks.
    #[default]
    External,
}

/// One instance of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Instance {
    /// The node's name.
    pub node: String,
    /// Its id on that node.
    pub id: String,
    /// The service's name.
    pub service: String,
    /// Its IP address or host name as registered, possibly empty. Connect to [`crate::Endpoint::host`].
    pub address: String,
    /// The address that the registration came from. If not empty, it replaces the node's address for this instance.
    pub source_address: String,
    /// Its port, or 0.
    pub port: u16,
    /// Tags, in the order given.
    pub tags: Vec<String>,
    /// Free-form metadata.
    pub meta: BTreeMap<String, String>,
    /// Its share of the traffic.
    pub weights: Weights,
    /// Its zone, or empty for the node's.
    pub zone: String,
    /// Consul's `EnableTagOverride`: stored and returned.
    pub enable_tag_override: bool,
    /// Further addresses and ports, by purpose.
    pub tagged_addresses: BTreeMap<String, (String, u16)>,
}

impl Instance {
    /// Its node and id.
    pub fn key(&self) -> Key {
        Key::new(&self.node, &self.id)
    }
}

/// An instance's relative share of the traffic, by status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Weights {
    /// While all checks pass. At least 1.
    pub passing: u16,
    /// While a check warns. 0 takes the instance out of service.
    pub warning: u16,
}

impl Default for Weights {
    fn default() -> Weights {
        Weights { passing: 1, warning: 1 }
    }
}

/// The result of a check, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// Healthy.
    Passing,
    /// Degraded, but still given traffic.
    Warning,
    /// Given no traffic. New checks start here.
    #[default]
    Critical,
}

impl Status {
    /// All of them, from best to worst.
    pub const ALL: [Status; 3] = [Status::Passing, Status::Warning, Status::Critical];

    /// Its name in APIs.
    pub fn name(self) -> &'static str {
        match self {
            Status::Passing => "passing",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }

    /// The status of that name.
    pub fn from_name(name: &str) -> Option<Status> {
        Status::ALL.into_iter().find(|status| status.name() == name)
    }
}

/// A health check and its latest result.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Check {
    /// The node's name.
    pub node: String,
    /// Its id on that node.
    pub id: String,
    /// A name for people.
    pub name: String,
    /// A description for people.
    pub notes: String,
    /// The id of the instance that it checks. If empty, it applies to every instance on the node.
    pub instance: String,
    /// How the status is determined.
    pub kind: CheckKind,
    /// The instance is deregistered once the check has been critical for this long.
    pub deregister_after_ms: Option<u64>,
    /// The latest result.
    pub status: Status,
    /// The text that came with the latest change of status.
    pub output: String,
}

impl Check {
    /// Whether it stands for maintenance mode, of its instance or of its node.
    pub fn is_maintenance(&self) -> bool {
        self.id == NODE_MAINTENANCE || self.id.starts_with(SERVICE_MAINTENANCE)
    }

    /// Whether it stands for maintenance mode that keeps sticky sessions.
    pub fn is_drain(&self) -> bool {
        self.is_maintenance() && self.notes == DRAIN_REASON
    }

    /// Its node and id.
    pub fn key(&self) -> Key {
        Key::new(&self.node, &self.id)
    }
}

/// How a check's status is determined.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum CheckKind {
    /// It is set explicitly and never expires: maintenance mode, a node's liveness, an external monitor.
    #[default]
    Manual,
    /// The application reports it, and it becomes critical when the reports stop.
    Ttl {
        /// The longest time between reports.
        ttl_ms: u64,
    },
    /// By an HTTP request.
    Http(HttpCheck),
    /// By opening a TCP connection.
    Tcp {
        /// `host:port`.
        address: String,
        /// When to probe.
        schedule: Schedule,
    },
    /// By the gRPC health checking protocol.
    Grpc {
        /// `host:port`.
        address: String,
        /// The service to ask about; empty for the whole server.
        service: String,
        /// Whether to connect over TLS.
        tls: bool,
        /// Whether to accept any certificate.
        tls_skip_verify: bool,
        /// When to probe.
        schedule: Schedule,
    },
}

/// The request of an HTTP check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HttpCheck {
    /// An `http://` or `https://` URL.
    #[serde(serialize_with = "secret::exposed")]
    pub url: SecretUrl,
    /// The request method.
    pub method: String,
    /// Request headers.
    #[serde(serialize_with = "secret::exposed")]
    pub headers: Secret<BTreeMap<String, Vec<String>>>,
    /// The request body.
    #[serde(serialize_with = "secret::exposed")]
    pub body: Secret,
    /// Whether a redirect is a failure instead of being followed.
    #[serde(default)]
    pub disable_redirects: bool,
    /// Whether to accept any certificate.
    pub tls_skip_verify: bool,
    /// When to probe.
    pub schedule: Schedule,
}

/// When an active check probes, and how many results in a row change its status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// The time between probes.
    pub interval_ms: u64,
    /// How long a probe may take.
    pub timeout_ms: u64,
    /// Successes in a row before it passes.
    pub successes_before_passing: u32,
    /// Failures in a row before it is critical.
    pub failures_before_critical: u32,
}
