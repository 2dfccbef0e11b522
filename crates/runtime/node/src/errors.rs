//! Why a node does not start, and why a running one stops.

use consensus_dispatch::ProtocolNumber;
use disk::OpenDiskError;
use state_machine::Version;
use transport::InvalidUrl;
use types::{BrokenInvariant, NodeId};

use crate::cluster::ClusterError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The member was removed from its cluster.
    #[error("{MEMBER_REMOVED}; its data in {path} is of no more use")]
    Removed {
        /// The data directory.
        path: String,
    },
    /// The disk last ran at another address, and no operator has confirmed a move.
    #[error(
        "this data directory last ran at {last}, and now advertises {now}, so it may be a copy of member {name}. If the member has \
         moved, run `althing members update {name} --peer-urls {now}`, or start it with --moved-to={now}. To make a separate cluster \
         of a copy, run `althing repair-quorum` on it"
    )]
    Moved {
        /// The member's name.
        name: String,
        /// The peer URLs of its last start.
        last: String,
        /// Those of this start.
        now: String,
    },
    /// Another member runs, and is bound to a version that this program does not serve.
    #[error(
        "the member at {url} runs at cluster version {version}, and this release runs only beside release 0.8.0 at version 7; \
         nothing was changed. For a rolling upgrade, first upgrade every member to 0.8.0 and run `althing upgrade finalize`. \
         Or take a backup, stop all members, and start them with this release"
    )]
    OldCluster {
        /// Its peer URL.
        url: String,
        /// What it is bound to.
        version: Version,
    },
    /// The member could not learn its identity from the cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The file `member/identity` cannot be read or written.
    #[error(
        "cannot use {path}: {reason}; if it is damaged, move it away: it is then restored from the log and the other members"
    )]
    Identity {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The data or the cluster uses another protocol. One protocol cannot interpret another's votes and log.
    #[error("{whose} runs {found}, not {asked}; start this member with --consensus {found}")]
    OtherProtocol {
        /// The data directory or the member that names the protocol.
        whose: String,
        /// What it runs.
        found: ProtocolNumber,
        /// What this member would run.
        asked: ProtocolNumber,
    },
    /// The data, or the cluster, is run by a protocol that this program does not have.
    #[error("{whose} runs {found} of althing; start this member with that version")]
    UnknownProtocol {
        /// The data directory or the member that names the protocol.
        whose: String,
        /// What it runs.
        found: ProtocolNumber,
    },
    /// This member's signing key cannot be read or written.
    #[error(
        "cannot use {path}, by which the other members know this one: {reason}; bring it back from a copy: another key \
         would be another member's"
    )]
    Key {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The secret is not the one that the cluster was bootstrapped with.
    #[error(
        "the other members know {member} by another key than the one in member/key; bring back the right one"
    )]
    OtherKey {
        /// This member.
        member: NodeId,
    },
    /// Another initial member's public key is invalid.
    #[error(transparent)]
    PeerKey(#[from] consensus::KeyError),
    /// The initial members did not agree on their keys in time.
    #[error(
        "no agreement on keys with {missing}: a BFT cluster needs all of its initial members to bootstrap; start \
         the missing ones, then this one again"
    )]
    KeyExchange {
        /// Their names.
        missing: String,
    },
    /// The cluster's description is wrong.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// An address or URL cannot be used.
    #[error("{url:?} cannot be used as a peer URL: {reason}")]
    PeerUrl {
        /// What was given.
        url: String,
        /// What is wrong with it.
        reason: &'static str,
    },
    /// The election timeout is too short for the heartbeat interval.
    #[error(
        "--election-timeout is {election_timeout_ms} ms; it must be at least 5 times --heartbeat-interval, \
         which is {heartbeat_interval_ms} ms"
    )]
    Times {
        /// As given.
        election_timeout_ms: u128,
        /// As given.
        heartbeat_interval_ms: u128,
    },
    /// A peer address cannot be bound.
    #[error("cannot listen for peers on {address}; is another process using it?")]
    Listen {
        /// The address.
        address: String,
        /// What the system said.
        #[source]
        source: std::io::Error,
    },
    /// The directory cannot be used.
    #[error(transparent)]
    Directory(#[from] OpenDiskError),
    /// The log cannot be opened.
    #[error("cannot open the log in {path}")]
    Log {
        /// The directory.
        path: String,
        /// Why.
        #[source]
        source: storage::OpenLogError,
    },
    /// The log's key is missing, or the log cannot be encrypted with the current key.
    #[error("cannot open the log in {path}")]
    EncryptedLog {
        /// The directory.
        path: String,
        /// Why.
        #[source]
        source: disk::OpenKeyedLogError,
    },
    /// The state cannot be opened.
    #[error("cannot open the state in {path}")]
    State {
        /// The directory.
        path: String,
        /// Why.
        #[source]
        source: state_machine::Fatal,
    },
    /// The state is damaged, and cannot be rebuilt.
    #[error("the state in {path} is damaged ({reason}); {advice}")]
    StateDamaged {
        /// The directory.
        path: String,
        /// What is damaged.
        reason: String,
        /// Why it is not rebuilt, and what to do.
        advice: String,
    },
    /// A record of the log has a valid checksum, and cannot be decoded.
    #[error("the log in {path} holds a record that this program cannot read: {source}")]
    Record {
        /// The directory.
        path: String,
        /// What is wrong with it.
        #[source]
        source: types::WireError,
    },
    /// The core broke an invariant, or panicked, while it recovered from the log.
    #[error("cannot recover from the log in {path}")]
    Recovery {
        /// The directory.
        path: String,
        /// What happened.
        #[source]
        source: Box<NodeError>,
    },
    /// The system refused a thread or a descriptor.
    #[error("the system refuses {what}")]
    System {
        /// What was asked for.
        what: &'static str,
        /// What it said.
        #[source]
        source: std::io::Error,
    },
}

impl StartError {
    /// The error for data or a cluster (`whose`) that uses the protocol `found`, where this member would run `asked`.
    pub(crate) fn other_protocol(whose: String, found: ProtocolNumber, asked: ProtocolNumber) -> StartError {
        match found.name() {
            Some(_) => StartError::OtherProtocol { whose, found, asked },
            None => StartError::UnknownProtocol { whose, found },
        }
    }
}

impl From<InvalidUrl> for StartError {
    fn from(InvalidUrl { url, reason }: InvalidUrl) -> StartError {
        StartError::PeerUrl { url, reason }
    }
}

/// etcd's message for a removed member.
const MEMBER_REMOVED: &str = "the member has been permanently removed from the cluster";

/// Why a running node stopped by itself.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// It was removed from its cluster.
    #[error("{MEMBER_REMOVED}")]
    Removed,
    /// The log could not be written or synced, so the replica can acknowledge nothing more.
    #[error(
        "the log in {path} cannot be written: {reason}; free space there or replace the disk, then restart"
    )]
    Log {
        /// The directory.
        path: String,
        /// What the disk said.
        reason: String,
    },
    /// A record of the log is damaged. It may have been acknowledged, and only recovery can have it repaired.
    #[error(
        "the log in {path} is damaged: {reason}; restart: what is damaged is then repaired from the other members. If \
         it happens again, replace the disk"
    )]
    Damaged {
        /// The directory.
        path: String,
        /// What and where.
        reason: String,
    },
    /// The disk is full.
    #[error(
        "the disk that holds {path} is full: {reason}; free space there, and it can start again: nothing acknowledged is lost"
    )]
    DiskFull {
        /// The directory.
        path: String,
        /// What the disk said.
        reason: String,
    },
    /// The state differs from that of a majority of the members.
    #[error(
        "the state in {path} at slot {slot} is not what a majority of the members have there: this member ends, and must \
         be replaced: remove it, empty its data directory, and add it again"
    )]
    Diverged {
        /// The directory.
        path: String,
        /// The slot that was compared.
        slot: types::Slot,
    },
    /// The state could not be written.
    #[error(
        "the state in {path} cannot be written: {reason}; free space there or replace the disk, then restart"
    )]
    State {
        /// The directory.
        path: String,
        /// What the engine said.
        reason: String,
    },
    /// The log holds an entry that this program does not understand. Skipping it would make this replica diverge.
    #[error(
        "the log of {path} needs a newer version of althing: {reason}; upgrade this member, its data is intact"
    )]
    UnknownEntry {
        /// The state's directory.
        path: String,
        /// Which entry, and what is unknown.
        reason: String,
    },
    /// The state is damaged. The next start rebuilds it, so the caller should start the node again at once.
    #[error("the state in {path} is damaged ({reason}); it is rebuilt at the next start")]
    Rebuild {
        /// The directory.
        path: String,
        /// What is damaged.
        reason: String,
    },
    /// The disk lacks what this member has acknowledged. The next start repairs it, so the caller should start the node again at once.
    #[error(
        "{path} is an old copy of this member's data: {reason}; after a restart it does not vote until it is repaired"
    )]
    OldDisk {
        /// The directory.
        path: String,
        /// What it lacks.
        reason: String,
    },
    /// The state is too damaged to apply entries to, and cannot be rebuilt.
    #[error("the state in {path} is damaged ({reason}); {advice}")]
    StateDamaged {
        /// The directory.
        path: String,
        /// What is damaged.
        reason: String,
        /// Why it is not rebuilt, and what to do.
        advice: String,
    },
    /// One of our own invariants does not hold. Nothing of the batch that broke it was sent, stored or acknowledged.
    #[error(
        "{0}; the replica has stopped before acting on it, and recovers at its next start. This is a bug, please report it with \
         the lines above"
    )]
    Invariant(BrokenInvariant),
    /// A thread of the node panicked for another reason than a broken invariant.
    #[error("the {thread} thread panicked; this is a bug, please report it with the lines above")]
    Panic {
        /// Which thread.
        thread: &'static str,
    },
}

impl NodeError {
    /// Whether the disk had no room for something. The engine and the checkpoints keep only the text of the system's error.
    pub fn is_disk_full(&self) -> bool {
        let no_space = std::io::Error::from(rustix::io::Errno::NOSPC).to_string();
        match self {
            NodeError::DiskFull { .. } => true,
            NodeError::State { reason, .. } => reason.contains(&no_space),
            _ => false,
        }
    }
}

/// Why a member could not join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The flags name no other member.
    #[error("this member is to join a cluster, and --initial-cluster names none of its members")]
    NobodyToAsk,
    /// No member answered.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs \
         ({tried}); --initial-cluster must name a member that runs and can be reached"
    )]
    NobodyAnswers {
        /// Each URL that was tried, with its error.
        tried: String,
    },
    /// The cluster has no member with these peer URLs.
    #[error(
        "error validating peerURLs: cluster {cluster:x} has no member with the peer URLs {urls}; \
         add it first: althing members add NAME --peer-urls {urls}"
    )]
    NotAdded {
        /// The cluster that answered.
        cluster: u64,
        /// This member's peer URLs.
        urls: String,
    },
    /// Its flags describe an initial member, and a new member has been added in that one's place.
    #[error(
        "the initial member {id} has been replaced, and these flags would bootstrap it again; \
         start its successor with --initial-cluster-state existing"
    )]
    Replaced {
        /// The initial member.
        id: NodeId,
    },
    /// It ran before, and its data is gone.
    #[error(
        "member {id} has already been bootstrapped, and its data is not here; \
         replace it: althing members replace NAME --peer-urls URL"
    )]
    StartedBefore {
        /// The member.
        id: NodeId,
    },
}
