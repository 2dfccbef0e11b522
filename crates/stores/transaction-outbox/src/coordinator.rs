//! The border between the outbox and the coordinator, which writes the outbox's rows together with its decisions.

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_machine::RequestOp;
use futures_util::future::BoxFuture;
use service_kit::outbox::{Destination, Queued};
use transaction_contract::xid::TransactionId;

/// What the outbox needs of the coordinator, for the length of one epoch.
pub trait Coordinator: Send + Sync {
    /// Queues a write of these logs' cursors at once. The future is ready when they are durable; if the epoch ends first, never.
    fn save_logs(&self, logs: Vec<Destination>) -> BoxFuture<'static, ()>;

    /// Runs a task until the epoch ends.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// The transaction that has published a message, unless it has ended.
    fn open_transaction(&self, published: &Published) -> Option<Arc<dyn OpenTransaction>>;
}

/// A transaction that has committed, and whose end is not recorded yet.
pub trait OpenTransaction: Send + Sync {
    /// Whether all of its writes can be read.
    fn is_applied(&self) -> bool;

    /// Waits until it is applied, or has ended.
    fn applied(&self) -> BoxFuture<'_, ()>;

    /// Whether it waits for an operator because of a fork.
    fn is_held(&self) -> bool;
}

/// A message with its position, and the transaction that has published it.
pub struct Published {
    /// The message and its position.
    pub queued: Queued,
    /// The transaction's id.
    pub transaction: TransactionId,
    /// That of the transaction's attempt. An id can be used again.
    pub sequence: u64,
}

/// Adds the outbox's rows to the record writer's writes.
pub trait Publisher {
    /// The operations that store these messages, which are in the order of their positions, and the cursors of these logs.
    fn plan(&mut self, messages: Vec<Published>, saves: BTreeSet<Destination>) -> Vec<RequestOp>;

    /// The last plan is durable.
    fn written(&mut self);
}
