//! An open transaction, as requests see it. Its task does the work, and takes their messages.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use etcd_machine::Caller;
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;
use trace_spans::{Kind, Span};
use transaction_contract::operation::{Operation, Target};
use transaction_contract::participant::{BranchError, ErrorKind, Script};
use transaction_contract::raw_json::Json;
use transaction_contract::xid::Xid;
use types::sync::lock;

use crate::parts::Parts;
use crate::record::{Record, Role};

pub struct Live {
    /// Its state never runs ahead of what is durable.
    record: Mutex<Record>,
    /// Whether the client may be told the outcome.
    is_answerable: watch::Sender<bool>,
    steps: mpsc::Sender<Step>,
    orders: mpsc::Sender<Order>,
    /// The span of the last request about it. It is not stored, so a new leader's calls are traces of their own.
    trace: Mutex<Option<trace_spans::Context>>,
    /// What its `begin` asked for, if it had one.
    pub begun: OnceLock<Begun>,
    /// It was chained to a commit, and no request has named it since.
    is_unused: AtomicBool,
    parts: Mutex<Parts>,
    silence: Mutex<Silence>,
}

/// What another try under the same id goes by, before it takes over.
#[derive(Clone, Copy, Default)]
pub struct Silence {
    /// Since when the transaction has waited for its client's next step.
    pub since: Option<Instant>,
    /// How many attempts at the id have been taken over in a row.
    pub takeovers: u32,
}

/// The part of a `begin` that is not in the record.
#[derive(Clone)]
pub struct Begun {
    pub enlist: Vec<String>,
    pub offer: Vec<String>,
    pub is_voting: bool,
    pub timeout: Duration,
}

/// What a client sends with its request to commit.
#[derive(Default)]
pub struct Commit {
    /// They run first.
    pub operations: Vec<Operation>,
    pub result: Option<Json>,
    /// By the name of their branch.
    pub votes: BTreeMap<String, String>,
}

/// The task's end of a [`Live`].
pub struct Inbox {
    pub steps: mpsc::Receiver<Step>,
    /// Apart from the steps, so that an abort need not wait for a statement.
    pub orders: mpsc::Receiver<Order>,
}

/// What the client of an active transaction asks for.
pub enum Step {
    /// With the caller, if that has joined. The sender is dropped if the transaction ends instead.
    Execute(Vec<Operation>, Option<Caller>, oneshot::Sender<Vec<Json>>),
    /// Adds a branch that the application runs itself.
    Enlist(Target, Role, oneshot::Sender<(Xid, Script)>),
    Commit(Commit),
}

/// An abort by the client, or an operator's intervention.
pub struct Order {
    pub action: Resolution,
    /// Allows what may break atomicity.
    pub force: bool,
    /// For the timeline: "the client" or "an operator".
    pub by: String,
    /// What the client is told, if this aborts the transaction.
    pub reason: BranchError,
    /// An error says why the order was refused.
    pub reply: oneshot::Sender<Result<(), &'static str>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[schemars(inline)]
#[serde(rename_all = "snake_case")]
pub enum Resolution {
    Commit,
    Rollback,
    Forget,
}

impl Live {
    pub fn new(record: Record) -> (Arc<Live>, Inbox) {
        let ((steps, step_inbox), (orders, order_inbox)) = (mpsc::channel(1), mpsc::channel(1));
        let live = Live {
            record: Mutex::new(record),
            is_answerable: watch::Sender::new(false),
            steps,
            orders,
            trace: Mutex::new(trace_spans::current()),
            begun: OnceLock::new(),
            is_unused: AtomicBool::new(false),
            parts: Mutex::default(),
            silence: Mutex::default(),
        };
        (Arc::new(live), Inbox { steps: step_inbox, orders: order_inbox })
    }

    pub fn record(&self) -> MutexGuard<'_, Record> {
        lock(&self.record)
    }

    pub fn parts(&self) -> MutexGuard<'_, Parts> {
        lock(&self.parts)
    }

    pub fn silence(&self) -> MutexGuard<'_, Silence> {
        lock(&self.silence)
    }

    /// A span for a step that the transaction's task takes for the last request.
    pub fn span(&self, record: &Record, name: impl Display) -> Span {
        let mut span = Span::new("coordinator", "step", Kind::Client).below(self.trace().as_ref());
        span.rename(name);
        span.annotate("althing.transaction", &record.id);
        span
    }

    fn trace(&self) -> MutexGuard<'_, Option<trace_spans::Context>> {
        lock(&self.trace)
    }

    /// Does nothing if the transaction is no longer active.
    pub async fn send(&self, step: Step) {
        *self.trace() = trace_spans::current();
        self.steps.send(step).await.ok();
    }

    /// Returns once what the order changes is durable; `None` if the transaction ended first.
    pub async fn order(
        &self,
        action: Resolution,
        force: bool,
        by: String,
    ) -> Option<Result<(), &'static str>> {
        *self.trace() = trace_spans::current();
        let (reply, replied) = oneshot::channel();
        let reason = BranchError::new(ErrorKind::Rejected, format_args!("rolled back by {by}"));
        self.orders.send(Order { action, force, by, reason, reply }).await.ok()?;
        replied.await.ok()
    }

    /// Has the transaction abort, unless it is too late for that.
    pub async fn abort(&self, reason: BranchError) {
        let (by, (reply, _)) = ("the coordinator".to_owned(), oneshot::channel());
        self.orders.send(Order { action: Resolution::Rollback, force: false, by, reason, reply }).await.ok();
    }

    /// Waits until the outcome is durable, and the branches have ended or are late; or until the outcome is overdue and unknown.
    pub async fn answerable(&self) {
        self.is_answerable.subscribe().wait_for(|is_answerable| *is_answerable).await.ok();
    }

    /// Waits until it has left the table of open transactions.
    pub async fn ended(&self) {
        self.orders.closed().await;
    }

    pub fn is_unused(&self) -> bool {
        self.is_unused.load(Ordering::Relaxed)
    }

    pub fn set_unused(&self, is_unused: bool) {
        self.is_unused.store(is_unused, Ordering::Relaxed);
    }

    pub fn is_answerable(&self) -> bool {
        *self.is_answerable.borrow()
    }

    pub fn set_answerable(&self) {
        self.is_answerable.send_replace(true);
    }
}
