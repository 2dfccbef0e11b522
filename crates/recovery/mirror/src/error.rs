//! Why a mirror's work has failed, and how the HTTP API reports that.

use std::io;

use http::StatusCode;
use keyspaces::export::pages::PageError;
use keyspaces::fork::HistoryId;
use keyspaces::{KeyspaceError, RELAY, Version};
use recovery_core::mirror::{PromoteRefusal, Shard, StartRefusal, YieldRefusal};
use report::failure::Failure;
use service_kit::{ApiError, OutboundError};
use timeline::time;
use types::WireError;
use types::with_sources;

use crate::api::UNSAVED;
use crate::protocol::DIVERGED;
use crate::step::StepError;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Another attempt would get the same answer.
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error("{url}")]
    Peer { url: String, source: PeerError },
    #[error(transparent)]
    Answer(#[from] AnswerError),
    #[error("{}{}", .0.what(), .0.advice().map(|advice| format!(" ({advice})")).unwrap_or_default())]
    Archive(Failure),
    #[error("a message of a mirror cannot be decoded")]
    Undecodable(#[from] WireError),
    #[error("the cluster's role has changed meanwhile; see `althing mirror status`")]
    RoleChanged,
    #[error("group 0 is not available")]
    Barrier(#[source] node::ReadError),
    #[error("cannot store the cluster's role")]
    StoreRole(#[source] node::ProposeError),
    #[error(transparent)]
    Keyspaces(#[from] KeyspaceError),
    #[error("cannot create the source's keyspaces")]
    Conform(#[source] KeyspaceError),
    #[error(transparent)]
    Relay(#[from] RelayError),
    #[error("shard {shard} {cause}")]
    Step { shard: Shard, cause: StepError },
    #[error("keyspace {keyspace} has not started")]
    NotStarted { keyspace: String },
    #[error("keyspace {keyspace} has been replaced")]
    Replaced { keyspace: String },
    #[error("cannot compare keyspace {keyspace}")]
    Page { keyspace: String, source: PageError },
    #[error("a member of the source does not answer for keyspace {keyspace}")]
    IncompletePage { keyspace: String },
    #[error(
        "the archive has an older copy of keyspace {keyspace} than this mirror, so the mirror keeps its data"
    )]
    OlderCopy { keyspace: String },
    #[error(
        "the source writes faster than the mirror follows, so a switchover would pause writes for over {round_seconds} s; reduce the \
         writes, and try again"
    )]
    FallsBehind { round_seconds: u64 },
    #[error("member {member} has not confirmed the freeze, and may take writes to leaderless keyspaces")]
    Unsettled { member: String, source: Option<replica_reader::CallError> },
    #[error(transparent)]
    Replicas(#[from] replica_reader::NoAnswer),
    #[error("cannot read a checkpoint")]
    Checkpoint(#[source] io::Error),
    #[error("a digest was lost")]
    DigestLost(#[source] replica_reader::CallError),
    #[error("the source cannot take a cut now")]
    Cut(#[from] replica_reader::CutError),
    #[error("the source's cut lacks shard {0}, whose leader has not answered")]
    IncompleteCut(Shard),
    #[error("an entry of the source cannot be decoded")]
    UndecodableEntry,
    #[error("a backup is being restored into the source")]
    Restoring,
    #[error("the source is still creating keyspace {keyspace}; wait until it is ready, or delete it")]
    BeingCreated { keyspace: String },
    #[error("the list of mirrors cannot be decoded")]
    UndecodableFollowers(#[source] serde_json::Error),
    #[error("the source's last fork cannot be decoded")]
    UndecodableFork(#[source] serde_json::Error),
    #[error("the cluster at the mirror's address is another one")]
    Stranger,
    #[error(
        "the mirror has gone on to another history: make sure that it takes no writes, and use --force here"
    )]
    OutcomeForgotten,
    #[error("the cluster there is being promoted")]
    BeingPromoted,
    #[error("the other cluster was promoted too, and both take writes: stop one of them")]
    BothPromoted,
}

/// Why a request of an operator or of the other cluster is not carried out.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("a mirror and its source cannot run PBFT")]
    Unsupported,
    #[error("{}", describe_start(.0))]
    Start(StartRefusal),
    #[error("cannot use the source")]
    UnusableSource(#[source] Box<Error>),
    #[error("{}", describe_promote(.0))]
    Promote(PromoteRefusal),
    #[error("{} ({})", PromoteRefusal::SourceSilent, with_sources(.0))]
    SourceSilent(Box<Error>),
    #[error(transparent)]
    Yield(YieldRefusal),
    #[error("the source could not follow this cluster afterwards")]
    CannotFollowBack(#[source] Box<Error>),
    #[error(
        "the source could not follow this cluster afterwards: its --advertise-client-urls lead to another cluster"
    )]
    MisleadingUrls,
    #[error("the cluster there is no longer the primary")]
    NoLongerPrimary,
    #[error("the source has become a mirror itself")]
    SourceFollows,
    #[error("the cluster there has another history: it was rebuilt, restored or promoted")]
    OtherHistory,
    #[error("the source has version {0}: upgrade this cluster, and finalize that")]
    NewerSource(Version),
    #[error("the source has lost entries that the mirror has")]
    EntriesLost,
    #[error("a repair has replaced entries that the mirror has")]
    EntriesReplaced,
    #[error("the source has the history {own}, which may lack entries of the mirror's history {mirror}")]
    Forked { own: HistoryId, mirror: HistoryId },
    #[error("keyspace {keyspace} has the model {model}, which cannot be mirrored")]
    UnmirrorableModel { keyspace: String, model: String },
    #[error(
        "ACLs may protect the keys of keyspace {keyspace}, so a mirror needs a login: run `althing auth enable` at the source, or start its \
         members with --allow-anonymous-backups"
    )]
    LoginNeeded { keyspace: String },
    #[error("a mirror needs the name of keyspace {RELAY}")]
    RelayNameTaken,
    #[error("only a mirror that follows a running cluster can compare digests")]
    NothingToCompare,
    #[error("this cluster has no mirror {0}; `althing mirror status` lists them")]
    UnknownFollower(String),
    #[error("mirror {0} still follows this cluster: stop its members first")]
    FollowerAlive(String),
    #[error("{0}")]
    Invalid(&'static str),
}

/// Why one member of the other cluster has not answered a call.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerError {
    #[error("it is no valid URL")]
    InvalidUrl(#[source] http::Error),
    #[error(transparent)]
    Unreachable(OutboundError),
    #[error("no answer")]
    Silent,
    /// It cannot serve now, for this reason.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    Refused(String),
    /// It lacks entries that this mirror has.
    #[error("{0}")]
    Diverged(String),
    #[error("it answers with status {}: it is no Althing cluster, or an older one", .0.as_u16())]
    Foreign(StatusCode),
}

/// Why there is no usable answer from the other cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AnswerError {
    #[error("the other cluster has no URL")]
    NoUrl,
    #[error("the other cluster has not answered in time")]
    TimedOut,
    #[error("the other cluster has stopped sending")]
    Stalled,
    #[error("the other cluster's answer has broken off")]
    BrokenOff(#[source] Option<OutboundError>),
    #[error("the other cluster's answer was damaged on its way")]
    Damaged,
    #[error("the other cluster has sent a message of {0} bytes, which is too long")]
    TooLong(usize),
}

/// Why the relay log cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RelayError {
    #[error("keyspace {RELAY} does not run on this member")]
    Absent,
    #[error("keyspace {RELAY} was created, and starts once every member is up")]
    NotStarted,
    #[error("this member's replica of the relay log has failed")]
    Failed,
    #[error("the relay log is not available")]
    Barrier(#[source] node::ReadError),
    #[error("cannot read the relay log")]
    Read(#[source] etcd_machine::ReadError),
    #[error("the relay log has a row that is damaged, or of a newer version")]
    Undecodable(#[source] WireError),
    #[error("cannot write to the relay log")]
    Write(#[source] node::ProposeError),
    #[error("the relay log has refused a write")]
    Refused(#[source] etcd_machine::KvError),
    #[error("another member has written to the relay log")]
    Overtaken,
    #[error("the relay log belongs to another source")]
    OtherSource,
    #[error("the relay log has no room")]
    NoRoom(#[source] budget::Shortage),
}

impl Error {
    /// Whether this cluster or the other has said no, so that an attempt at another member or a moment later is of no use.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Error::Refused(_) | Error::Undecodable(_) => true,
            Error::Peer { source, .. } => {
                !matches!(source, PeerError::Unreachable(_) | PeerError::Silent | PeerError::Unavailable(_))
            }
            _ => false,
        }
    }

    /// Whether the source lacks entries that this mirror has.
    pub(crate) fn is_divergence(&self) -> bool {
        matches!(self, Error::Peer { source: PeerError::Diverged(_), .. })
    }

    /// Whether a group has declined a step. Only an upgrade or a new copy ends that.
    pub(crate) fn is_declined_step(&self) -> bool {
        matches!(self, Error::Step { cause: StepError::Declined(_), .. })
    }

    /// One line, with all causes.
    pub(crate) fn describe(&self) -> String {
        with_sources(self)
    }
}

impl From<StartRefusal> for Error {
    fn from(refusal: StartRefusal) -> Error {
        Refusal::Start(refusal).into()
    }
}

impl From<PromoteRefusal> for Error {
    fn from(refusal: PromoteRefusal) -> Error {
        Refusal::Promote(refusal).into()
    }
}

impl From<YieldRefusal> for Error {
    fn from(refusal: YieldRefusal) -> Error {
        Refusal::Yield(refusal).into()
    }
}

/// The other cluster's 401 or 403 becomes a 409, so that it does not look as if this one had refused the operator's login.
impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        use StartRefusal::{MixedAddresses, NoSource, UnsavedCopy, UnsavedWrites};
        let message = error.describe();
        match error {
            Error::Refused(Refusal::Unsupported) => {
                ApiError::new(StatusCode::PRECONDITION_FAILED, "not_upgraded", message)
            }
            Error::Refused(Refusal::Start(UnsavedWrites { .. } | UnsavedCopy)) => {
                ApiError::new(StatusCode::CONFLICT, UNSAVED, message)
            }
            Error::Refused(Refusal::EntriesLost | Refusal::EntriesReplaced | Refusal::Forked { .. }) => {
                ApiError::new(StatusCode::CONFLICT, DIVERGED, message)
            }
            Error::Refused(Refusal::Start(NoSource | MixedAddresses) | Refusal::Invalid(_))
            | Error::Undecodable(_) => ApiError::invalid(message),
            Error::Refused(Refusal::LoginNeeded { .. }) => ApiError::denied(message),
            Error::Refused(Refusal::UnknownFollower(_)) => ApiError::not_found(message),
            _ if error.is_refusal() => ApiError::conflict(message),
            _ => ApiError::unavailable(message),
        }
    }
}

/// Adds the time, which the core cannot format.
fn describe_start(refusal: &StartRefusal) -> String {
    match refusal {
        StartRefusal::UnsavedWrites { since_ms: Some(since_ms) } => format!(
            "the writes after {} may be only in this cluster, and a new copy would delete them",
            time::format(*since_ms)
        ),
        _ => refusal.to_string(),
    }
}

/// Likewise.
fn describe_promote(refusal: &PromoteRefusal) -> String {
    match refusal {
        PromoteRefusal::AlreadyApplied { complete_ms } => {
            format!("the mirror has already applied the writes up to {}", time::format(*complete_ms))
        }
        _ => refusal.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_reaches_the_caller_with_its_code_and_every_cause() {
        let peer = |source| Error::Peer { url: "https://east".to_owned(), source };
        let expired = PeerError::Unreachable(OutboundError::Exchange("certificate expired".to_owned()));
        let cases = [
            (Refusal::UnusableSource(Box::new(peer(expired))).into(), "conflict", "certificate expired"),
            (
                peer(PeerError::Refused("wrong password".to_owned())),
                "conflict",
                "https://east: wrong password",
            ),
            (peer(PeerError::Silent), "unavailable", "https://east: no answer"),
            (
                RelayError::Write(node::ProposeError::Busy).into(),
                "unavailable",
                "relay log: too many requests",
            ),
            (StartRefusal::UnsavedWrites { since_ms: Some(0) }.into(), UNSAVED, "after 1970-01-01"),
            (Refusal::EntriesLost.into(), DIVERGED, "lost entries"),
        ];
        for (error, code, cause) in cases {
            let answer = ApiError::from(error);
            assert!(answer.code == code && answer.message.contains(cause), "{answer:?}");
        }
    }
}
