//! What one member says about itself. That needs no quorum.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backup::status::BackupStatus;
use crate::groups::GroupStatus;
use crate::health::{Condition, Requests, Symptoms};
use crate::rings::RingStatus;
use crate::work::WorkCounts;

/// Where it is served.
pub const PATH: &str = "/althing/v1/status";

/// One member's parts and their health. Times of day are in seconds since 1970.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MemberStatus {
    /// Althing's version.
    pub release: Option<String>,
    /// Its data models.
    pub models: Vec<ModelStatus>,
    /// The names of the services that run.
    pub services: Vec<String>,
    /// Its replicas of the consensus groups other than that of `default`.
    pub groups: Vec<GroupStatus>,
    /// Its replicas of the eventual keyspaces.
    pub rings: Vec<RingStatus>,
    /// What is wrong with it now.
    pub conditions: Vec<Condition>,
    /// What each service has answered.
    pub requests: Vec<Requests>,
    /// Of the services whose requests have lately waited or failed.
    pub symptoms: Vec<Symptoms>,
    /// The open work that it leads.
    pub open_work: Option<WorkCounts>,
    /// Whether it encrypts its data.
    pub is_encrypted: bool,
    /// Its `--heartbeat-interval`.
    pub heartbeat_interval_ms: Option<u64>,
    /// Its `--election-timeout`.
    pub election_timeout_ms: Option<u64>,
    /// Its system clock.
    pub clock_seconds: Option<f64>,
    /// The median of the syncs of the log of `default`, in the last minute.
    pub log_sync_p50_seconds: Option<f64>,
    /// The 99th percentile of the syncs of the log of `default`, in the last minute.
    pub log_sync_p99_seconds: Option<f64>,
    /// The median of the round trips to its farthest peer, in the last minute.
    pub round_trip_p50_seconds: Option<f64>,
    /// The 99th percentile of the round trips to its farthest peer, in the last minute.
    pub round_trip_p99_seconds: Option<f64>,
    /// The id of that peer.
    pub farthest_peer: Option<String>,
    /// How long a thread that is ready waits for a CPU: the median of the last ten seconds.
    pub cpu_wait_seconds: Option<f64>,
    /// The share of its machine's TCP segments that are retransmissions, from 0 to 1: the median of the last twenty seconds.
    pub retransmitted_share: Option<f64>,
    /// How many more files its disk can hold, if their number is limited.
    pub inodes_free: Option<u64>,
    /// Where clients reach its `--listen` ports.
    pub advertised_ports: Option<Vec<AdvertisedPort>>,
    /// File descriptors in use.
    pub files_open: u64,
    /// Their limit; 0 if none is known.
    pub files_max: u64,
    /// The port of each certificate, and when it expires.
    pub certificates: Vec<(String, f64)>,
    /// Its peer port accepts the certificates that clients use on its client port.
    pub peer_port_accepts_clients: bool,
    /// In `default` it has no vote, or none yet.
    pub has_no_vote: bool,
    /// In `default` it may not vote, because its disk has lost something.
    pub is_recovering: bool,
    /// In `default` it has not applied what another member applied a while ago.
    pub is_stalled: bool,
    /// Its syncs take half an election timeout, or its disk is full, or so short that the others go on without it. No quorum should depend on it.
    pub is_disk_unfit: bool,
    /// Damaged records in the log of `default` since its start.
    pub damaged_records: u64,
    /// Rebuilds of the state of `default` since its start.
    pub rebuilds: u64,
    /// Times that it found another state of `default` at another member.
    pub mismatches: u64,
    /// For how long it has run.
    pub uptime_seconds: u64,
    /// The ids of the members that do not answer it, in hexadecimal.
    pub silent_members: Vec<String>,
    /// The ids of the members whose small packets reach it and whose large ones do not, in hexadecimal.
    pub large_packets_lost_from: Vec<String>,
    /// The id of each member that it fails to dial, in hexadecimal, and the last error.
    pub dial_errors: Vec<(String, String)>,
    /// The times of its last starts that followed no clean stop.
    pub unclean_starts: Vec<f64>,
    /// Why it could not start again, if it stopped now.
    pub restart_obstacles: Vec<String>,
    /// Whether it has read its configuration again to find them.
    pub rereads_configuration: bool,
    /// The kinds of request that keep failing, but too rarely to be among `conditions`.
    pub rare_failures: Vec<Condition>,
    /// Its values of the flags that should be the same on all members.
    pub settings: Vec<SharedSetting>,
    /// The name and the number of each TCP port in `--listen`, ascending.
    pub listened_ports: Vec<(String, u16)>,
    /// Its ports on the network that ask for no login and no certificate.
    pub exposed_ports: Vec<ExposedPort>,
    /// The backups that it knows of. Releases up to 0.8.0 do not tell.
    pub backups: Option<BackupStatus>,
}

/// A port that other machines can reach, and that asks for no login and no certificate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExposedPort {
    /// Its name in `--listen`, or `client`.
    pub name: String,
    /// Whether Redis' protected mode makes it refuse other machines.
    pub is_protected: bool,
}

/// A flag that should be the same on all members.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedSetting {
    /// The flag, without dashes.
    pub name: String,
    /// Its value in a standard form. For a list of hosts or keys it is a digest.
    pub value: String,
    /// Whether a difference changes the answers that clients get.
    pub must_agree: bool,
}

/// A port for clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AdvertisedPort {
    /// Its name in `--listen`.
    pub name: String,
    /// `HOST:PORT`.
    pub address: String,
    /// The service behind it, or the model of its keyspace. Empty while that keyspace does not exist.
    pub serves: String,
    /// Whether it uses TLS.
    pub is_tls: bool,
}

/// A data model, and this member's replicas of its keyspaces.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ModelStatus {
    /// Its name in `--model`.
    pub name: String,
    /// The replicas.
    pub replicas: Vec<ReplicaStatus>,
}

/// This member's replica of one shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStatus {
    /// The name of its keyspace.
    pub keyspace: String,
    /// Which shard it is, from 0.
    pub shard: usize,
    /// The size of its data, as the quota counts it.
    pub size_bytes: u64,
    /// Its share of the keyspace's quota; 0 is no limit.
    pub quota_bytes: u64,
}

impl MemberStatus {
    /// The model of a keyspace that has a replica here.
    pub fn model_of(&self, keyspace: &str) -> Option<&str> {
        let has_it = |model: &&ModelStatus| model.replicas.iter().any(|replica| replica.keyspace == keyspace);
        self.models.iter().find(has_it).map(|model| model.name.as_str())
    }
}
