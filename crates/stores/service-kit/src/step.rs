//! One step of a service is one log entry.
//!
//! ```text
//!   plan on the applied state ──a write──▶ one entry that compares and writes ──it holds──▶ the answer
//!        ▲        │ no write                        │ a comparison fails
//!        │        ▼                                 │
//!        └── a barrier, once ◀──────────────────────┘ (the failed entry was the barrier)
//! ```
//!
//! Invariants:
//! - Validated     A write's comparisons cover all that its plan has read. Each plan must see to that.
//! - FreshRefusal  A result without a write comes from a state that has every write acknowledged before the step began.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{KvError, LeasedTxn, Revision, TxnRequest};
use futures_util::future::BoxFuture;
use sim_hooks::{planted, reached};
use tokio::sync::{Mutex as Turns, OwnedMutexGuard};
use tokio::time::Instant;
use types::sync::lock;

use crate::error::StoreError;
use crate::store::Store;

/// How long a step is planned again after conflicts.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);
/// After so many conflicts, this process's writers of the row take turns. The first conflict may only show that the plan was stale.
const CONFLICTS_BEFORE_QUEUE: u64 = 2;
const BACKOFF_MS_MAX: u64 = 50;

sim_hooks::process_local! {
    static CONTENDED_ROWS: Mutex<BTreeMap<Bytes, Arc<Turns<()>>>> = Mutex::new(BTreeMap::new());
}

/// What a plan has decided.
#[derive(Debug)]
pub enum Step<T> {
    /// Commit this, and answer `T` if its comparisons hold.
    Write(TxnRequest, T),
    /// The same, with new leases. The plan is also made again if one of them exists, or if another lease is missing.
    Leased(LeasedTxn, T),
    /// Nothing is to be written.
    Answer(T),
}

/// A step on a service's own copy of its rows. [`Store::step`] is the short form for rows that are read from the store.
pub trait Planner: Send {
    /// Why the step fails.
    type Error: From<StoreError> + Send;

    /// Plans on the local state, and keeps the plan. Returns the row that its writers contend for, or `None` if it writes nothing.
    fn plan(&mut self) -> Result<Option<Bytes>, Self::Error>;

    /// Brings the local state up to every acknowledged write.
    fn catch_up(&mut self) -> BoxFuture<'_, Result<(), Self::Error>>;

    /// Proposes the plan, and tells whether its comparisons held. If they did not, the local state has caught up.
    fn commit(&mut self) -> BoxFuture<'_, Result<bool, Self::Error>>;
}

/// Plans and commits until the last plan is the step's result. `is_fresh`: the caller has just caught up.
pub async fn run_step<E: From<StoreError> + Send>(
    planner: &mut dyn Planner<Error = E>,
    mut is_fresh: bool,
) -> Result<(), E> {
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    let mut conflicts = 0;
    let mut turn = None;
    planted!(StepRefusesWithoutBarrier => is_fresh = true);
    while Instant::now() < deadline {
        let row = match planner.plan() {
            Ok(Some(row)) => row,
            result if is_fresh => return result.map(drop),
            _ => {
                turn = None;
                planner.catch_up().await?;
                is_fresh = true;
                continue;
            }
        };
        if turn.is_none() && (conflicts >= CONFLICTS_BEFORE_QUEUE || Turn::is_contended(&row)) {
            turn = tokio::time::timeout_at(deadline, Turn::wait(row)).await.ok();
            continue;
        }
        if planner.commit().await? {
            return Ok(());
        }
        reached!("a step conflicts, and is planned again");
        is_fresh = true;
        conflicts += 1;
        if turn.is_some() {
            // The rival is on another member.
            let pause_ms = rand::random_range(0..=conflicts.min(BACKOFF_MS_MAX));
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
    }
    let message = "the write kept conflicting with concurrent writes, and had no effect";
    Err(StoreError::Unavailable(message.to_owned()).into())
}

impl Store {
    /// Runs one step. `plan` makes only local reads, and may be called several times. Steps that contend should name the same `row`.
    /// Returns the keyspace's revision too.
    pub async fn step<T: Send, E: From<StoreError> + Send>(
        &self,
        row: impl Into<Bytes>,
        mut plan: impl FnMut(&Store) -> Result<Step<T>, E> + Send,
    ) -> Result<(Revision, T), E> {
        let row = row.into();
        self.caught_up().await?;
        let mut answer = None;
        let mut plan = |store: &Store| {
            let (write, result) = match plan(store)? {
                Step::Write(txn, result) => (Some(Write::Plain(txn)), result),
                Step::Leased(txn, result) => (Some(Write::Leased(txn)), result),
                Step::Answer(result) => (None, result),
            };
            answer = Some(result);
            Ok::<_, E>(write)
        };
        let mut planner = StorePlanner { store: self, row, plan: &mut plan, write: None, revision: 0 };
        run_step(&mut planner, false).await?;
        let revision = planner.revision;
        Ok((revision, answer.expect("the last plan has succeeded")))
    }
}

enum Write {
    Plain(TxnRequest),
    Leased(LeasedTxn),
}

struct StorePlanner<'a, E> {
    store: &'a Store,
    row: Bytes,
    plan: &'a mut (dyn FnMut(&Store) -> Result<Option<Write>, E> + Send),
    write: Option<Write>,
    revision: Revision,
}

impl<E: From<StoreError> + Send> Planner for StorePlanner<'_, E> {
    type Error = E;

    fn plan(&mut self) -> Result<Option<Bytes>, E> {
        self.revision = self.store.revision();
        self.write = (self.plan)(self.store)?;
        Ok(self.write.as_ref().map(|_| self.row.clone()))
    }

    fn catch_up(&mut self) -> BoxFuture<'_, Result<(), E>> {
        Box::pin(async move { Ok(self.store.barrier().await?) })
    }

    fn commit(&mut self) -> BoxFuture<'_, Result<bool, E>> {
        Box::pin(async move {
            let (revision, response) = match self.write.take().expect("a write was planned") {
                Write::Plain(txn) => self.store.txn(txn).await?,
                Write::Leased(txn) => match self.store.leased_txn(txn).await {
                    Err(StoreError::Refused(KvError::LeaseExists | KvError::LeaseNotFound)) => {
                        return Ok(false);
                    }
                    result => result?,
                },
            };
            self.revision = revision;
            Ok(response.succeeded)
        })
    }
}

/// A place among the writers of a contended row. The row is listed for as long as it has any.
struct Turn {
    row: Bytes,
    guard: Option<OwnedMutexGuard<()>>,
}

impl Turn {
    fn is_contended(row: &Bytes) -> bool {
        lock(&CONTENDED_ROWS).contains_key(row)
    }

    async fn wait(row: Bytes) -> Turn {
        let mut turn = Turn { row, guard: None };
        let turns = lock(&CONTENDED_ROWS).entry(turn.row.clone()).or_default().clone();
        turn.guard = Some(turns.lock_owned().await);
        turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.guard = None;
        let mut rows = lock(&CONTENDED_ROWS);
        if rows.get(&self.row).is_some_and(|turns| Arc::strong_count(turns) == 1) {
            rows.remove(&self.row);
        }
    }
}
