//! The leader's only way to write transaction records: fenced, in order, and batched.
//!
//! One write is in flight at a time, and carries whatever has queued up meanwhile. Each compares and rewrites the epoch row,
//! which counts the writes. So a deposed leader can decide nothing, and a write that timed out can be repeated without its
//! first copy landing after a later one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Command, CompareResult, CompareTarget, RequestOp, Response, ResponseOp, TxnRequest};
use service_kit::outbox::{Destination, Message, Queued};
use service_kit::{Store, ops};
use sim_hooks::{knob, reached};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use transaction_contract::xid::TransactionId;
use transaction_outbox::{Published, Publisher};
use types::assert_invariant;

use crate::fence::Fence;
use crate::record::{Record, State};
use crate::{finished, rows};

/// What a message adds to a batch besides its body. It also bounds the operations of one write.
const MESSAGE_OVERHEAD_BYTES: usize = 256;
/// How long a write that no client waits for leaves the way free for one that a client does wait for.
const DEFERRAL: Duration = Duration::from_millis(5);
/// How long the ends of transactions, once they are due, wait to share the log entry of a decision.
const END_RIDE_WAIT: Duration = Duration::from_millis(250);
/// The same for the write behind a claim, which a twin must see soon.
const CLAIM_RIDE_WAIT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(200);

knob! {
    /// No client waits for the end of a transaction or a cursor to be recorded, so those wait this long for company.
    const END_DELAY: Duration = Duration::from_millis(100), simulated: Duration::from_millis(10)..=Duration::from_millis(300);
    /// Records in one write.
    const BATCH_RECORDS_MAX: usize = 512, simulated: 2..=8;
    /// Bytes in one write, unless a single record is larger.
    const BATCH_BYTES_MAX: usize = 256 << 10, simulated: 2048..=8192;
}

/// Queues writes for a [`WriteLoop`].
#[derive(Clone)]
pub struct RecordWriter {
    /// As it was raised.
    fence: Fence,
    writes: mpsc::UnboundedSender<Write>,
}

/// What is written together with the end of a transaction.
pub struct End {
    /// The digest of the user in whose index it is listed.
    pub owner: Option<String>,
    /// The stem that it has used up by committing.
    pub stem: Option<TransactionId>,
}

struct Write {
    content: Content,
    /// Until when it may wait for a write that is due earlier.
    due: Instant,
    durable: oneshot::Sender<()>,
}

enum Content {
    Record(RecordWrite),
    /// The cursors of these logs, as they are when the write begins.
    Logs(Vec<Destination>),
    /// Only the epoch row.
    Nothing,
}

struct RecordWrite {
    id: TransactionId,
    sequence: u64,
    value: Bytes,
    /// They enter the outbox with this write.
    messages: Vec<Message>,
    end: Option<End>,
}

impl RecordWriter {
    pub fn new(store: Store, fence: Fence) -> (RecordWriter, WriteLoop) {
        let (writes, queue) = mpsc::unbounded_channel();
        (
            RecordWriter { fence: fence.clone(), writes },
            WriteLoop { store, fence, queue, ready: Vec::new(), lazy: Vec::new(), lazy_due: None },
        )
    }

    /// Queues the record of an open transaction at once, with messages for the outbox. The future is ready when they are durable; if the
    /// epoch ends first, never.
    pub fn save(&self, record: &Record, messages: Vec<Message>) -> impl Future<Output = ()> + Send + use<> {
        self.check(record, &messages);
        self.send(Content::of(record, messages, None), Duration::ZERO)
    }

    /// The same for a transaction that has ended.
    pub fn end(
        &self,
        record: &Record,
        messages: Vec<Message>,
        end: End,
    ) -> impl Future<Output = ()> + Send + use<> {
        self.check(record, &messages);
        assert_invariant!(
            record.is_finished(),
            KnownRollback,
            "{} ends before the end of each branch is known",
            record.id
        );
        assert_invariant!(
            !record.needs_operator(),
            DamageShown,
            "{} ends with damage that no operator has seen",
            record.id
        );
        self.send(Content::of(record, messages, Some(end)), END_DELAY.get() + END_RIDE_WAIT)
    }

    /// The same for the cursors of some logs.
    pub fn save_logs(&self, logs: Vec<Destination>) -> impl Future<Output = ()> + Send + use<> {
        self.send(Content::Logs(logs), Duration::ZERO)
    }

    /// Queues a record that only repeats what is durable elsewhere.
    pub fn save_deferred(&self, record: &Record) {
        self.check(record, &[]);
        drop(self.send(Content::of(record, Vec::new(), None), DEFERRAL));
    }

    /// Ready when a write that began after this call is durable.
    pub fn advance(&self) -> impl Future<Output = ()> + Send + use<> {
        self.send(Content::Nothing, CLAIM_RIDE_WAIT)
    }

    fn check(&self, record: &Record, messages: &[Message]) {
        let Record { id, attempt, state, .. } = record;
        assert_invariant!(
            !self.fence.is_before(*attempt),
            Fenced,
            "epoch {} writes {id} of epoch {}",
            self.fence.epoch,
            attempt.epoch
        );
        assert_invariant!(
            messages.is_empty() || (*state == State::Committed && record.messages.is_empty()),
            PublishedOnce,
            "{id} publishes while it is {state:?}, and keeps {} messages",
            record.messages.len()
        );
    }

    fn send(&self, content: Content, delay: Duration) -> impl Future<Output = ()> + Send + use<> {
        let (durable, written) = oneshot::channel();
        self.writes.send(Write { content, due: Instant::now() + delay, durable }).ok();
        async move {
            if written.await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

impl Content {
    fn of(record: &Record, messages: Vec<Message>, end: Option<End>) -> Content {
        let (id, sequence) = (record.id.clone(), record.attempt.sequence);
        Content::Record(RecordWrite { id, sequence, value: rows::encode(record), messages, end })
    }

    /// What it adds to a batch.
    fn bytes(&self) -> usize {
        match self {
            Content::Record(RecordWrite { value, messages, .. }) => {
                value.len() + messages.iter().map(|it| it.bytes() + MESSAGE_OVERHEAD_BYTES).sum::<usize>()
            }
            Content::Logs(logs) => logs.len() * MESSAGE_OVERHEAD_BYTES,
            Content::Nothing => 0,
        }
    }
}

/// Replicates what a [`RecordWriter`] queues.
pub struct WriteLoop {
    store: Store,
    fence: Fence,
    queue: mpsc::UnboundedReceiver<Write>,
    ready: Vec<Write>,
    /// Those that wait for [`END_DELAY`].
    lazy: Vec<Write>,
    lazy_due: Option<Instant>,
}

impl WriteLoop {
    /// Returns when a later epoch or history has begun.
    pub async fn run(mut self, mut publisher: impl Publisher) {
        loop {
            let (mut records, mut saves, mut waiting) = (Vec::new(), BTreeSet::new(), Vec::new());
            for Write { content, durable, .. } in self.next_batch().await {
                match content {
                    Content::Record(record) => records.push(record),
                    Content::Logs(logs) => saves.extend(logs),
                    Content::Nothing => {}
                }
                waiting.push(durable);
            }
            let mut writes = operations(&records, self.fence.writes);
            writes.extend(publisher.plan(self.number_messages(records), saves));
            if !self.replicate(writes).await {
                return;
            }
            publisher.written();
            for durable in waiting {
                durable.send(()).ok();
            }
        }
    }

    /// Gives the batch's messages their positions.
    fn number_messages(&self, records: Vec<RecordWrite>) -> Vec<Published> {
        let (Fence { origin, epoch, writes, .. }, mut published) = (&self.fence, Vec::new());
        for RecordWrite { id, sequence, messages, .. } in records {
            for message in messages {
                let position = format!("{epoch:010}{writes:015}{:05}", published.len());
                let queued = Queued { origin: *origin, position, message };
                published.push(Published { queued, transaction: id.clone(), sequence });
            }
        }
        published
    }

    /// Waits until a write is due. One that a client waits for is due at once: `node` lets it share a round with other writers' entries.
    async fn wait_until_due(&mut self) {
        while let Some(due) = self.ready.iter().map(|write| write.due).min()
            && due > Instant::now()
            && let Ok(Some(write)) = tokio::time::timeout_at(due, self.queue.recv()).await
        {
            self.accept(write);
        }
    }

    async fn next_batch(&mut self) -> Vec<Write> {
        loop {
            while let Ok(write) = self.queue.try_recv() {
                self.accept(write);
            }
            if self.lazy_due.take_if(|due| *due <= Instant::now()).is_some() {
                self.ready.append(&mut self.lazy);
            }
            if !self.ready.is_empty() {
                self.wait_until_due().await;
                let mut bytes = 0;
                let fits = |write: &&Write| {
                    bytes += write.content.bytes();
                    bytes <= BATCH_BYTES_MAX.get()
                };
                let count = self.ready.iter().take(BATCH_RECORDS_MAX.get()).take_while(fits).count();
                reached!("queued records do not fit into one write", if count < self.ready.len());
                return self.ready.drain(..count.max(1)).collect();
            }
            let due = self.lazy_due;
            tokio::select! {
                Some(write) = self.queue.recv() => self.accept(write),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
                else => std::future::pending().await,
            }
        }
    }

    fn accept(&mut self, write: Write) {
        if matches!(write.content, Content::Record(RecordWrite { end: Some(_), .. }) | Content::Logs(_)) {
            self.lazy_due.get_or_insert_with(|| Instant::now() + END_DELAY.get());
            self.lazy.push(write);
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
            compare: vec![
                ops::compare(rows::EPOCH, CompareResult::Equal, CompareTarget::Value(before)),
                self.fence.no_later_fork(),
            ],
            success,
            failure: vec![ops::get(rows::EPOCH)],
        });
        let mut has_warned = false;
        loop {
            match self.store.propose(command.clone()).await {
                Ok((_, Response::Txn(response))) => {
                    let is_durable = response.succeeded || shows(&response.responses, &after);
                    reached!("a repeated write of records finds its first copy", if is_durable && !response.succeeded);
                    return is_durable;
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
fn operations(batch: &[RecordWrite], number: u64) -> Vec<RequestOp> {
    let latest: BTreeMap<_, _> = batch.iter().enumerate().map(|(index, write)| (&write.id, index)).collect();
    let mut operations = Vec::new();
    let mut ended = Vec::new();
    for (index, RecordWrite { id, sequence, value, end, .. }) in batch.iter().enumerate() {
        match end {
            _ if latest[id] != index => {}
            Some(end) => {
                operations.push(ops::delete(rows::open(id)));
                ended.push(finished::Ended { id, sequence: *sequence, record: value.clone(), end });
            }
            None => operations.push(ops::put(rows::open(id), value.clone())),
        }
    }
    if !ended.is_empty() {
        operations.extend(finished::add(&ended, number));
    }
    operations
}

#[cfg(test)]
mod tests {
    use service_kit::testing::TestCluster;

    use super::*;
    use transaction_contract::xid::Attempt;

    struct NoOutbox;

    impl Publisher for NoOutbox {
        fn plan(&mut self, _: Vec<Published>, _: BTreeSet<Destination>) -> Vec<RequestOp> {
            Vec::new()
        }

        fn written(&mut self) {}
    }

    #[sim_test::test]
    async fn a_deposed_leader_can_write_nothing() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let old = Fence::raise(&cluster.host, &store).await.unwrap();
        let new = Fence::raise(&cluster.host, &store).await.unwrap();
        assert_eq!((new.origin, new.epoch), (old.origin, old.epoch + 1));
        assert!(old.check_current(&store).is_err() && new.check_current(&store).is_ok());

        let (writer, write_loop) = RecordWriter::new(store.clone(), old.clone());
        let attempt = Attempt { origin: old.origin, epoch: old.epoch, sequence: 1 };
        let record = Record::new(TransactionId::assigned(attempt), attempt);
        tokio::select! {
            () = writer.save(&record, Vec::new()) => panic!("the write was acknowledged"),
            () = write_loop.run(NoOutbox) => assert_eq!(store.get(rows::open(&record.id)).await.unwrap(), None),
        }
    }

    #[sim_test::test]
    async fn a_repeated_write_counts_once_and_cannot_undo_a_later_one() {
        let cluster = TestCluster::start().await;
        let store = cluster.host.system().unwrap();
        let fence = Fence::raise(&cluster.host, &store).await.unwrap();
        let copy = async |value| {
            RecordWriter::new(store.clone(), fence.clone()).1.replicate(vec![ops::put("k", value)]).await
        };
        let (_, mut write_loop) = RecordWriter::new(store.clone(), fence.clone());

        assert!(copy("preparing").await);
        assert!(write_loop.replicate(vec![ops::put("k", "preparing")]).await);
        assert!(write_loop.replicate(vec![ops::put("k", "committed")]).await);
        assert!(!copy("preparing").await);
        let row = store.get("k").await.unwrap().unwrap();
        assert_eq!((&row.value[..], row.version), (&b"committed"[..], 2));
    }
}
