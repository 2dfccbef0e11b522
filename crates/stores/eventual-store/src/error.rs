//! Why a request fails, and why a replica stops.

use std::io;
use std::path::PathBuf;

use anti_entropy::{RequestError, StoreError};
use tokio::sync::mpsc::UnboundedSender;

/// Why a keyspace cannot be used now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// There is no keyspace of that name, or it has another model.
    #[error("there is no keyspace {0:?} with the model eventual")]
    NotEventual(String),
    /// Another member may serve it.
    #[error("keyspace {name:?} is not available on this member: {reason}")]
    Unavailable {
        /// The keyspace.
        name: String,
        /// Why.
        reason: &'static str,
    },
}

/// Why a request failed. Only after [`is_unknown`](Error::is_unknown) may it have taken effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The core refused it, or did not reach its quorum.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The update would add data.
    #[error("most members hold more of the keyspace than its quota of {0} bytes allows")]
    NoSpace(u64),
    /// The update would add data to a disk that is nearly full.
    #[error(transparent)]
    Shortage(#[from] budget::Shortage),
    /// Another member would serve it.
    #[error(transparent)]
    Withdrawn(#[from] budget::withdrawal::Withdrawn),
    /// The request needs members that do not answer.
    #[error("no answer from {}", .0.join(", "))]
    Unreachable(Vec<String>),
    /// It is an update, and the cluster is a mirror.
    #[error("{}", node::ProposeError::ReadOnly)]
    ReadOnly,
    /// It sets a time to live, and this member has not heard the clocks of a majority since it started.
    #[error(
        "this member cannot set a time to live until it has compared its clock with a majority of the members"
    )]
    UncheckedClock,
    /// The replica stopped before it answered, or did not answer in time.
    #[error("the keyspace is stopping or stalled on this member; a write may still take effect")]
    Stopped,
}

impl Error {
    /// Whether an update may have taken effect.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Error::Stopped | Error::Request(RequestError::Unknown { .. }))
    }
}

/// Why a replica, or the task that runs them all, has stopped.
#[derive(Debug, thiserror::Error)]
#[error("the eventual keyspace in {} cannot go on", path.display())]
pub struct Failure {
    /// The directory of the keyspace, or of all of them.
    pub path: PathBuf,
    /// What happened.
    #[source]
    pub fault: Fault,
}

/// What went wrong in a keyspace.
#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// A directory, a file, a thread or a descriptor was refused.
    #[error(transparent)]
    System(#[from] io::Error),
    /// The log's directory cannot be used.
    #[error(transparent)]
    Directory(#[from] disk::OpenDiskError),
    /// The log cannot be opened.
    #[error("cannot open its log")]
    OpenLog(#[from] disk::OpenKeyedLogError),
    /// The log cannot be written.
    #[error(transparent)]
    WriteLog(#[from] storage::WriteLogError),
    /// Writes that may have been acknowledged cannot be replayed.
    #[error("write {0} is damaged or missing in its log")]
    LostWrite(u64),
    /// The state is there without the log, which had the latest writes.
    #[error("its log is missing, and its state lacks the latest writes")]
    LostLog,
    /// The engine failed, or holds something that cannot be decoded.
    #[error(transparent)]
    State(#[from] StoreError),
    /// The catalog describes it in a way that this program does not understand.
    #[error("{0}")]
    Definition(String),
    /// One of our own invariants does not hold.
    #[error("{0}; this is a bug, please report it")]
    Invariant(types::BrokenInvariant),
    /// One of its threads panicked for another reason.
    #[error("a thread panicked")]
    Panic,
}

impl Failure {
    /// The fault with its causes, and what to do about damage.
    pub(crate) fn describe(&self) -> String {
        let advice = "; move that directory away, and the member copies its keys from the other replicas";
        types::with_sources(self) + if self.fault.is_damage() { advice } else { "" }
    }
}

impl Fault {
    /// Whether the files are damaged, so that a restart will not help.
    pub fn is_damage(&self) -> bool {
        match self {
            Fault::State(StoreError::Engine(error)) => disk::is_damage(error),
            Fault::State(StoreError::Damaged(_))
            | Fault::LostWrite(_)
            | Fault::LostLog
            | Fault::OpenLog(disk::OpenKeyedLogError::Log(storage::OpenLogError::Lost { .. })) => true,
            _ => false,
        }
    }
}

impl From<storage::EngineError> for Fault {
    fn from(error: storage::EngineError) -> Fault {
        Fault::State(error.into())
    }
}

/// Where any thread of a keyspace reports a fault.
#[derive(Clone)]
pub(crate) struct FaultCell {
    pub(crate) path: PathBuf,
    pub(crate) failures: UnboundedSender<Failure>,
}

impl FaultCell {
    pub(crate) fn set(&self, fault: Fault) {
        self.failures.send(Failure { path: self.path.clone(), fault }).ok(); // or the process is ending already
    }
}
