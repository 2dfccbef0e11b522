//! One epoch on the leader of `system`: fence off the old leader, take over its transactions, serve, and keep scanning.

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::KeyValue;
use service_kit::{ApiError, Host, Store};
use sim_hooks::reached;
use tokio::sync::watch;
use tokio::time::Instant;
use transaction_contract::xid::TransactionId;
use transaction_outbox::{Appender, Outlets, Publisher};

use crate::fence::Fence;
use crate::metrics::Metrics;
use crate::record::Record;
use crate::record_writer::RecordWriter;
use crate::retention::RetentionTimes;
use crate::term::Term;
use crate::{expiry, grants, recovery, rows, transaction, twins};

const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How long a stopping leader waits for its open transactions. New ones wait as long, and then for the next leader.
const CLOSE_WAIT: Duration = Duration::from_millis(400);
const CLOSE_POLL: Duration = Duration::from_millis(10);

/// The part of a member's coordinator that works only while the member leads.
pub struct Leader {
    pub host: Host,
    pub metrics: Arc<Metrics>,
    pub retention: RetentionTimes,
    pub outlets: Outlets,
    pub started: Instant,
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
    pub fn new(host: Host, retention: RetentionTimes, outlets: Outlets) -> Leader {
        Leader {
            host,
            metrics: Arc::default(),
            retention,
            outlets,
            started: Instant::now(),
            term: watch::Sender::new(None),
        }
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
        let fence = Fence::raise(&self.host, store).await?;
        let (_, open) = store.list(rows::OPEN).await?;
        // A presumed abort waits for no write, so the fence would not keep this leader from rolling back a later one's transactions.
        fence.check_current(store)?;
        tracing::info!(epoch = fence.epoch, open = open.len(), "took over as transaction coordinator");

        let (writer, write_loop) = RecordWriter::new(store.clone(), fence.clone());
        let (_alive, lifetime) = watch::channel(());
        let term = Arc::new(Term::new(self, store.clone(), fence.clone(), writer, lifetime));
        twins::check_before_taking_over(&term).await?;
        let mut appender = Appender::load(term.outbox.clone(), fence.unchanged()).await?;
        let in_doubt_below = store.in_doubt_below()?;
        for row in open {
            let Ok(mut record) = decode_open(&term, &row).inspect_err(|error| tracing::error!("{error}"))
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
            () = transaction_outbox::save_cursors(&term.outbox) => {}
            () = transaction_outbox::release_drained(&term.outbox) => {}
            () = term.panicked.notified() => term.set_failed(),
            () = close_before_hand_over(&term) => {}
            () = recovery::scan_repeatedly(&term) => {}
            () = grants::bind_repeatedly(&term) => {}
            () = expiry::expire(&term) => {}
        }
        Ok(())
    }
}

fn decode_open(term: &Term, row: &KeyValue) -> Result<Record, ApiError> {
    let record: Record = rows::decode(row)?;
    match row.key == rows::open(&record.id) && term.is_sound(&record) {
        true => Ok(record),
        false => Err(rows::damaged(row)),
    }
}

/// A change of leader aborts what is undecided, and leaves its clients with an unknown outcome. So a member that stops first lets its
/// transactions end. Never returns.
async fn close_before_hand_over(term: &Term) {
    let mut departure = term.host.departure();
    departure.announced().await;
    term.close();
    let deadline = Instant::now() + CLOSE_WAIT;
    while Instant::now() < deadline && !term.open_transactions().iter().all(|live| live.is_answerable()) {
        reached!("a stopping leader waits for its transactions");
        tokio::time::sleep(CLOSE_POLL).await;
    }
    // The next leader finishes the late branches of a decided transaction.
    for live in term.open_transactions() {
        if live.record().state.outcome().is_some() {
            live.set_answerable();
        }
    }
    drop(departure);
    std::future::pending().await
}
