//! Why a node does not start, and why a running one stops.

use consensus_dispatch::ProtocolNumber;
use disk::OpenDiskError;
use transport::InvalidUrl;
use types::NodeId;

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
    /// It could not be learned who this member is.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The file that says who the data belongs to cannot be used.
    #[error(
        "cannot use {path}: {reason}; if it is damaged, move it away: the log says whose it is, and other members who"
    )]
    Identity {
        /// The file.
        path: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The data, or the cluster, is run by another protocol. What one has promised means something else to another.
    #[error("{whose} runs {found}, not {asked}; start this member with --consensus {found}")]
    OtherProtocol {
        /// Who says so.
        whose: String,
        /// What it runs.
        found: ProtocolNumber,
        /// What this member would run.
        asked: ProtocolNumber,
    },
    /// The data, or the cluster, is run by a protocol that this program does not have.
    #[error("{whose} runs {found} of althing; start this member with that version")]
    UnknownProtocol {
        /// Who says so.
        whose: String,
        /// What it runs.
        found: ProtocolNumber,
    },
    /// The secret that this member signs with cannot be had.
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
    /// Another initial member has a key that is none.
    #[error(transparent)]
    PeerKey(#[from] consensus::KeyError),
    /// The initial members do not know each other yet.
    #[error(
        "no agreement on keys with {missing}: a cluster whose members may lie is founded by all of them together; start \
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
    /// Times that contradict each other.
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
    /// Nobody can listen there.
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
    /// The log's key is missing, or the log cannot be brought under the current one.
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
    /// A record of the log is whole but not one of ours.
    #[error("the log in {path} holds a record that this program cannot read: {source}")]
    Record {
        /// The directory.
        path: String,
        /// What is wrong with it.
        #[source]
        source: types::WireError,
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
    /// `whose` data or cluster is run by `found`, and this member would run `asked`.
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

/// What a removed member says, in etcd's words.
const MEMBER_REMOVED: &str = "the member has been permanently removed from the cluster";

/// Why a running node ended by itself.
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// It was removed from its cluster.
    #[error("{MEMBER_REMOVED}")]
    Removed,
    /// The log could not be written or synced, so nothing more may be promised.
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
        "the disk that holds {path} is full: {reason}; free space there, then restart: nothing acknowledged is lost"
    )]
    DiskFull {
        /// The directory.
        path: String,
        /// What the disk said.
        reason: String,
    },
    /// The state is not what a majority of the members have.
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
    /// The state is damaged. The next start rebuilds it, so whoever runs the node should start it again at once.
    #[error("the state in {path} is damaged ({reason}); it is rebuilt at the next start")]
    Rebuild {
        /// The directory.
        path: String,
        /// What is damaged.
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
    /// A thread of the node ended by a bug.
    #[error("the {thread} thread panicked; this is a bug, please report it with the lines above")]
    Panic {
        /// Which thread.
        thread: &'static str,
    },
}

/// Why a member could not join.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// Nobody else is named.
    #[error("this member is to join a cluster, and --initial-cluster names none of its members")]
    NobodyToAsk,
    /// Nobody answered.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the given URLs \
         ({tried}); --initial-cluster must name a member that runs and can be reached"
    )]
    NobodyAnswers {
        /// Whom it asked, and what came of it.
        tried: String,
    },
    /// Nobody has added it.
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
    /// It ran before, and its data is gone.
    #[error(
        "member {id} has already been bootstrapped, and its data is not here; \
         remove it and add it again: althing members remove {id}"
    )]
    StartedBefore {
        /// The member.
        id: NodeId,
    },
}

/// An error and its causes in one line.
pub(crate) fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}
