//! One epoch on the leader of `system`: fence off the old leader, take over its transactions, serve, and keep scanning.

use std::sync::Arc;
use std::time::Duration;

use service_kit::{ApiError, Host, Store};
use sim_hooks::reached;
use tokio::sync::watch;

use crate::metrics::Metrics;
use crate::outbox::{self, Appender, Outlets};
use crate::record::Record;
use crate::record_writer::{Fence, Publisher, RecordWriter};
use crate::term::Term;
use crate::xid::TransactionId;
use crate::{finished, recovery, rows, transaction};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// The part of a member's coordinator that works only while the member leads.
pub struct Leader {
    pub host: Host,
    pub metrics: Arc<Metrics>,
    retention: Duration,
    outlets: Outlets,
    term: watch::Sender<Option<Arc<Term>>>,
}

/// Stops offering a term when its epoch ends, however that happens.
struct Withdraw<'l>(&'l Leader);

impl Drop for Withdraw<'_> {
    fn drop(&mut self) {
        self.0.term.send_replace(None);
    }
}

impl Leader {
    pub fn new(host: Host, retention: Duration, outlets: Outlets) -> Leader {
        Leader { host, metrics: Arc::default(), retention, outlets, term: watch::Sender::new(None) }
    }

    /// The current term, if this member leads and has taken over.
    pub fn term(&self) -> Option<Arc<Term>> {
        self.term.borrow().clone()
    }

    /// Never returns: a leader that a deposed one has fenced off starts another epoch.
    pub async fn lead(&self, store: &Store) {
        loop {
            if let Err(error) = self.run_epoch(store).await {
                tracing::warn!("cannot take over as transaction coordinator: {error}");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn run_epoch(&self, store: &Store) -> Result<(), ApiError> {
        let fence = Fence::raise(store, self.host.cluster_id()).await?;
        let (_, open) = store.list(rows::OPEN).await?;
        tracing::info!(epoch = fence.epoch, open = open.len(), "took over as transaction coordinator");

        let (writer, write_loop) = RecordWriter::new(store.clone(), fence.clone());
        let (_alive, lifetime) = watch::channel(());
        let term = Term::new(
            self.host.clone(),
            store.clone(),
            fence.clone(),
            writer,
            self.outlets.clone(),
            self.metrics.clone(),
            lifetime,
        );
        let term = Arc::new(term);
        let mut appender = Appender::load(term.clone()).await?;
        let in_doubt_below = store.in_doubt_below()?;
        for row in open {
            let Ok(mut record) = rows::decode::<Record>(&row).inspect_err(|error| tracing::error!("{error}"))
            else {
                let id = String::from_utf8_lossy(&row.key[rows::OPEN.len()..]).into_owned();
                term.unreadable().extend(TransactionId::try_from(id));
                continue;
            };
            reached!("a new leader takes over an undecided transaction", if record.state.outcome().is_none());
            reached!("a new leader takes over a decided transaction", if record.state.outcome().is_some());
            if !record.is_finished() {
                record.note(format!("taken over in epoch {}", fence.epoch));
            }
            if row.mod_revision < in_doubt_below {
                transaction::hold(&mut record);
            }
            transaction::resume(&term, record);
        }
        appender.written();
        self.term.send_replace(Some(term.clone()));
        let _withdraw = Withdraw(self);
        tokio::select! {
            () = write_loop.run(appender) => {}
            () = outbox::save_cursors(&term) => {}
            () = outbox::release_drained(&term) => {}
            () = term.panicked.notified() => {}
            () = recovery::scan_repeatedly(&term) => {}
            () = finished::expire(store, self.retention) => {}
        }
        Ok(())
    }
}
