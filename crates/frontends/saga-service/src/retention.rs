//! What is kept of a finished transaction, and what a gid without any row means.
//!
//! ```text
//!   its record ──the records' retention──▶ its outcome ──the gids' retention──▶ nothing, but the horizon has passed it
//!
//!   dtm/gids/GID                an `Outcome`, as JSON
//!   dtm/gid-batches/TIME/GID    the gids whose outcomes were written together; TIME and GID are of the last to finish
//!   dtm/gid-horizon             the latest TIME of a batch that was removed
//! ```
//!
//! Invariant:
//! - GidRunsOnce  One write replaces a record by its outcome, and a new record needs both to be absent. Only age removes an
//!   outcome: a full keyspace refuses new transactions instead.

use std::hash::Hasher;
use std::time::Duration;

use bytes::Bytes;
use etcd_machine::{KeyValue, RangeRequest, Revision, TxnRequest};
use saga_core::{Millis, Status, TransType, Transaction};
use serde::{Deserialize, Serialize};
use service_kit::fork::{Fork, ForkCause, HistoryId};
use service_kit::{ApiError, Host, cluster_time, ops};
use sim_hooks::{knob, reached};
use types::Fingerprinter;

use crate::error::DtmError;
use crate::gid::Assigned;
use crate::records::{self, FINISHED, Records};

const OUTCOMES: &str = "dtm/gids/";
const BATCHES: &str = "dtm/gid-batches/";
const HORIZON: &str = "dtm/gid-horizon";
const TIME_DIGITS: usize = 16;
/// Of the keys that one write removes. That write names each gid five times, and must fit a request.
const BATCH_BYTES: usize = 32 << 10;

knob! {
    /// Finished transactions that one write removes.
    const REMOVAL_BATCH: usize = 500, simulated: 1..=4;
}

/// Enough of a finished transaction to answer its repetition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// It comes first, where the shares of `system` look for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(rename = "type")]
    pub trans_type: TransType,
    pub status: Status,
    /// See [`digest_of_steps`].
    pub steps: u64,
}

/// Why a gid has neither a record nor an outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// It has not run, or a client chose it and it ran longer ago than the retention.
    Unused,
    /// It was assigned before the end of a transaction that has been forgotten.
    Forgotten,
    /// It was assigned in another history.
    Lost,
    /// A client chose it, and a lost history would still remember it if it ran there.
    MayBeLost,
}

impl Outcome {
    fn of(transaction: &Transaction) -> Outcome {
        // A topic's step has a branch for each subscriber, with the ids `01-01`, `01-02` and so on.
        let mut branches = Vec::from_iter(&transaction.branches);
        branches.dedup_by(|a, b| a.id.split('-').next() == b.id.split('-').next());
        let mut steps =
            branches.iter().map(|it| [it.forward.url.expose(), it.undo.url.expose(), it.payload.as_str()]);
        Outcome {
            owner: transaction.owner.clone(),
            trans_type: transaction.trans_type,
            status: transaction.status,
            steps: digest_of_steps(transaction.trans_type, &mut steps),
        }
    }
}

/// Tells a repetition from other work with the same gid. Each step is its action, its compensation and its payload.
///
/// Only the payloads of a message count, since its record has a topic's subscribers and not the topic's name.
pub(crate) fn digest_of_steps(trans_type: TransType, steps: &mut dyn Iterator<Item = [&str; 3]>) -> u64 {
    let skipped = if trans_type == TransType::Saga { 0 } else { 2 };
    let mut digest = Fingerprinter::default();
    for part in steps.flat_map(|step| step.into_iter().skip(skipped)) {
        digest.write(&(part.len() as u64).to_le_bytes());
        digest.write(part.as_bytes());
    }
    digest.finish()
}

impl Records {
    /// Read the record first: it becomes an outcome, and never the other way.
    pub(crate) fn outcome_local(&self, gid: &str) -> Result<Option<Outcome>, DtmError> {
        let Some(row) = self.0.get_local(outcome_key(gid))? else { return Ok(None) };
        serde_json::from_slice(&row.value).map(Some).map_err(|error| damaged(&row, error))
    }

    /// For a gid that has neither a record nor an outcome.
    pub(crate) fn absence(&self, host: &Host, gid: &str, retention: Duration) -> Result<Absence, DtmError> {
        Ok(match Assigned::of(gid) {
            Some(assigned) if assigned.at <= self.horizon()?.0 => Absence::Forgotten,
            // Even a gid from before the restored moment may have been submitted after it.
            Some(assigned) if !assigned.is_of(self.history(host)?) => Absence::Lost,
            Some(_) => Absence::Unused,
            None if self.may_have_lost(host, retention)? => Absence::MayBeLost,
            None => Absence::Unused,
        })
    }

    /// What a gid that is assigned now says.
    pub(crate) fn assign(&self, host: &Host) -> Result<Assigned, DtmError> {
        // Clocks that were far ahead may have left the horizon in the future.
        let at = records::now().max(self.horizon()?.0 + 1);
        Ok(Assigned::new(at, self.history(host)?))
    }

    /// Replaces the records of the transactions that finished before `time` by their outcomes.
    pub(crate) async fn reduce_finished(&self, time: Millis) -> Result<(), DtmError> {
        loop {
            let mut finished = self.rows_before(FINISHED, time)?;
            finished.truncate(REMOVAL_BATCH.get());
            let Some(last) = finished.last() else { return Ok(()) };
            let batch_key = [BATCHES.as_bytes(), &last.key[FINISHED.len()..]].concat();
            let mut request = TxnRequest::default();
            let mut gids = Vec::new();
            for row in finished {
                // A record can be large, and is decoded.
                tokio::task::consume_budget().await;
                let gid = records::name_in(&row.key, FINISHED.len() + TIME_DIGITS + 1);
                // Otherwise a deposed leader could remove a new transaction with the same gid.
                request.compare.push(ops::unchanged(row.key.clone(), row.mod_revision));
                request.success.push(ops::delete(row.key));
                let Some(stored) = self.0.get_local(records::key(&gid))? else { continue };
                let outcome = match records::decode(&stored) {
                    Ok(record) => {
                        serde_json::to_vec(&Outcome::of(&record.transaction)).expect("it has only text keys")
                    }
                    // A damaged record must not stop the removal. Its gid stays taken, and reads as damaged.
                    Err(_) => Vec::new(),
                };
                request.success.push(ops::delete(stored.key));
                request.success.push(ops::put(outcome_key(&gid), outcome));
                gids.push(gid);
            }
            request.success.push(ops::put(batch_key, serde_json::to_vec(&gids).expect("a list of texts")));
            self.0.txn(request).await?;
            reached!("finished sagas are reduced to their outcomes");
        }
    }

    /// Removes the outcomes of the transactions that finished before `time`.
    pub(crate) async fn forget_finished(&self, time: Millis) -> Result<(), DtmError> {
        while let Some(batch) = self.rows_before(BATCHES, time)?.into_iter().next() {
            let gids: Vec<String> =
                serde_json::from_slice(&batch.value).map_err(|error| damaged(&batch, error))?;
            let finished_at = time_in(&batch, &batch.key[BATCHES.len()..])?;
            let (horizon, revision) = self.horizon()?;
            let mut request = TxnRequest {
                compare: vec![
                    ops::unchanged(batch.key.clone(), batch.mod_revision),
                    ops::unchanged(HORIZON, revision),
                ],
                success: vec![ops::delete(batch.key), ops::put(HORIZON, time_text(horizon.max(finished_at)))],
                failure: Vec::new(),
            };
            for gid in gids {
                // A member of release 0.8.0 knows no outcomes, and may have run the gid again. The later outcome is in a later batch.
                let outcome = self.0.get_local(outcome_key(&gid))?;
                if outcome.is_some_and(|row| row.mod_revision == batch.mod_revision) {
                    request.success.push(ops::delete(outcome_key(&gid)));
                }
            }
            self.0.txn(request).await?;
        }
        Ok(())
    }

    /// Whether a lost history may have had a transaction that this one lacks, and would still remember it.
    fn may_have_lost(&self, host: &Host, retention: Duration) -> Result<bool, DtmError> {
        // Only the cluster records a fork that had no `system` to record it in. The repair of another keyspace loses no transaction.
        let of_cluster = host.last_fork()?.filter(|fork| fork.cause != ForkCause::Repair);
        let mut forks = self.0.fork()?.into_iter().chain(of_cluster);
        Ok(forks.any(|fork| fork.at_ms as Millis >= kept_since(retention)))
    }

    /// A fork is recorded in `system`, in the cluster's record or in both. The later one has the greater id.
    fn history(&self, host: &Host) -> Result<HistoryId, DtmError> {
        Ok(self.0.history()?.id.max(Fork::history_after(host.last_fork()?).id))
    }

    /// No transaction that finished after this time has been forgotten. Also returns the revision of its row.
    fn horizon(&self) -> Result<(Millis, Revision), DtmError> {
        let Some(row) = self.0.get_local(HORIZON)? else { return Ok((0, 0)) };
        Ok((time_in(&row, &row.value)?, row.mod_revision))
    }

    /// The first rows of an index whose keys go on with a time.
    fn rows_before(&self, index: &'static str, time: Millis) -> Result<Vec<KeyValue>, DtmError> {
        let range_end = format!("{index}{}", time_text(time)).into();
        Ok(self.0.page_local(RangeRequest { range_end, ..ops::key_range(index) }, BATCH_BYTES)?)
    }
}

pub(crate) fn outcome_key(gid: &str) -> Bytes {
    format!("{OUTCOMES}{gid}").into()
}

/// Transactions that finished before this time have certainly been kept for `retention`.
pub(crate) fn kept_since(retention: Duration) -> Millis {
    cluster_time::earliest_ms().saturating_sub(retention.as_millis() as Millis)
}

/// Sorts as the time does.
pub(crate) fn time_text(time: Millis) -> String {
    format!("{time:0TIME_DIGITS$x}")
}

/// The time with which a part of `row` begins.
fn time_in(row: &KeyValue, part: &[u8]) -> Result<Millis, DtmError> {
    let digits = String::from_utf8_lossy(part.get(..TIME_DIGITS).unwrap_or_default());
    Millis::from_str_radix(&digits, 16).map_err(|error| damaged(row, error))
}

fn damaged(row: &KeyValue, error: impl std::fmt::Display) -> DtmError {
    ApiError::internal(format_args!("the row {} is damaged: {error}", records::name_in(&row.key, 0))).into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use service_kit::cluster_time::{Agreement, Offset};
    use service_kit::testing::TestCluster;

    use super::*;
    use crate::records::{TRANSACTIONS, Writer};
    use crate::tests::transaction;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn the_stored_form_of_an_outcome_is_stable() {
        let saga = Transaction { owner: Some("ann".to_owned()), ..saga("g", Status::Succeed, 0) };
        let stored = serde_json::to_string(&Outcome::of(&saga)).unwrap();
        assert_eq!(stored, r#"{"owner":"ann","type":"saga","status":"succeed","steps":3430212892804943070}"#);
    }

    #[sim_test::test]
    async fn neither_of_two_clocks_that_differ_shortens_the_retention() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        let right = Offset::of(cluster_time::now(), Duration::ZERO);
        let [behind, ahead] = [-7_200_000, 7_200_000].map(|error_ms| Offset(right.0 + error_ms));
        let is_kept = async |agreement| {
            cluster_time::set(agreement);
            records.reduce_finished(kept_since(HOUR)).await.unwrap();
            records.load("g").await.unwrap().is_some()
        };
        records.create(&saga("g", Status::Submitted, 0)).await;
        cluster_time::set(Agreement::Disputed { earliest: behind, likely: behind, latest: right });
        records.update("g", Writer::Operator, &|transaction| Ok(transaction.force_stop()?)).await.unwrap();

        assert!(is_kept(Agreement::Confirmed(right)).await);
        assert!(is_kept(Agreement::Disputed { earliest: right, likely: ahead, latest: ahead }).await);
        assert!(!is_kept(Agreement::Confirmed(ahead)).await);
    }

    #[sim_test::test]
    async fn a_gid_may_be_lost_after_a_restore_that_had_no_system() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        for (cause, expected) in
            [(ForkCause::Repair, Absence::Unused), (ForkCause::Restore, Absence::MayBeLost)]
        {
            cluster.record_fork_outside_system(cause).await;
            assert_eq!(records.absence(&cluster.host, "g", HOUR).unwrap(), expected);
        }
    }

    #[sim_test::test]
    async fn only_transactions_that_finished_long_enough_ago_are_reduced_and_then_forgotten() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        for (gid, status, at) in
            [("old/1", Status::Succeed, 99), ("new", Status::Failed, 100), ("open", Status::Aborting, 1)]
        {
            records.create(&saga(gid, status, at)).await;
        }
        let absences = || {
            let gids = [99, 100].map(|at| Assigned::new(at, HistoryId::default()).to_gid(0));
            gids.map(|gid| records.absence(&cluster.host, &gid, HOUR).unwrap())
        };
        records.reduce_finished(100).await.unwrap();
        records.forget_finished(99).await.unwrap();
        assert_eq!(records.gids_local(TRANSACTIONS, "", 0).unwrap().1, ["new", "open"]);
        assert_eq!(records.outcome_local("old/1").unwrap().unwrap().status, Status::Succeed);
        assert_eq!(absences(), [Absence::Unused; 2]);

        records.forget_finished(100).await.unwrap();
        assert_eq!(absences(), [Absence::Forgotten, Absence::Unused]);
        assert_eq!(records.0.list("dtm/gid").await.unwrap().1.len(), 1, "only the horizon is left");
    }

    #[sim_test::test]
    async fn a_write_that_was_planned_on_a_stale_copy_does_not_run_a_gid_again() {
        let cluster = TestCluster::start().await;
        let records = Records(cluster.host.system().unwrap());
        let stale = records.to_write(&saga("g", Status::Submitted, 0), 0, Writer::Client).unwrap();
        records.create(&saga("g", Status::Succeed, 1)).await;
        records.reduce_finished(2).await.unwrap();
        assert!(!records.0.txn(stale).await.unwrap().1.succeeded);
    }

    fn saga(gid: &str, status: Status, updated_at: Millis) -> Transaction {
        Transaction {
            gid: gid.to_owned(),
            status,
            updated_at,
            ..transaction("saga", 1, json!({}), Status::Submitted)
        }
    }
}
