//! A transaction from its beginning to its commit.

use std::collections::BTreeMap;
use std::time::Duration;
use std::{fmt, mem};

use ring::digest::{SHA256, digest};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::branch::{Branch, Script};
use super::heartbeat::Heartbeat;
use super::nesting;
use super::outcome::{self, Outcome, Summary, ending};
use super::steps::Steps;
use super::write::{Key, Message, Write, batches};
use crate::background::{BoxFuture, Cleanup, tracked};
use crate::client::Client;
use crate::error::{Error, Result};
use crate::lock::Lock;
use crate::request::{ANSWER_TIMEOUT, Failure, Request, Timing};

impl Client {
    /// Begins a [`Transaction`], which commits independently of any other.
    ///
    /// # Errors
    /// [`Error::Refused`] or [`Error::Unavailable`]. [`Error::Invalid`] in the work of [`Begin::transact`] or [`Begin::once`], unless
    /// it runs [`outside`](crate::outside).
    pub fn begin(&self) -> Begin {
        Begin { client: self.clone(), timeout: Duration::from_secs(30), id: None, fingerprint: None }
    }
}

/// A request for a [`Transaction`], from [`Client::begin`]. Set its options, and await it.
#[derive(Clone, Debug)]
#[must_use = "nothing begins until this is awaited"]
pub struct Begin {
    pub(super) client: Client,
    timeout: Duration,
    id: Option<String>,
    /// A digest, in hexadecimal.
    fingerprint: Option<String>,
}

impl Begin {
    /// Aborts the transaction if it is undecided after this long; by default 30 seconds, and at most 5 minutes.
    pub fn timeout(self, timeout: Duration) -> Begin {
        Begin { timeout, ..self }
    }

    /// Lets at most one transaction with this id commit, so that it is safe to begin again after [`Error::OutcomeUnknown`].
    ///
    /// Beginning waits for an attempt that still runs, and fails with [`Error::AlreadyCommitted`] after one that has committed.
    pub fn id(self, id: impl Into<String>) -> Begin {
        Begin { id: Some(id.into()), ..self }
    }

    /// Describes the work. A transaction that has the same [id](Self::id) and another fingerprint is refused.
    pub fn fingerprint(self, work: impl AsRef<[u8]>) -> Begin {
        let hex = digest(&SHA256, work.as_ref()).as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        Begin { fingerprint: Some(hex), ..self }
    }

    fn path(&self) -> String {
        let mut path = "transactions/begin?votes".to_owned();
        let offers = self.client.recent_resources().offers();
        if !offers.is_empty() {
            path += &format!("&offer={offers}");
        }
        if let (Some(_), Some(fingerprint)) = (&self.id, &self.fingerprint) {
            path += &format!("&fingerprint={fingerprint}");
        }
        path
    }

    async fn start(self) -> Result<Transaction> {
        let path = self.path();
        let Begin { client, timeout, id: own_id, .. } = self;
        let timeout_ms = u64::try_from(timeout.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX);
        let mut begin = Request::post(&path, &json!({"timeout_ms": timeout_ms, "id": own_id}));
        if own_id.is_some() {
            // A healthy member is silent while it waits for another attempt.
            begin.timing = Timing::Within(ANSWER_TIMEOUT);
        }
        let Begun { id, offered } =
            client.call(&begin).await.map_err(|failure| match (&own_id, failure) {
                // An earlier transaction with this id may have committed.
                (Some(id), Failure::Unanswered(error @ Error::Unavailable { .. })) => {
                    Error::unknown(id, error)
                }
                (Some(id), failure) => ending(id, &failure).unwrap_or_else(|| failure.into()),
                (None, failure) => failure.into(),
            })?;
        let mut steps = Steps::new(client, id, String::new(), Instant::now() + timeout);
        steps.own_id = own_id;
        steps.offers = offered;
        Ok(Transaction::new(steps))
    }
}

impl IntoFuture for Begin {
    type Output = Result<Transaction>;
    type IntoFuture = BoxFuture<'static, Result<Transaction>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            // Before `tracked`, which may go on in another task.
            nesting::check_is_outside()?;
            tracked(self.client.clone(), self.start()).await
        })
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
    /// What the commit stores for a repetition.
    pub(super) result: Option<Value>,
    _heartbeat: Option<Heartbeat>,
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
    /// Otherwise as for [`get`](Self::get).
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
        let used = self.branches.iter().map(|it| it.resource().to_owned()).collect();
        let votes = self.prepare().await?;
        let Steps { client, id, .. } = &self.steps;
        client.recent_resources().add(used);
        let mut body = json!({"votes": votes, "unused": self.steps.unused()});
        if let Some(result) = self.result.take() {
            body["result"] = result;
        }
        let answer = client.call::<Summary>(&outcome::step(id, "commit", &body)).await;
        // Even a refusal may follow a try that went through.
        let summary = answer
            .map_err(|it| self.steps.ending(&it).unwrap_or_else(|| Error::unknown(id, Error::from(it))))?;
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
            abort: Cleanup::new(&steps.client, steps.abort_request()),
            _heartbeat: steps.own_id.is_some().then(|| Heartbeat::start(&steps)),
            steps,
            writes: Vec::new(),
            branches: Vec::new(),
            savepoint_depth: 0,
            result: None,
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

    /// Returns the votes, by the names of their branches.
    pub(super) async fn prepare(&mut self) -> Result<BTreeMap<String, String>> {
        self.send_writes().await?;
        let mut votes = BTreeMap::new();
        for branch in mem::take(&mut self.branches) {
            let (xid, text) = self.steps.sql(branch.prepare()).await?;
            votes.insert(xid, text);
        }
        Ok(votes)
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
struct Begun {
    id: String,
    #[serde(default)]
    offered: Vec<Script>,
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
