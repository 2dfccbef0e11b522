//! The rows of transactions in `system`.
//!
//! ```text
//!   dtm/transactions/GID      the record, as JSON
//!   dtm/open/GID              empty; exists until the transaction ends, and is rewritten to wake the leader
//!   dtm/finished/TIME/GID     empty; orders finished transactions for removal
//! ```
//!
//! [`crate::retention`] has the rows that remain of a transaction after that.

use bytes::Bytes;
use etcd_machine::{Compare, KeyValue, RangeRequest, Revision, TxnRequest};
use saga_core::{Millis, RECORD_BYTES_MAX, Status, Transaction, VERSION};
use service_kit::{ApiError, Step, Store, cluster_time, fork, ops};
use sim_hooks::planted;

use crate::error::DtmError;
use crate::{invariants, retention};

pub(crate) const TRANSACTIONS: &str = "dtm/transactions/";
pub(crate) const OPEN: &str = "dtm/open/";
pub(crate) const FINISHED: &str = "dtm/finished/";

/// Changes a transaction. It runs again after a conflict.
pub(crate) type Change<'a> = &'a (dyn Fn(&mut Transaction) -> Result<(), DtmError> + Sync);

/// Who changes a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writer {
    Client,
    Driver,
    /// May change a transaction that is in doubt, which ends the doubt.
    Operator,
}

/// A transaction as it is stored.
pub(crate) struct Record {
    pub transaction: Transaction,
    pub create_revision: Revision,
    pub mod_revision: Revision,
}

#[derive(Clone)]
pub(crate) struct Records(pub Store);

impl Records {
    pub(crate) async fn load(&self, gid: &str) -> Result<Option<Record>, DtmError> {
        self.0.barrier().await?;
        self.load_local(gid)
    }

    pub(crate) fn load_local(&self, gid: &str) -> Result<Option<Record>, DtmError> {
        self.0.get_local(key(gid))?.as_ref().map(decode).transpose()
    }

    /// As [`load_local`](Records::load_local), with an error that says what is left if the record is not.
    pub(crate) fn require_local(&self, gid: &str) -> Result<Record, DtmError> {
        match self.load_local(gid)? {
            Some(record) => Ok(record),
            None => Err(self.outcome_local(gid)?.map_or(DtmError::UnknownGid, DtmError::Finished)),
        }
    }

    /// Whether it was open at the last fork, and has not been resumed.
    pub(crate) fn is_in_doubt(&self, record: &Record) -> Result<bool, DtmError> {
        Ok(!record.transaction.status.is_final() && record.mod_revision < self.0.in_doubt_below()?)
    }

    /// Holds until the next fork. A record that is written after a fork is not in doubt, so take this before looking at the record.
    pub(crate) fn same_history(&self) -> Result<Compare, DtmError> {
        Ok(ops::unchanged(fork::KEY, self.0.fork_revision()?))
    }

    #[cfg(test)]
    pub(crate) async fn create(&self, transaction: &Transaction) {
        let write = self.to_write(transaction, 0, Writer::Client).unwrap();
        assert!(self.0.txn(write).await.unwrap().1.succeeded);
    }

    /// The write of a transaction whose record is still that of `mod_revision`, which is 0 for a new one.
    pub(crate) fn to_write(
        &self,
        transaction: &Transaction,
        mod_revision: Revision,
        writer: Writer,
    ) -> Result<TxnRequest, DtmError> {
        let (gid, now) = (&transaction.gid, transaction.updated_at);
        let value = serde_json::to_vec(transaction).expect("a record has only text keys");
        // A full record can still be submitted, aborted or stopped.
        let may_have_grown = mod_revision == 0 || transaction.status == Status::Prepared;
        if writer == Writer::Client && may_have_grown && value.len() > RECORD_BYTES_MAX {
            return Err(DtmError::TooLarge(RECORD_BYTES_MAX));
        }
        if writer == Writer::Client && transaction.status == Status::Prepared {
            self.0.admit(&key(gid), &value)?;
        }
        let mut success = vec![ops::put(key(gid), value)];
        if transaction.status.is_final() {
            success.push(ops::delete(format!("{OPEN}{gid}")));
            success.push(ops::put(format!("{FINISHED}{}/{gid}", retention::time_text(now)), ""));
        } else if writer != Writer::Driver {
            success.push(ops::put(format!("{OPEN}{gid}"), ""));
        }
        let mut compare = vec![ops::unchanged(key(gid), mod_revision)];
        if mod_revision == 0 {
            compare.push(ops::absent(retention::outcome_key(gid)));
        }
        planted!(SagaStepTrustsItsPlan => let compare = Vec::new());
        Ok(TxnRequest { compare, success, failure: Vec::new() })
    }

    /// Applies `change` to the latest record. Returns the result, and whether it differs.
    pub(crate) async fn update(
        &self,
        gid: &str,
        writer: Writer,
        change: Change<'_>,
    ) -> Result<(Transaction, bool), DtmError> {
        let plan = |_: &Store| -> Result<_, DtmError> {
            Ok(match self.plan_update(gid, writer, change)? {
                (transaction, Some(write)) => Step::Write(write, (transaction, true)),
                (transaction, None) => Step::Answer((transaction, false)),
            })
        };
        Ok(self.0.step(key(gid), plan).await?.1)
    }

    /// Applies `change` to this member's copy of the record. Returns the result, and its write if it differs.
    pub(crate) fn plan_update(
        &self,
        gid: &str,
        writer: Writer,
        change: Change<'_>,
    ) -> Result<(Transaction, Option<TxnRequest>), DtmError> {
        let same_history = self.same_history()?;
        let record = self.require_local(gid)?;
        if writer != Writer::Operator && self.is_in_doubt(&record)? {
            return Err(DtmError::InDoubt);
        }
        let mut transaction = record.transaction.clone();
        change(&mut transaction)?;
        if transaction == record.transaction {
            return Ok((transaction, None));
        }
        let check = || invariants::check_change(&record.transaction, &transaction, writer);
        match writer {
            // Its task starts again from the record.
            Writer::Driver => check(),
            Writer::Client | Writer::Operator => {
                supervisor::catch_panic_now("saga", check).map_err(ApiError::internal)?
            }
        }
        transaction.updated_at = stamp();
        let mut write = self.to_write(&transaction, record.mod_revision, writer)?;
        write.compare.push(same_history);
        Ok((transaction, Some(write)))
    }

    /// Up to `limit` gids of [`TRANSACTIONS`] or [`OPEN`] that sort after `after`, as this member has applied them; 0: all.
    pub(crate) fn gids_local(
        &self,
        index: &'static str,
        after: &str,
        limit: i64,
    ) -> Result<(Revision, Vec<String>), DtmError> {
        let key = format!("{index}{after}\0").into();
        let (revision, found) =
            self.0.range_local(&RangeRequest { key, limit, keys_only: true, ..ops::prefix_range(index) })?;
        Ok((revision, found.kvs.iter().map(|pair| name_in(&pair.key, index.len())).collect()))
    }
}

pub(crate) fn key(gid: &str) -> Bytes {
    format!("{TRANSACTIONS}{gid}").into()
}

/// What follows the prefix of a key.
pub(crate) fn name_in(key: &[u8], prefix_len: usize) -> String {
    String::from_utf8_lossy(key.get(prefix_len..).unwrap_or_default()).into_owned()
}

pub(crate) fn now() -> Millis {
    cluster_time::since_epoch().as_millis() as Millis
}

/// The time to store where a time-out or the retention begins (`NoSingleClockEnds`).
pub(crate) fn stamp() -> Millis {
    cluster_time::latest_ms()
}

pub(crate) fn decode(pair: &KeyValue) -> Result<Record, DtmError> {
    let transaction = serde_json::from_slice::<Transaction>(&pair.value)
        .ok()
        .filter(|stored| stored.version == VERSION && invariants::is_sound(stored));
    let transaction =
        transaction.ok_or_else(|| ApiError::internal("the record is damaged, or of a newer version"))?;
    Ok(Record { transaction, create_revision: pair.create_revision, mod_revision: pair.mod_revision })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use saga_core::{Answer, Target};
    use service_kit::testing::TestCluster;

    use super::*;

    const STORED: &str = r#"{"version":1,"gid":"g","trans_type":"saga","status":"submitted","created_at":1,"updated_at":2,"rollback_reason":null,"options":{"timeout_seconds":null,"retry_interval_seconds":10,"request_timeout_seconds":3,"retry_limit":null,"delay_seconds":0,"is_concurrent":false,"headers":{},"custom_data":""},"check_back":{"url":"","status":"prepared"},"branches":[{"id":"01","payload":"{}","after":[],"forward":{"url":"http://a/","status":"prepared","retry":{"attempts":1,"doublings":1,"due_at":9,"last_error":"e"}},"undo":{"url":"http://c/","status":"prepared"},"needs_undo":false}]}"#;

    #[test]
    fn the_stored_form_is_stable() {
        let record = decode(&KeyValue { value: STORED.into(), ..KeyValue::default() }).unwrap();
        assert_eq!(serde_json::to_string(&record.transaction).unwrap(), STORED);
    }

    #[test]
    fn a_record_that_would_end_half_done_is_damaged() {
        for (sound, damaged) in [
            (r#"a/","status":"prepared""#, r#"a/","status":"failed""#),
            (r#""after":[]"#, r#""after":[0]"#),
            (r#""after":[]"#, r#""after":[7]"#),
        ] {
            let row = KeyValue { value: STORED.replace(sound, damaged).into(), ..KeyValue::default() };
            assert!(decode(&row).is_err(), "{damaged}");
        }
    }

    #[sim_test::test]
    async fn a_change_that_breaks_an_invariant_is_named_and_not_stored() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        records.create(&serde_json::from_str(STORED).unwrap()).await;
        let broken = || supervisor::failures().into_iter().find(|it| it.task == "saga")?.broken_invariant;

        let reopen = |transaction: &mut Transaction| {
            transaction.status = Status::Prepared;
            Ok(())
        };
        assert!(records.update("g", Writer::Client, &reopen).await.is_err());
        assert_eq!(broken().as_deref(), Some("DecisionStays"));

        // The first run of the driver's task skips the call.
        let runs = AtomicU32::new(0);
        let advance = |transaction: &mut Transaction| {
            assert_eq!(transaction.status, Status::Submitted);
            match runs.fetch_add(1, Ordering::Relaxed) {
                0 => transaction.status = Status::Succeed,
                _ => transaction.advance(&[(Target::Forward(0), Answer::Success)], 10),
            }
            Ok(())
        };
        supervisor::supervise("saga", (), |()| records.update("g", Writer::Driver, &advance)).await;
        assert_eq!(broken().as_deref(), Some("AllOrNothing"));
        let stored = records.load("g").await.unwrap().unwrap().transaction;
        assert_eq!([stored.status, stored.branches[0].forward.status], [Status::Succeed; 2]);
    }

    #[sim_test::test]
    async fn a_write_that_was_planned_before_a_fork_does_not_end_the_doubt() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        records.create(&serde_json::from_str(STORED).unwrap()).await;
        let advance = |transaction: &mut Transaction| {
            transaction.advance(&[(Target::Forward(0), Answer::Ongoing)], 10);
            Ok(())
        };
        let (_, write) = records.plan_update("g", Writer::Driver, &advance).unwrap();

        cluster.record_fork(false).await;

        assert!(!records.0.txn(write.unwrap()).await.unwrap().1.succeeded);
        assert!(matches!(records.update("g", Writer::Driver, &advance).await, Err(DtmError::InDoubt)));
    }
}
