//! The ids that clients have chosen, after the records of their transactions have expired (CommitsOnce).
//!
//! The write that deletes a record adds its id's row, so a reader that looks for the record first always finds one of the two. A commit
//! costs nothing more, and the records of earlier releases are treated like any other. Nothing of this is held in memory.

use std::collections::BTreeMap;

use etcd_machine::{KeyValue, RequestOp, TxnRequest};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Store, ops};
use transaction_contract::operation::{Concurrency, ProtocolName};
use transaction_contract::participant::{BranchError, ErrorKind};
use transaction_contract::xid::{Attempt, TransactionId};
use transaction_recovery::End;

use crate::pack::Pack;
use crate::record::{Record, State};
use crate::rows;

/// So many digits of a fingerprint are kept. Another request under the same id then passes for a repetition once in four billion times.
const FINGERPRINT_DIGITS: usize = 8;

/// The row of one id. There can be tens of millions, so its stored names are short.
#[derive(Serialize, Deserialize)]
struct IdRow {
    /// The stamp of its batch, which names the pack with its record.
    #[serde(rename = "t")]
    stamp_ms: u64,
    #[serde(rename = "f", skip_serializing_if = "Option::is_none")]
    fingerprint: Option<String>,
    /// Whether it went step by step. Otherwise it was a one-shot request.
    #[serde(rename = "b", default, skip_serializing_if = "is_default")]
    was_begun: bool,
    #[serde(rename = "a", default, skip_serializing_if = "is_default")]
    has_aborted: bool,
    #[serde(rename = "r", default, skip_serializing_if = "is_default")]
    had_result: bool,
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    protocol: ProtocolName,
    #[serde(rename = "c", default, skip_serializing_if = "is_default")]
    concurrency: Concurrency,
    /// The whole record, in the rare case that neither "committed" nor "aborted" would be true.
    #[serde(skip_serializing_if = "Option::is_none")]
    record: Option<Box<Record>>,
}

/// The ids that one write keeps.
#[derive(Default)]
pub struct Batch {
    /// By the digits of their stems.
    records: BTreeMap<String, Record>,
    bytes: usize,
}

impl Batch {
    /// Takes a record that has used up its client's id, and ignores any other. A `begin` that has aborted leaves its id free.
    pub fn add(&mut self, store: &Store, record: Record) -> Result<(), ApiError> {
        let Some(stem) = record.own_stem() else { return Ok(()) };
        let digits = rows::stem_digits(&stem);
        if record.state != State::Committed {
            // A leader of 0.8.0 does not read these rows, so it may have run the id again. Its abort must not hide the commit.
            let is_taken =
                self.records.contains_key(&digits) || store.get_local(rows::id(&digits))?.is_some();
            if is_taken || record.id.stem().is_some() {
                return Ok(());
            }
        }
        self.bytes += rows::encode(&record).len();
        self.records.insert(digits, record);
        Ok(())
    }

    /// The size of its records, before they are compressed.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The writes that keep its ids, and their records if `keeps_results`. No transaction of the batch has ended after `end`.
    pub fn puts(&self, end: End, keeps_results: bool) -> Vec<RequestOp> {
        if self.records.is_empty() {
            return Vec::new();
        }
        let entry = rows::index_entry(end.stamp_ms, end.position);
        let mut puts = Vec::new();
        for (digits, record) in &self.records {
            puts.push(ops::put(rows::id(digits), rows::encode(&IdRow::of(record, end.stamp_ms))));
        }
        let listing = Vec::from_iter(self.records.keys().map(String::as_str)).join(" ");
        puts.push(ops::put(format!("{}{entry}", rows::ID_INDEX), listing));
        if keeps_results {
            let mut pack = Pack::default();
            for record in self.records.values() {
                let stem = record.own_stem().expect("a batch has only records with a client's id");
                pack.add(&stem, rows::encode(record));
            }
            puts.push(ops::put(format!("{}{entry}", rows::RESULTS), pack.compress()));
        }
        puts
    }
}

impl IdRow {
    fn of(record: &Record, stamp_ms: u64) -> IdRow {
        let is_unusual = record.is_heuristic() || record.is_overridden || record.is_duplicate();
        IdRow {
            stamp_ms,
            fingerprint: record.fingerprint.as_ref().map(|it| it.chars().take(FINGERPRINT_DIGITS).collect()),
            was_begun: record.id.stem().is_some(),
            has_aborted: record.state != State::Committed,
            had_result: record.result.is_some() || record.results.is_some(),
            protocol: record.protocol,
            concurrency: record.concurrency,
            record: is_unusual.then(|| Box::new(record.clone())),
        }
    }

    /// As much of the record as is still known. It has no branches, so it is only for answers to clients.
    fn into_record(self, user: Option<&str>, chosen: &TransactionId) -> Record {
        let attempt = Attempt { origin: 0, epoch: 0, sequence: self.stamp_ms.saturating_mul(1000) };
        let mut record = Record::new(chosen.clone(), attempt);
        if self.was_begun {
            record.id = chosen.stem_for(user);
            record.chosen_id = Some(chosen.clone());
        }
        record.state = if self.has_aborted { State::Aborted } else { State::Committed };
        if self.has_aborted {
            record.reason = Some(BranchError::new(ErrorKind::Rejected, "the reason is no longer kept"));
        }
        record.user = user.map(str::to_owned);
        record.fingerprint = self.fingerprint;
        record.protocol = self.protocol;
        record.concurrency = self.concurrency;
        record.is_result_lost = self.had_result;
        record
    }
}

/// What is left of the transaction that `user` has run under this id, as this member has applied it. Look for its record first.
pub fn find(store: &Store, user: Option<&str>, chosen: &TransactionId) -> Result<Option<Record>, ApiError> {
    let stem = chosen.stem_for(user);
    let Some(row) = store.get_local(rows::id(&rows::stem_digits(&stem)))? else { return Ok(None) };
    let mut kept: IdRow = rows::decode(&row)?;
    if let Some(record) = kept.record.take() {
        return Ok(Some(*record));
    }
    for pack in &store.range_local(&ops::prefix_range(rows::results_at(kept.stamp_ms)))?.1.kvs {
        if let Some(record) = Pack::read(pack)?.find(&stem)? {
            return Ok(Some(record));
        }
    }
    Ok(Some(kept.into_record(user, chosen)))
}

/// Deletes a row of the index of ids, and the ids that it lists. `stamp_ms` is the one in its key.
pub fn removal(store: &Store, index_row: &KeyValue, stamp_ms: u64) -> Result<TxnRequest, ApiError> {
    let mut deletes = vec![ops::delete(index_row.key.clone())];
    for digits in String::from_utf8_lossy(&index_row.value).split(' ') {
        let Some(row) = store.get_local(rows::id(digits))? else { continue };
        // An id that has ended again belongs to a later batch, and has its time. An unreadable row goes with this one.
        let has_ended_again = rows::decode::<IdRow>(&row).is_ok_and(|kept| kept.stamp_ms != stamp_ms);
        if !has_ended_again {
            deletes.push(ops::delete(row.key));
        }
    }
    Ok(TxnRequest {
        // Keeps a late copy of this write from deleting an id that has been used again.
        compare: vec![ops::unchanged(index_row.key.clone(), index_row.mod_revision)],
        success: deletes,
        failure: Vec::new(),
    })
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
