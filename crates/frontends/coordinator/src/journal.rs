//! The leader's only way to write transaction records: fenced, in order, and batched.
//!
//! One write is in flight at a time, and carries whatever has queued up meanwhile. Each compares and rewrites the epoch row,
//! which counts the writes. So a deposed leader can decide nothing, and a write that timed out can be repeated without its
//! first copy landing after a later one.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kv::{Command, CompareResult, CompareTarget, RequestOp, Response, ResponseOp, TxnRequest};
use serde::{Deserialize, Serialize};
use service_kit::outbox::{Message, Queued};
use service_kit::{ApiError, Store, ops};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::group_commit::{self, ExpectedDecision, GroupCommit, Undecided};
use crate::record::Record;
use crate::xid::TransactionId;
use crate::{archive, rows};

/// No client waits for the end of a transaction to be recorded, so ends wait this long for company.
const END_DELAY: Duration = Duration::from_millis(100);
const BATCH_RECORDS_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 256 << 10;
/// What a message adds to a batch besides its body. It also bounds the operations of one write.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The epoch row.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fence {
    /// Random, and new in a cluster that is restored from a backup: two clusters never claim the same branches.
    pub origin: u64,
    pub epoch: u64,
    cluster: u64,
    /// Random, so that two leaders never write the same row.
    holder: u64,
    writes: u64,
    /// The origins before each restore.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_origins: Vec<u64>,
    /// Names the last restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    restored: Option<String>,
}

impl Fence {
    /// Starts the next epoch. From then on, no earlier leader's write takes effect.
    pub async fn raise(store: &Store, cluster: u64) -> Result<Fence, ApiError> {
        let row = store.get(rows::EPOCH).await?;
        let restored =
            store.get_local(rows::RESTORED)?.map(|row| String::from_utf8_lossy(&row.value).into_owned());
        let (origin, holder) = rand::random();
        let mut fence =
            Fence { origin, epoch: 1, cluster, holder, writes: 0, former_origins: Vec::new(), restored };
        match row.as_ref().map(rows::decode::<Fence>) {
            Some(Ok(last)) => {
                (fence.epoch, fence.former_origins) = (last.epoch + 1, last.former_origins);
                // A switchover changes the cluster's id, and loses nothing. A forced promotion is marked like a restore.
                if (last.cluster == cluster || store.was_mirrored())
                    && (last.restored == fence.restored || env::is_planted("restore-presumes-abort"))
                {
                    fence.origin = last.origin;
                } else {
                    fence.former_origins.push(last.origin);
                }
            }
            Some(Err(error)) => {
                tracing::error!("{error}; earlier branches without a record are left to an operator")
            }
            None => {}
        }
        let request = TxnRequest {
            compare: vec![ops::unchanged(rows::EPOCH, row.map_or(0, |row| row.mod_revision))],
            success: vec![ops::put(rows::EPOCH, rows::encode(&fence))],
            failure: Vec::new(),
        };
        match store.txn(request).await?.1.succeeded {
            true => Ok(fence),
            false => Err(ApiError::unavailable("another leader wrote at the same time")),
        }
    }
}

/// Queues writes for a [`Writer`].
pub struct Journal {
    writes: mpsc::UnboundedSender<Write>,
    undecided: Undecided,
}

/// What is written together with the end of a transaction.
pub struct End {
    /// The digest of the user in whose index it is listed.
    pub owner: Option<String>,
    /// For the outbox.
    pub messages: Vec<Message>,
}

struct Write {
    id: TransactionId,
    value: Bytes,
    end: Option<End>,
    /// Until when it may wait for others.
    due: Instant,
    durable: oneshot::Sender<()>,
}

impl Journal {
    pub fn new(store: Store, fence: Fence) -> (Journal, Writer) {
        let ((writes, queue), undecided) = (mpsc::unbounded_channel(), Undecided::default());
        let group = GroupCommit::new(undecided.clone());
        (
            Journal { writes, undecided },
            Writer { store, fence, queue, group, ready: Vec::new(), ends: Vec::new(), ends_due: None },
        )
    }

    /// Queues the record of an open transaction at once. The future is ready when it is durable; if the epoch ends first, never.
    pub fn save(&self, record: &Record) -> impl Future<Output = ()> + Send + use<> {
        self.queue(record, None)
    }

    /// The same for a transaction that has ended.
    pub fn end(&self, record: &Record, end: End) -> impl Future<Output = ()> + Send + use<> {
        self.queue(record, Some(end))
    }

    /// Announces a decision that is still to be queued.
    pub fn expect_decision(&self) -> ExpectedDecision {
        self.undecided.add()
    }

    fn queue(&self, record: &Record, end: Option<End>) -> impl Future<Output = ()> + Send + use<> {
        let (durable, written) = oneshot::channel();
        let delay = match end {
            Some(_) => END_DELAY + group_commit::DELAY_MAX,
            None => group_commit::delay_for(record.age()),
        };
        let (id, due) = (record.id.clone(), Instant::now() + delay);
        self.writes.send(Write { id, value: rows::encode(record), end, due, durable }).ok();
        async move {
            if written.await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

/// Replicates what a [`Journal`] queues.
pub struct Writer {
    store: Store,
    fence: Fence,
    queue: mpsc::UnboundedReceiver<Write>,
    group: GroupCommit,
    ready: Vec<Write>,
    ends: Vec<Write>,
    ends_due: Option<Instant>,
}

impl Writer {
    /// Returns when a later epoch has begun. `published` gets each message once it is in the outbox, in the order of positions.
    pub async fn run(mut self, mut published: impl FnMut(Queued)) {
        loop {
            let mut batch = self.next_batch().await;
            let queued = self.take_messages(&mut batch);
            let mut writes = operations(&batch, self.fence.writes);
            writes.extend(queued.iter().map(|it| ops::put(rows::outbox(&it.position), rows::encode(it))));
            if !self.replicate(writes).await {
                return;
            }
            queued.into_iter().for_each(&mut published);
            for write in batch {
                write.durable.send(()).ok();
            }
        }
    }

    /// Gives the batch's messages their positions.
    fn take_messages(&self, batch: &mut [Write]) -> Vec<Queued> {
        let Fence { origin, epoch, writes, .. } = self.fence;
        let ends = batch.iter_mut().filter_map(|write| write.end.as_mut());
        let numbered = ends.flat_map(|end| std::mem::take(&mut end.messages)).enumerate();
        numbered
            .map(|(index, message)| Queued {
                origin,
                position: format!("{epoch:010}{writes:015}{index:05}"),
                message,
            })
            .collect()
    }

    async fn wait_for_group(&mut self) {
        let before = self.ready.len();
        let Some(mut due) = self.ready.iter().map(|write| write.due).min() else { return };
        if due <= Instant::now() || !self.group.should_wait(before) {
            return;
        }
        while !self.group.is_complete(self.ready.len())
            && let Ok(Some(write)) = tokio::time::timeout_at(due, self.queue.recv()).await
        {
            due = due.min(write.due);
            self.accept(write);
        }
        self.group.note_gain(self.ready.len() - before);
    }

    async fn next_batch(&mut self) -> Vec<Write> {
        loop {
            while let Ok(write) = self.queue.try_recv() {
                self.accept(write);
            }
            if self.ends_due.take_if(|due| *due <= Instant::now()).is_some() {
                self.ready.append(&mut self.ends);
            }
            if !self.ready.is_empty() {
                self.wait_for_group().await;
                let mut bytes = 0;
                let fits = |write: &&Write| {
                    let messages = write.end.iter().flat_map(|end| &end.messages);
                    bytes += write.value.len()
                        + messages.map(|it| it.body.len() + MESSAGE_OVERHEAD_BYTES).sum::<usize>();
                    bytes <= BATCH_BYTES_MAX
                };
                let count = self.ready.iter().take(BATCH_RECORDS_MAX).take_while(fits).count();
                return self.ready.drain(..count.max(1)).collect();
            }
            let due = self.ends_due;
            tokio::select! {
                Some(write) = self.queue.recv() => self.accept(write),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                else => std::future::pending().await,
            }
        }
    }

    fn accept(&mut self, write: Write) {
        if write.end.is_some() {
            self.ends_due.get_or_insert_with(|| Instant::now() + END_DELAY);
            self.ends.push(write);
        } else {
            self.ready.push(write);
        }
    }

    /// Repeats the write until it is known to be durable (true) or fenced off (false).
    async fn replicate(&mut self, mut success: Vec<RequestOp>) -> bool {
        let before = rows::encode(&self.fence);
        self.fence.writes += 1;
        let after = rows::encode(&self.fence);
        success.push(ops::put(rows::EPOCH, after.clone()));
        let command = Command::Txn(TxnRequest {
            compare: vec![ops::compare(rows::EPOCH, CompareResult::Equal, CompareTarget::Value(before))],
            success,
            failure: vec![ops::get(rows::EPOCH)],
        });
        let mut has_warned = false;
        loop {
            match self.store.propose(command.clone()).await {
                Ok((_, Response::Txn(response))) => {
                    return response.succeeded || shows(&response.responses, &after);
                }
                Ok((_, other)) => unreachable!("a transaction was answered with {other:?}"),
                Err(error) if !has_warned => {
                    tracing::warn!("cannot write transaction records; retrying: {error}")
                }
                Err(_) => {}
            }
            has_warned = true;
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Whether an earlier copy of the same write has landed.
fn shows(responses: &[ResponseOp], fence: &Bytes) -> bool {
    matches!(responses, [ResponseOp::Range(_, found)] if found.kvs.iter().any(|row| row.value == *fence))
}

/// Only the last write of each transaction counts.
fn operations(batch: &[Write], number: u64) -> Vec<RequestOp> {
    let latest: BTreeMap<_, _> = batch.iter().map(|write| (&write.id, write)).collect();
    let mut operations = Vec::new();
    for (id, write) in latest {
        if write.end.is_some() {
            operations.extend([ops::delete(rows::open(id)), ops::put(rows::ended(id), write.value.clone())]);
        } else {
            operations.push(ops::put(rows::open(id), write.value.clone()));
        }
    }
    let ended: Vec<_> =
        batch.iter().filter_map(|write| Some((&write.id, write.end.as_ref()?.owner.as_deref()))).collect();
    if !ended.is_empty() {
        operations.extend(archive::index(&ended, number));
    }
    operations
}

#[cfg(test)]
mod tests {
    use service_kit::testing::TestCluster;

    use super::*;
    use crate::xid::Attempt;

    #[tokio::test]
    async fn a_deposed_leader_can_write_nothing() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let old = Fence::raise(&store, 1).await.unwrap();
        let new = Fence::raise(&store, 1).await.unwrap();
        assert_eq!((new.origin, new.epoch), (old.origin, old.epoch + 1));

        let (journal, writer) = Journal::new(store.clone(), old.clone());
        let attempt = Attempt { origin: old.origin, epoch: old.epoch, sequence: 1 };
        let record = Record::new(TransactionId::assigned(attempt), attempt);
        tokio::select! {
            () = journal.save(&record) => panic!("the write was acknowledged"),
            () = writer.run(drop) => assert_eq!(store.get(rows::open(&record.id)).await.unwrap(), None),
        }
    }

    #[tokio::test]
    async fn a_repeated_write_counts_once_and_cannot_undo_a_later_one() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let fence = Fence::raise(&store, 1).await.unwrap();
        let copy = async |value| {
            Journal::new(store.clone(), fence.clone()).1.replicate(vec![ops::put("k", value)]).await
        };
        let (_, mut writer) = Journal::new(store.clone(), fence.clone());

        assert!(copy("preparing").await);
        assert!(writer.replicate(vec![ops::put("k", "preparing")]).await);
        assert!(writer.replicate(vec![ops::put("k", "committed")]).await);
        assert!(!copy("preparing").await);
        let row = store.get("k").await.unwrap().unwrap();
        assert_eq!((&row.value[..], row.version), (&b"committed"[..], 2));
    }
}
