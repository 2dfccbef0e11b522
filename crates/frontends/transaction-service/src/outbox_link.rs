//! The coordinator, as its outbox sees it.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use service_kit::outbox::Destination;
use transaction_outbox::{Coordinator, OpenTransaction, Published};
use types::sync::lock;

use crate::live::Live;
use crate::record_writer::RecordWriter;
use crate::tasks::Tasks;
use crate::term::Table;

/// It shares these parts of a term. The term owns the outbox, so a reference to the whole term would keep both alive for ever.
pub struct OutboxLink {
    pub writer: RecordWriter,
    pub tasks: Tasks,
    pub open: Arc<Mutex<Table>>,
}

impl Coordinator for OutboxLink {
    fn save_logs(&self, logs: Vec<Destination>) -> BoxFuture<'static, ()> {
        Box::pin(self.writer.save_logs(logs))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.spawn(task);
    }

    fn open_transaction(&self, published: &Published) -> Option<Arc<dyn OpenTransaction>> {
        let live = lock(&self.open).get(&published.transaction)?.clone();
        if live.record().attempt.sequence != published.sequence {
            return None;
        }
        Some(live)
    }
}

impl OpenTransaction for Live {
    fn is_applied(&self) -> bool {
        let record = self.record();
        self.is_answerable() && record.is_finished() && !record.needs_operator()
    }

    fn applied(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.answerable().await;
            if !self.is_applied() {
                self.ended().await;
            }
        })
    }

    fn is_held(&self) -> bool {
        self.record().is_held
    }
}
