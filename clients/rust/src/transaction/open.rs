//! A transaction from its beginning to its commit.

use std::time::Duration;
use std::{fmt, mem};

use serde::Deserialize;
use serde_json::{Value, json};

use super::branch::Branch;
use super::outcome::{self, Outcome, Summary, ending};
use super::steps::Steps;
use super::write::{Key, Message, Write, batches};
use crate::background::{BoxFuture, Cleanup, tracked};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::lock::Lock;
use crate::request::{Failure, Request};

impl Client {
    /// Begins a [`Transaction`]. It is independent of any other that this task has open.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Unavailable`].
    pub fn begin(&self) -> Begin {
        Begin { client: self.clone(), timeout: Duration::from_secs(30), id: None }
    }
}

/// A request for a [`Transaction`], from [`Client::begin`]. Set its options, and await it.
#[derive(Clone, Debug)]
#[must_use = "nothing begins until this is awaited"]
pub struct Begin {
    pub(super) client: Client,
    timeout: Duration,
    id: Option<String>,
}

impl Begin {
    /// Aborts the transaction if it is undecided after this long; by default 30 seconds, and at most 5 minutes.
    pub fn timeout(self, timeout: Duration) -> Begin {
        Begin { timeout, ..self }
    }

    /// Lets at most one transaction with this id commit, so that it is safe to begin again after [`Error::OutcomeUnknown`].
    ///
    /// Beginning aborts an undecided transaction with this id, and fails with [`Error::AlreadyCommitted`] after one that has committed.
    pub fn id(self, id: impl Into<String>) -> Begin {
        Begin { id: Some(id.into()), ..self }
    }

    async fn start(self) -> Result<Transaction> {
        let Begin { client, timeout, id: own_id } = self;
        let timeout_ms = u64::try_from(timeout.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        let begin = Request::post("transactions/begin", &json!({"timeout_ms": timeout_ms, "id": own_id}));
        let (Summary { id, .. }, sent) =
            client.call_timed(&begin).await.map_err(|failure| match (own_id, failure) {
                (Some(id), Failure::Refused(refusal)) if refusal.code == "already_committed" => {
                    Error::AlreadyCommitted { id }
                }
                (Some(id), Failure::Refused(refusal)) if refusal.code == "heuristic" => {
                    Error::HeuristicDamage { id }
                }
                // An earlier transaction with this id may have committed.
                (Some(id), Failure::Unanswered(error @ Error::Unavailable { .. })) => {
                    Error::unknown(&id, error)
                }
                (_, failure) => failure.into(),
            })?;
        Ok(Transaction::new(Steps::new(client, id, String::new(), sent + timeout)))
    }
}

impl IntoFuture for Begin {
    type Output = Result<Transaction>;
    type IntoFuture = BoxFuture<'static, Result<Transaction>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(tracked(self.client.clone(), self.start()))
    }
}

/// Changes keys and databases, and publishes messages: all of it, or none. Dropping it aborts it.
///
/// Keys are serializable, with optimistic concurrency control. Writes and messages stay in this process until the
/// [commit](Self::commit), which reports their errors. Once a method has failed or been cancelled, the transaction cannot commit.
///
/// To let a function take part, pass it `&mut Transaction`. To go on after that function has failed, pass it a
/// [savepoint](Self::savepoint).
///
/// ```no_run
/// use althing_client::{Client, Message, Result};
///
/// async fn book(client: &Client, seat: &str, guest: &str) -> Result<bool> {
///     let mut tx = client.begin().await?;
///     if tx.get(seat).await?.is_some() {
///         return Ok(false);
///     }
///     tx.put(seat, guest);
///     tx.publish(Message::list("tickets", seat));
///     tx.commit().await?;
///     Ok(true)
/// }
/// ```
///
/// [`Begin::transact`] also repeats the work after a conflict.
#[must_use = "dropping a transaction aborts it"]
pub struct Transaction {
    pub(super) steps: Steps,
    pub(super) writes: Vec<Write>,
    pub(super) branches: Vec<Branch>,
    /// How many savepoints are open.
    pub(super) savepoint_depth: usize,
    pub(super) abort: Cleanup,
    /// Of the messages that have been sent.
    message_ids: Vec<String>,
}

/// The result of [`Transaction::commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Committed {
    /// Whether every participant has applied the commit yet. One that is down applies it when it returns.
    pub finished: bool,
    /// The ids that receivers get with the messages, in the order of publishing.
    pub message_ids: Vec<String>,
}

impl Transaction {
    /// Names the transaction for [`Client::resolve`] and `althing tx show`.
    pub fn id(&self) -> &str {
        &self.steps.id
    }

    /// Reads a key, or this transaction's own write to it. The commit fails if a key that it has read changes first.
    ///
    /// # Errors
    /// [`Error::Aborted`] or [`Error::Refused`].
    pub async fn get(&mut self, key: impl Into<Key>) -> Result<Option<String>> {
        self.steps.check()?;
        let key = self.qualify(key.into());
        for write in self.writes.iter().rev() {
            match write {
                Write::Put(written, value) if *written == key => return Ok(Some(value.clone())),
                Write::Delete(deleted) if *deleted == key => return Ok(None),
                _ => {}
            }
        }
        self.read(key.read()).await
    }

    /// Writes a key at the commit.
    pub fn put(&mut self, key: impl Into<Key>, value: impl Into<String>) {
        self.write(Write::Put(self.qualify(key.into()), value.into()));
    }

    /// Deletes a key at the commit.
    pub fn delete(&mut self, key: impl Into<Key>) {
        self.write(Write::Delete(self.qualify(key.into())));
    }

    /// Delivers a message if and only if the transaction commits, even if this process dies right after.
    pub fn publish(&mut self, message: Message) {
        self.write(Write::Publish(message));
    }

    /// Lets the transaction commit only while `lock` is held, however long this process pauses.
    ///
    /// The lock passes on only after every database has applied the commit, so the next holder sees all of it.
    ///
    /// # Errors
    /// [`Error::LockLost`] if the lock is lost already; a later loss aborts the commit with a [conflict](crate::AbortKind::Conflict).
    /// [`Error::Refused`] below cluster version 5. Otherwise as for [`get`](Self::get).
    pub async fn guard(&mut self, lock: &Lock) -> Result<()> {
        self.read(json!({"keyspace": lock.keyspace(), "guard": lock.name(), "fence": lock.fence()}))
            .await
            .map(drop)
    }

    /// Commits everywhere or nowhere.
    ///
    /// # Errors
    /// After [`Error::OutcomeUnknown`], call [`Client::resolve`]. [`Error::HeuristicDamage`] needs an operator.
    /// After any other error, nothing has taken effect.
    ///
    /// # Cancel safety
    /// Dropping the future aborts the transaction, but the cluster may have decided to commit by then. If you may cancel it,
    /// keep the [`id`](Self::id) for [`Client::resolve`].
    pub async fn commit(mut self) -> Result<Committed> {
        self.prepare().await?;
        let Steps { client, id, .. } = &self.steps;
        let answer = client.call::<Summary>(&outcome::step(id, "commit", &json!({}))).await;
        // Even a refusal may follow a try that went through.
        let summary =
            answer.map_err(|it| ending(id, &it).unwrap_or_else(|| Error::unknown(id, Error::from(it))))?;
        if summary.outcome()? != Outcome::Committed {
            return Err(Error::unknown(id, "the answer to the commit contradicts its status"));
        }
        self.abort.disarm();
        Ok(Committed { finished: summary.finished, message_ids: self.message_ids })
    }

    /// Aborts as dropping does, and waits for the cluster's answer.
    ///
    /// It cannot fail, because a transaction that is never asked to commit times out.
    pub async fn abort(self) {
        drop(self.branches);
        if let Err(error) = self.abort.run().await {
            tracing::debug!(transaction = self.steps.id, ?error, "the abort is not confirmed");
        }
    }

    pub(super) fn new(steps: Steps) -> Transaction {
        Transaction {
            abort: Cleanup::new(&steps.client, steps.request("abort", &json!({}))),
            steps,
            writes: Vec::new(),
            branches: Vec::new(),
            savepoint_depth: 0,
            message_ids: Vec::new(),
        }
    }

    pub(super) async fn send_writes(&mut self) -> Result<()> {
        self.steps.check()?;
        for batch in batches(mem::take(&mut self.writes)) {
            let request = Request { is_repeatable: false, ..self.operations(&batch) };
            let answer: Results<Vec<Output>> = self.steps.call(request).await?;
            self.message_ids.extend(answer.results.into_iter().filter_map(|it| it.message_id));
        }
        Ok(())
    }

    pub(super) async fn prepare(&mut self) -> Result<()> {
        self.send_writes().await?;
        for branch in mem::take(&mut self.branches) {
            self.steps.sql(branch.prepare()).await?;
        }
        Ok(())
    }

    /// Unlike a write, a read does no harm if it runs twice, so it can fail over.
    async fn read(&mut self, operation: Value) -> Result<Option<String>> {
        let Results::<[Output; 1]> { results: [output] } =
            self.steps.call(self.operations(&[operation])).await?;
        Ok(output.value)
    }

    fn write(&mut self, write: Write) {
        self.writes.push(write);
        self.branches.iter_mut().for_each(Branch::note_write);
    }

    fn operations(&self, operations: &[Value]) -> Request {
        self.steps.request("operations", &json!({"operations": operations}))
    }

    fn qualify(&self, key: Key) -> Key {
        key.or_in(self.steps.client.keyspace())
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").field("id", &self.id()).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct Results<T> {
    results: T,
}

#[derive(Deserialize)]
struct Output {
    value: Option<String>,
    message_id: Option<String>,
}
