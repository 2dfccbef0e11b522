//! A node's configuration.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use consensus::Membership;
use consensus_dispatch::ProtocolName;
use encryption::Keyring;
use sim_hooks::knob;
use transport::{Address, PeerPort, PeerTls};
use types::NodeId;

use crate::cluster::Cluster;
use crate::errors::StartError;
use crate::replica_hosts::ReplicaHosts;

/// How to run one node. [`Config::new`] fills in the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// This member's name in `cluster`.
    pub name: String,
    /// The initial members; or, if this member joins, some of the current ones.
    pub cluster: Cluster,
    /// Whether this member was added to a running cluster. With an empty data directory it then asks the others for its identity, instead
    /// of bootstrapping.
    pub joins: bool,
    /// The consensus protocol, the same at every member. `None`: the one in the data directory, or that of the cluster that this member
    /// joins; a new cluster runs the default.
    pub consensus: Option<ProtocolName>,
    /// Where log and state are kept.
    pub storage: Storage,
    /// Encrypts what is kept in a directory; data with another of these keys, or with none, is rewritten at the start.
    pub encryption: Option<Keyring>,
    /// Whether a replica votes at once although its disk was found to be an old copy. That can lose acknowledged writes.
    pub trusts_old_disk: bool,
    /// The peer URLs at which this member may start although its disk last ran at others.
    pub moved_to: Vec<String>,
    /// The URLs to listen on for peers: `http://host:port`, or `https://host:port` for TLS.
    pub listen_peers: Vec<String>,
    /// Whether other sockets may listen on the same ports (etcd's `--socket-reuse-port`).
    pub reuse_port: bool,
    /// The certificates for peer URLs with `https://`.
    pub peer_tls: Option<PeerTls>,
    /// The client URLs that this member advertises.
    pub client_urls: Vec<String>,
    /// How often a leader sends heartbeats (etcd's `--heartbeat-interval`).
    pub heartbeat_interval: Duration,
    /// The least time without a leader before an election (etcd's `--election-timeout`).
    pub election_timeout: Duration,
    /// A leader hands over to a member with a higher priority that has caught up. A member with priority 0 never leads.
    pub leader_priority: u64,
    /// A cluster that was idle for this long sends no heartbeats until the next request; `None`: it always sends them. The same at every
    /// member.
    pub quiesce_after: Option<Duration>,
    /// Whether groups other than group 0 quiesce even without `quiesce_after`. The same at every member.
    pub groups_quiesce: bool,
    /// A checkpoint is due after this many applied log entries (etcd's `--snapshot-count`).
    pub checkpoint_entries: u64,
    /// Entries kept below a checkpoint for peers that are behind (etcd's `--snapshot-catchup-entries`).
    pub retained_entries: u64,
    /// How long the leader keeps the log for a peer that has stalled. A checkpoint holds neither replies nor published messages, so a
    /// member that installs one fails its writes in flight, and disconnects its blocked clients and subscribers.
    pub stall_grace: Duration,
    /// The largest size of a segment file of the log, in bytes.
    pub log_segment_bytes: u64,
    /// How fast the log and the state are each read again in the background to find damage, in bytes a second; 0: not at all.
    pub scrub_bytes_per_second: u64,
    /// After every so many slots the states of the members are compared, at the scrub's pace.
    pub audit_entries: u64,
    /// Whether the leader serves linearizable reads by its lease, without asking a quorum.
    pub lease_reads: LeaseReads,
    /// When an entry counts as written.
    pub durability: Durability,
    /// What the replica does for the archive.
    pub archiving: crate::Archiving,
    /// Shared by all groups of a process: clone group 0's configuration to run another.
    pub port: Arc<PeerPort>,
    /// Shared in the same way.
    pub scheduler: Arc<crate::SharedScheduler>,
    /// Shared in the same way.
    pub pauses: Arc<crate::PauseSignal>,
    /// `None` for group 0, which listens for peers and finds its identity by itself.
    pub group: Option<GroupConfig>,
    /// The consensus bug that a test plants in this replica.
    #[cfg(development)]
    pub planted: Option<types::Bug>,
}

/// The identity of a replica of a group other than group 0. It is used only while the replica has no data.
#[derive(Clone, Debug)]
pub struct GroupConfig {
    /// The name of its keyspace, for the log.
    pub keyspace: String,
    /// The group's own cluster id, by which connections to the shared port find it.
    pub cluster: u64,
    /// This replica's id in the group.
    pub member: NodeId,
    /// The members that run the replicas whose ids are not member ids.
    pub hosts: Arc<ReplicaHosts>,
    /// Whether this replica bootstraps the group. Otherwise it waits to be added.
    pub is_initial_member: bool,
    /// The initial members, the same at each of them; or else the members to contact.
    pub known: Membership,
}

/// A replica's part in lease reads. They assume bounded clock drift, and the same election timeout at every member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseReads {
    /// No replica of the group ever uses them.
    Never,
    /// This replica asks a quorum. It still lets a leader's lease run out before it votes, because replicas do not all change the setting at once.
    Off,
    /// It reads by its lease while it leads.
    On,
}

/// When a member acknowledges an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once it is synced.
    Disk,
    /// Once the operating system has it. If a majority of the machines crash before any has been repaired, the latest writes are lost
    /// and the group has no leader until an operator repairs its quorum.
    Memory,
    /// Once it is in the replica's memory; the storage must be [`Storage::Ephemeral`]. A restarted replica gets its state and then its vote
    /// from the leader. If the others are no quorum without it, the group never commits again.
    None,
}

/// Where a node keeps its log and state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Storage {
    /// In `<directory>/member/log` and `<directory>/member/state`.
    Directory(PathBuf),
    /// In memory: gone when the process ends. A member that comes back has no vote, except with [`Durability::None`].
    Ephemeral,
}

knob! {
    /// This many entries take minutes in a busy cluster, and hours in an idle one.
    const AUDIT_ENTRIES: u64 = 1 << 16, simulated: 64..=512;

    /// An operator who retains fewer entries than the default wants a short log.
    const LONG_TAIL_ENTRIES: u64 = RETAINED_ENTRIES, simulated: 1..=20;

    /// A member that is stalled for longer sends its waiting clients away in any case.
    const STALL_GRACE: Duration = Duration::from_secs(5), simulated: Duration::ZERO..=Duration::from_millis(200);

    const LOG_SEGMENT_BYTES: u64 = storage::LogOptions::SEGMENT_BYTES, simulated: 32 << 10..=256 << 10;
}

/// As in etcd.
const RETAINED_ENTRIES: u64 = 5_000;

/// A small part of any disk's bandwidth, yet a full segment in well under a minute.
const SCRUB_BYTES_PER_SECOND: u64 = 4 << 20;

/// The least ratio of election time-out and heartbeat interval, as etcd demands.
const ELECTION_PER_HEARTBEAT_MIN: u32 = 5;

impl Config {
    /// A node with etcd's default timeouts, which listens on its own peer URLs.
    pub fn new(name: impl Into<String>, cluster: Cluster, storage: Storage) -> Config {
        let name = name.into();
        let own = cluster.members.iter().find(|member| member.name == name);
        let urls = own.map(|member| member.peer_urls.clone()).unwrap_or_default();
        Config {
            name,
            cluster,
            joins: false,
            consensus: None,
            storage,
            encryption: None,
            listen_peers: urls,
            reuse_port: false,
            trusts_old_disk: false,
            moved_to: Vec::new(),
            peer_tls: None,
            client_urls: Vec::new(),
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            leader_priority: 1,
            quiesce_after: None,
            groups_quiesce: true,
            checkpoint_entries: 10_000,
            retained_entries: RETAINED_ENTRIES,
            stall_grace: STALL_GRACE.get(),
            log_segment_bytes: LOG_SEGMENT_BYTES.get(),
            scrub_bytes_per_second: SCRUB_BYTES_PER_SECOND,
            audit_entries: AUDIT_ENTRIES.get(),
            lease_reads: LeaseReads::Never,
            durability: Durability::Disk,
            archiving: crate::Archiving::default(),
            port: Arc::default(),
            scheduler: Arc::default(),
            pauses: Arc::default(),
            group: None,
            #[cfg(development)]
            planted: None,
        }
    }

    /// Checks what can be checked without starting anything, and returns this member's id.
    ///
    /// # Errors
    /// [`StartError`] naming the setting.
    pub fn check(&self) -> Result<NodeId, StartError> {
        let id = self.cluster.member(&self.name)?.id;
        for member in &self.cluster.members {
            check_peer_urls(&member.peer_urls)?;
        }
        check_peer_urls(&self.listen_peers)?;
        if self.election_timeout < self.heartbeat_interval * ELECTION_PER_HEARTBEAT_MIN {
            return Err(StartError::Times {
                election_timeout_ms: self.election_timeout.as_millis(),
                heartbeat_interval_ms: self.heartbeat_interval.as_millis(),
            });
        }
        Ok(id)
    }

    /// Whether the log may be kept beyond `retained_entries` for a peer that lags.
    pub(crate) fn retains_for_peers(&self) -> bool {
        self.storage != Storage::Ephemeral && self.retained_entries >= LONG_TAIL_ENTRIES.get()
    }

    /// This member's peer URLs according to its flags.
    pub(crate) fn peer_urls(&self) -> Vec<String> {
        let own = self.cluster.members.iter().find(|member| member.name == self.name);
        own.map(|member| member.peer_urls.clone()).unwrap_or_default()
    }
}

/// Checks peer URLs.
///
/// # Errors
/// [`StartError::PeerUrl`] for the first that cannot be used.
pub fn check_peer_urls(urls: &[String]) -> Result<(), StartError> {
    Ok(urls.iter().try_for_each(|url| Address::of(url).map(drop))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_needs_several_missed_heartbeats() {
        let cluster = Cluster::parse("a=http://h:1", "t").unwrap();
        let mut config = Config::new("a", cluster, Storage::Ephemeral);
        assert!(config.check().is_ok());
        config.election_timeout = config.heartbeat_interval * 2;
        assert!(matches!(config.check(), Err(StartError::Times { .. })));
    }
}
