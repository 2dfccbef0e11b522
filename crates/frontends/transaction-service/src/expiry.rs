//! Removes each part of a finished transaction after its [retention](crate::retention), and never earlier.
//!
//! These writes bypass the record writer. Most only delete, so they also work in a keyspace that is over its quota. A record with a
//! client's id stays until there is room for that id's row.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{Command, KeyValue, KvError, RangeRequest, TxnRequest};
use http::StatusCode;
use service_kit::{ApiError, Store, StoreError, ops};
use sim_hooks::{knob, planted, reached};
use transaction_contract::xid::TransactionId;
use transaction_recovery::{Clocks, End, Horizon};

use crate::api::failover;
use crate::finished::{self, Listing};
use crate::retention::Stages;
use crate::term::Term;
use crate::{kept_ids, rows};

/// One write removes further index rows only while it deletes fewer rows than this, and packs fewer bytes. So it holds up no decision for long.
const BATCH_DELETES_MAX: usize = 512;
const BATCH_BYTES_MAX: usize = 256 << 10;

knob! {
    /// How often expired records are removed.
    const EXPIRE_EVERY: Duration = Duration::from_secs(5), simulated: Duration::from_millis(200)..=Duration::from_millis(1000);
    /// Index rows that the expiry reads at a time.
    const INDEX_ROWS_PER_READ: i64 = 64, simulated: 1..=4;
}

/// One pass over all that has expired.
pub struct Expiry<'a> {
    pub store: &'a Store,
    pub now: Clocks,
    pub times: Stages<Duration>,
    pub horizons: Stages<Horizon>,
}

/// Reads the rows of an index whose stamps are old, or that a wrong clock has put into the future. The stamps only say where to look.
struct Candidates {
    /// The last one is read first.
    ranges: Vec<RangeRequest>,
}

/// The index rows that one write removes, with all rows of the transactions that they list.
#[derive(Default)]
struct Removal {
    index_rows: Vec<KeyValue>,
    deletes: BTreeSet<String>,
    kept: kept_ids::Batch,
    /// The highest sequence number in an assigned id among them.
    sequence: u64,
}

/// Never returns.
pub async fn expire(term: &Term) {
    let mut reported = BTreeSet::new();
    let times = term.retention.stages();
    // Requests that the last leader has left unanswered are followed up meanwhile, and must find their records.
    tokio::time::sleep(failover::kept_for(times.records)).await;
    loop {
        let expiry = Expiry { store: &term.store, now: term.clocks(), times, horizons: term.horizons() };
        if let Err(error) = expiry.run(&mut reported).await {
            tracing::warn!("cannot remove expired transaction records: {error}");
        }
        tokio::time::sleep(EXPIRE_EVERY.get().min(times.records)).await;
    }
}

/// Whether an assigned id is so old that its record, if it had one, may have been removed.
pub fn is_forgotten(term: &Term, id: &TransactionId) -> Result<bool, ApiError> {
    let Some(sequence) = id.sequence() else { return Ok(false) };
    // The stored number holds whatever the clocks say, and after the retention was raised. The age covers what 0.8.0 has removed.
    let removed = term.store.get_local(rows::EXPIRED)?.as_ref().map(rows::decode::<u64>).transpose()?;
    let began_ms = sequence / 1000;
    Ok(removed.is_some_and(|removed| sequence <= removed) || term.horizons().records.has_passed(began_ms))
}

impl Expiry<'_> {
    /// A problem with one index row is logged unless its key is in `reported`.
    pub async fn run(&self, reported: &mut BTreeSet<Bytes>) -> Result<(), ApiError> {
        // The steps that only delete come first, since they make the room that the last one may need.
        self.remove_ids().await?;
        self.remove_results().await?;
        self.remove_records(reported).await
    }

    async fn remove_ids(&self) -> Result<(), ApiError> {
        let mut candidates = Candidates::of(ops::prefix_range(rows::ID_INDEX), self.now, self.times.ids);
        while let Some(page) = candidates.next_page(self.store)? {
            for row in &page {
                let end = end_of_batch(rows::ID_INDEX, row);
                if self.horizons.ids.has_expired(end) {
                    self.store
                        .propose(Command::Txn(kept_ids::removal(self.store, row, end.stamp_ms)?))
                        .await?;
                }
            }
        }
        Ok(())
    }

    async fn remove_results(&self) -> Result<(), ApiError> {
        let packs = RangeRequest { keys_only: true, ..ops::prefix_range(rows::RESULTS) };
        let mut candidates = Candidates::of(packs, self.now, self.times.results);
        while let Some(mut page) = candidates.next_page(self.store)? {
            page.retain(|row| self.horizons.results.has_expired(end_of_batch(rows::RESULTS, row)));
            if !page.is_empty() {
                self.store.write(page.into_iter().map(|row| ops::delete(row.key)).collect()).await?;
            }
        }
        Ok(())
    }

    /// An unreadable index row stays, since nothing else names its records. An unreadable record stays for as long as its id would.
    async fn remove_records(&self, reported: &mut BTreeSet<Bytes>) -> Result<(), ApiError> {
        let mut candidates = Candidates::of(ops::prefix_range(rows::INDEX), self.now, self.times.records);
        while let Some(page) = candidates.next_page(self.store)? {
            let mut removal = Removal::default();
            for row in page.iter().filter(|row| self.horizons.records.has_expired(finished::end_of(row))) {
                match self.add(&mut removal, row) {
                    Ok(()) => {}
                    Err(error) if error.status != StatusCode::INTERNAL_SERVER_ERROR => return Err(error),
                    Err(error) if reported.insert(row.key.clone()) => {
                        tracing::error!(
                            "{error}; the transactions that ended in the same write do not expire"
                        );
                    }
                    Err(_) => {}
                }
                if removal.deletes.len() >= BATCH_DELETES_MAX || removal.kept.bytes() >= BATCH_BYTES_MAX {
                    self.write(std::mem::take(&mut removal)).await?;
                }
            }
            self.write(removal).await?;
        }
        Ok(())
    }

    fn add(&self, removal: &mut Removal, row: &KeyValue) -> Result<(), ApiError> {
        let listing = finished::read(row)?;
        let keeps_ids = !self.horizons.ids.has_expired(finished::end_of(row));
        planted!(IdExpiresWithRecord => let keeps_ids = false);
        if keeps_ids {
            for record in finished::records_with_own_ids(self.store, row, &listing)? {
                reached!("a client's id outlasts its record");
                removal.kept.add(self.store, record)?;
            }
        }
        let Listing { ids, .. } = &listing;
        removal.sequence = ids.iter().filter_map(TransactionId::sequence).fold(removal.sequence, u64::max);
        removal.deletes.extend(finished::keys_of(row, &listing));
        removal.index_rows.push(row.clone());
        Ok(())
    }

    async fn write(&self, Removal { index_rows, deletes, kept, sequence }: Removal) -> Result<(), ApiError> {
        let latest = |first: End, second: End| End {
            position: first.position.max(second.position),
            stamp_ms: first.stamp_ms.max(second.stamp_ms),
        };
        let Some(end) = index_rows.iter().map(finished::end_of).reduce(latest) else { return Ok(()) };
        self.note_expired(sequence).await?;
        let mut success = kept.puts(end, !self.horizons.results.has_expired(end));
        success.extend(deletes.into_iter().map(ops::delete));
        // Keeps a late copy of this write from deleting a new transaction with the same id.
        let compare = index_rows.into_iter().map(|row| ops::unchanged(row.key, row.mod_revision)).collect();
        self.store.propose(Command::Txn(TxnRequest { compare, success, failure: Vec::new() })).await?;
        Ok(())
    }

    /// Raises the number that [`is_forgotten`] reads. It is a write of its own, so that a full keyspace still takes the deletes.
    async fn note_expired(&self, sequence: u64) -> Result<(), ApiError> {
        let row = self.store.get_local(rows::EXPIRED)?;
        // An unreadable number is replaced.
        let noted: u64 = row.as_ref().and_then(|row| rows::decode(row).ok()).unwrap_or(0);
        if sequence <= noted {
            return Ok(());
        }
        let raise = TxnRequest {
            compare: vec![ops::unchanged(rows::EXPIRED, row.map_or(0, |row| row.mod_revision))],
            success: vec![ops::put(rows::EXPIRED, rows::encode(&sequence))],
            failure: Vec::new(),
        };
        match self.store.txn(raise).await {
            // Without the number, the age of these ids still tells that they are forgotten.
            Ok(_) | Err(StoreError::Refused(KvError::NoSpace) | StoreError::ShareFull(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Candidates {
    /// `index` asks for all rows below the index's prefix.
    fn of(index: RangeRequest, now: Clocks, retention: Duration) -> Candidates {
        let key_at =
            |stamp_ms| Bytes::from([&index.key[..], rows::index_entry(stamp_ms, 0).as_bytes()].concat());
        let old_end = key_at(now.latest_ms.saturating_sub(retention.as_millis() as u64));
        let future_start = key_at(now.latest_ms + 1);
        let all = RangeRequest { limit: INDEX_ROWS_PER_READ.get(), ..index };
        let future = RangeRequest { key: future_start, ..all.clone() };
        Candidates { ranges: vec![future, RangeRequest { range_end: old_end, ..all }] }
    }

    fn next_page(&mut self, store: &Store) -> Result<Option<Vec<KeyValue>>, ApiError> {
        let Some(range) = self.ranges.pop() else { return Ok(None) };
        let (_, page) = store.range_local(&range)?;
        if let Some(last) = page.kvs.last().filter(|_| page.more) {
            self.ranges.push(RangeRequest { key: [&last.key[..], b"\0"].concat().into(), ..range });
        }
        Ok(Some(page.kvs))
    }
}

/// When the last transaction of a batch of kept ids ended, from the key of one of its rows below `prefix`.
fn end_of_batch(prefix: &str, row: &KeyValue) -> End {
    let entry = String::from_utf8_lossy(&row.key[prefix.len()..]);
    let (stamp, position) = entry.split_once('-').unwrap_or_default();
    // The row was written after that end. Its own revision is the lower one only if a restore has numbered the rows anew.
    let written = row.mod_revision.cast_unsigned();
    End { position: position.parse().unwrap_or(written).min(written), stamp_ms: stamp.parse().unwrap_or(0) }
}
