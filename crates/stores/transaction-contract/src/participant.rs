//! What the coordinator needs of a database, a keyspace or a service.
//!
//! ```text
//!   Participant::begin ─▶ Branch::execute … ─▶ Branch::prepare ─▶ Branch::finish      at most once each
//!   after any failure or failover:  Participant::finish, until it succeeds
//!   every few seconds:              Participant::prepared, Participant::clean_up, Enlistable::running
//! ```
//!
//! Any of these futures may be dropped at a time-out, and its branch with it.

use std::time::Duration;
use std::{fmt, io};

use atomic_commit::{Outcome, Protocol};
use etcd_machine::Caller;
use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use service_kit::OutboundError;
use tokio::time::Instant;
use transaction_recovery::End;

use crate::address::Kind;
use crate::marker_table::{self, Kept, MarkerTable};
use crate::operation::{Action, Concurrency, Output};
use crate::xid::{TransactionId, Xid};

/// For each call to a participant that is repeated if it fails.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(10);

const MESSAGE_CHARS_MAX: usize = 500;

/// What a database is still good for if it prepares no branch.
pub const LONE_BRANCHES_ONLY: &str =
    "it can only be the sole participant of a transaction, without messages and without enlisting";

/// The answer of a participant.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, BranchError>>;

/// Something that can take part in transactions.
pub trait Participant: Send + Sync {
    /// What an operator has to do before [`check`](Participant::check), if that would stop the database's replication.
    fn harm_to_subscribers(&self) -> Answer<'_, Option<String>> {
        Box::pin(async { Ok(None) })
    }

    /// Checks the settings of a resource that is being added. An error says what to change.
    fn check(&self) -> Answer<'_, Checked> {
        Box::pin(async { Ok(Checked::default()) })
    }

    /// Refuses, before anything runs, what can never work here.
    ///
    /// # Errors
    /// The action or the protocol is not for this kind of participant.
    fn admit(&self, action: &Action, protocol: Protocol) -> Result<(), BranchError>;

    /// Opens a branch. If this fails, nothing is left to finish.
    fn begin<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Box<dyn Branch>>;

    /// The second phase of 3PC. Returns the outcome if the branch has already ended.
    fn pre_commit<'a>(&'a self, _xid: &'a Xid) -> Answer<'a, Option<Outcome>> {
        Box::pin(async { Err(BranchError::new(ErrorKind::Invalid, "it has no pre-committed state")) })
    }

    /// Ends a branch that is in any state, and finds out how it really ended. An error means "ask again".
    fn finish<'a>(&'a self, branch: &'a InDoubt, decision: Outcome) -> Answer<'a, Ending>;

    /// Lists the branches that hold locks until somebody finishes them, whichever cluster started them.
    fn prepared(&self) -> Answer<'_, Vec<Prepared>>;

    /// Removes what was kept to verify the outcome of settled branches, and reports commits that the participant has lost.
    fn clean_up<'a>(&'a self, _ledger: &'a dyn Ledger) -> Answer<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// Connects to its marker table, if it has one.
    fn marker_table(&self) -> Option<Answer<'_, Box<dyn MarkerTable>>> {
        None
    }

    /// What other histories than that of `own_origin` have left of the transactions that `id` covers. It reads no packs, which have no ids.
    fn traces<'a>(&'a self, id: &'a TransactionId, own_origin: u64) -> Answer<'a, Vec<Trace>> {
        Box::pin(async move {
            // In this order, a branch that commits meanwhile is not missed.
            let prepared = self.prepared().await?;
            let committed = match self.marker_table() {
                Some(table) => marker_table::committed(table.await?, id).await?,
                None => Vec::new(),
            };
            let prepared = prepared.into_iter().map(|it| Trace { xid: it.xid, has_committed: false });
            let all = committed.into_iter().map(|xid| Trace { xid, has_committed: true }).chain(prepared);
            Ok(all
                .filter(|it| id.covers(&it.xid.transaction) && it.xid.attempt.origin != own_origin)
                .collect())
        })
    }

    /// The participant as a database, if it is one.
    fn enlistable(&self) -> Result<&dyn Enlistable, BranchError> {
        Err(BranchError::new(ErrorKind::Invalid, "only a database can be enlisted"))
    }
}

/// A database in which applications can prepare branches themselves.
pub trait Enlistable: Sync {
    /// What the application has to run.
    fn script<'a>(&'a self, start: &'a BranchStart) -> Answer<'a, Script>;

    /// The branch's receipt, if it is prepared. Fails if the coordinator would not be allowed to finish it.
    fn confirm<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Option<String>>;

    /// Names the server that the resource leads to now, as [`Script::server`] does.
    fn current_server(&self) -> BoxFuture<'_, Option<String>>;

    /// The receipt of a branch that its application has prepared, if the application's vote has all that it takes.
    fn receipt_in(&self, xid: &Xid, vote: &str) -> Option<String>;

    /// Ends a confirmed branch. After an error the coordinator turns to [`Participant::finish`].
    fn finish_prepared<'a>(&'a self, xid: &'a Xid, decision: Outcome) -> Answer<'a, ()>;

    /// Looks up a branch that has not been confirmed.
    fn standing<'a>(&'a self, xid: &'a Xid) -> Answer<'a, Standing>;

    /// Lists the branches that are open on a connection, whichever cluster started them. Some may have just ended.
    fn running(&self) -> Answer<'_, Vec<Xid>>;

    /// Describes the sessions that run some branch, but no longer tell which. Each keeps its text for as long as that branch runs.
    fn unnamed(&self) -> Answer<'_, Vec<String>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    /// Closes the connection on which a branch is running. A connection that has left the branch is not touched.
    fn end_session<'a>(&'a self, xid: &'a Xid) -> Answer<'a, ()>;
}

/// How far an application has taken an enlisted branch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// It is open on the application's connection, and may hold locks.
    Running,
    /// It waits for the decision.
    Prepared,
    /// A branch that never began counts as rolled back.
    Ended(Ending),
}

/// The statements with which an application runs a branch itself.
#[derive(Serialize, JsonSchema)]
pub struct Script {
    /// The database that they are for.
    pub kind: Kind,
    /// Statements to run before the work. Leave out `BEGIN` if the driver sends its own, but none of the others: they mark the
    /// transaction, so that `check` refuses any other, and so that it can be ended after its time-out.
    pub begin: Vec<String>,
    /// Statements to run just before `prepare`, by a client that has run those of `begin`. They fail if the transaction has ended.
    /// Without them, that goes unnoticed if the driver has begun another.
    pub check: Vec<String>,
    /// Statements to run after the work. The connection is then free, and only the coordinator may finish the branch.
    pub prepare: Vec<String>,
    /// Statements to run instead, to give up. All but the last may fail.
    pub rollback: Vec<String>,
    /// The server outside which these statements fail, if they check that.
    #[serde(skip)]
    pub server: Option<String>,
}

/// What the coordinator knows of one participant's branches.
pub trait Ledger: Sync {
    /// That of this cluster's branches.
    fn origin(&self) -> u64;

    /// Whether no leader will ask how the branch ended.
    fn is_settled(&self, xid: &Xid) -> bool;

    /// That of this leader.
    fn epoch(&self) -> u64;

    /// The rows that a sweep keeps in the place of these settled markers, for a cluster that goes back in time.
    fn rows_to_keep(&self, markers: &[Xid]) -> Vec<String>;

    /// Those of these kept markers that are this cluster's to delete now.
    fn expired(&self, kept: Vec<Kept>) -> Vec<Kept>;

    /// The highest position and stamp that the end of a transaction has so far.
    fn newest_end(&self) -> Result<End, BranchError>;

    /// The committed branches of open transactions, and of those that ended with at least this position and this stamp.
    fn committed_since(&self, since: End) -> Answer<'_, Vec<InDoubt>>;

    /// Durably records that these committed branches are gone.
    fn report_lost(&self, branches: Vec<Xid>) -> Answer<'_, ()>;
}

/// What the check of a new resource found.
#[derive(Default)]
pub struct Checked {
    /// What works, but should be changed.
    pub warnings: Vec<String>,
    /// Whether the server is MySQL, and not MariaDB.
    pub is_mysql: bool,
    /// Whether it is a database whose settings let it prepare branches. That is then tried once.
    pub may_prepare: bool,
    /// Whether PostgreSQL's marker table can be used.
    pub has_markers: bool,
}

/// One transaction's work in one participant.
pub trait Branch: Send {
    /// What [`Participant::finish`] will need besides the xid. It is in every record of the transaction.
    fn receipt(&self) -> Option<String>;

    /// Whether it must be in a durable record before it prepares. If not, the scan finds it, and no record means abort.
    fn needs_record(&self) -> bool {
        true
    }

    /// Announces the actions of one request and whose rights apply to them, so that it can fetch together what they will read.
    fn announce<'a>(&'a mut self, _caller: &'a Caller, _actions: Vec<&'a Action>) -> Answer<'a, ()> {
        Box::pin(async { Ok(()) })
    }

    /// If the last action has made the commit depend on a lock: a future that is ready when that lock is lost.
    fn take_lock_loss(&mut self) -> Option<BoxFuture<'static, BranchError>> {
        None
    }

    /// Takes the application's word that it has prepared the branch, with what its statements have returned.
    fn take_vote(&mut self, _vote: String) {}

    /// Runs an admitted action, and returns what the client is shown. An error aborts the transaction.
    fn execute<'a>(&'a mut self, action: &'a Action) -> Answer<'a, Output>;

    /// Makes the work durable without committing it. An error is a no vote, after which it may still be prepared.
    ///
    /// All branches prepare at the same time, so one that only read must protect its reads until it is finished.
    fn prepare(&mut self) -> Answer<'_, ()>;

    /// Ends the branch, prepared or not. After an error the coordinator turns to [`Participant::finish`].
    fn finish(self: Box<Self>, decision: Outcome) -> Answer<'static, Ending>;

    /// Whether it can commit without preparing, so that [`Participant::finish`] can still tell the outcome from its receipt.
    fn ready_for_one_phase(&mut self) -> Answer<'_, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Commits a branch that is ready for it. After an error it may have committed or not; a keyspace only after `Unavailable`.
    fn commit_in_one_phase(self: Box<Self>) -> Answer<'static, ()> {
        unreachable!("it is never ready for one phase")
    }
}

/// What a branch is told when it opens.
#[derive(Clone, Debug)]
pub struct BranchStart {
    /// Its name.
    pub xid: Xid,
    /// Whose rights apply to keys.
    pub caller: Caller,
    /// The commit protocol.
    pub protocol: Protocol,
    /// The concurrency control for keyspaces.
    pub concurrency: Concurrency,
    /// The transaction's age: smaller is older. A retry keeps that of the first try; `xid` breaks ties.
    pub timestamp: u64,
    /// When the transaction aborts if it is still undecided.
    pub deadline: Instant,
    /// The same for transactions that tend to stall together: those of one user with the same participants.
    pub class: u64,
    /// What a database's branch inserts besides its marker, if the client has chosen the id.
    pub key_rows: Vec<String>,
    /// Whether an application that enlists it runs all its statements, and sends a vote.
    pub is_voting: bool,
}

/// A branch whose [`Branch`] value is gone.
#[derive(Clone, Debug)]
pub struct InDoubt {
    /// Its name.
    pub xid: Xid,
    /// From [`Branch::receipt`]; an orphan has none.
    pub receipt: Option<String>,
    /// Whether it is known to have been prepared.
    pub was_prepared: bool,
}

/// A branch that a participant lists as prepared.
#[derive(Clone, Debug)]
pub struct Prepared {
    /// Its name.
    pub xid: Xid,
    /// For how long, if the participant knows.
    pub age: Option<Duration>,
    /// Why the resource's user could not finish it.
    pub obstacle: Option<String>,
}

/// A branch that is prepared, or has committed.
#[derive(Clone, Debug)]
pub struct Trace {
    /// Its name.
    pub xid: Xid,
    /// Otherwise it is prepared.
    pub has_committed: bool,
}

/// How a branch really ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// All of it took effect.
    Committed,
    /// None of it did.
    RolledBack,
    /// It was rolled back, but some writes remain.
    Mixed,
    /// It is gone, and the participant cannot tell how.
    Unknown,
}

impl From<Outcome> for Ending {
    fn from(outcome: Outcome) -> Ending {
        match outcome {
            Outcome::Commit => Ending::Committed,
            Outcome::Abort => Ending::RolledBack,
        }
    }
}

/// Why a participant did not do what was asked. The message never holds a password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, thiserror::Error)]
#[schemars(rename = "TransactionFailure")]
#[error("{message}")]
pub struct BranchError {
    /// Whether a new try may succeed.
    pub kind: ErrorKind,
    /// For people.
    pub message: String,
    /// The five characters of the SQL standard, if a database gave the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sqlstate: Option<String>,
    /// The lock's name, if a `guard` found that its fence does not hold it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_lock: Option<String>,
    /// Present if a database has refused the transaction, because another one with its id has committed there.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub id_taken: bool,
}

impl From<OutboundError> for BranchError {
    fn from(error: OutboundError) -> BranchError {
        let kind = match error {
            OutboundError::NotAllowed(_) => ErrorKind::Forbidden,
            OutboundError::Url(_) => ErrorKind::Invalid,
            _ => ErrorKind::Unavailable,
        };
        BranchError::new(kind, error)
    }
}

impl From<io::Error> for BranchError {
    fn from(error: io::Error) -> BranchError {
        let is_ours = error.kind() == io::ErrorKind::InvalidInput;
        BranchError::new(if is_ours { ErrorKind::Rejected } else { ErrorKind::Unavailable }, error)
    }
}

/// What a client can do about an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "snake_case")]
pub enum ErrorKind {
    /// The request can never work.
    Invalid,
    /// The user lacks a right, or the address is not allowed.
    Forbidden,
    /// A statement, a row count or a check failed, or somebody asked for the abort.
    Rejected,
    /// It lost against another transaction; a new try may succeed.
    Conflict,
    /// The transaction's time ran out.
    Timeout,
    /// The participant or the coordinator failed; a new try may succeed.
    Unavailable,
}

impl BranchError {
    /// An error of this kind. A long message is cut, because it may quote a client's data and is stored in the record.
    pub fn new(kind: ErrorKind, message: impl fmt::Display) -> BranchError {
        BranchError {
            kind,
            message: message.to_string().chars().take(MESSAGE_CHARS_MAX).collect(),
            sqlstate: None,
            lost_lock: None,
            id_taken: false,
        }
    }

    /// An error of the kind [`ErrorKind::Unavailable`].
    pub fn unavailable(message: impl fmt::Display) -> BranchError {
        BranchError::new(ErrorKind::Unavailable, message)
    }

    /// Whether a database gave the error, with this code.
    pub fn has_sqlstate(&self, state: &str) -> bool {
        self.sqlstate.as_deref() == Some(state)
    }

    /// Says where the error happened.
    pub fn at(self, place: impl fmt::Display) -> BranchError {
        let message = BranchError::new(self.kind, format_args!("{place}: {}", self.message)).message;
        BranchError { message, ..self }
    }
}

/// Turns a panic in a call to a participant, such as one in a database's driver, into an error.
pub async fn guarded<T>(call: Answer<'_, T>) -> Result<T, BranchError> {
    crate::panics::contain("call to a participant", call).await.map_err(BranchError::unavailable)?
}

/// The same, and gives up after [`CALL_TIMEOUT`].
pub async fn within_timeout<T>(
    call: impl Future<Output = Result<T, BranchError>> + Send,
) -> Result<T, BranchError> {
    let late = || BranchError::new(ErrorKind::Unavailable, format_args!("no answer within {CALL_TIMEOUT:?}"));
    tokio::time::timeout(CALL_TIMEOUT, guarded(Box::pin(call))).await.unwrap_or_else(|_| Err(late()))
}
