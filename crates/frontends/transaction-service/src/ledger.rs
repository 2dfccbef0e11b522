//! The coordinator's records, as a participant's clean-up and audit see them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Revision;
use service_kit::{ApiError, Feature, cluster_time};
use sim_hooks::planted;
use transaction_contract::marker_pack;
use transaction_contract::marker_table::Kept;
use transaction_contract::operation::Target;
use transaction_contract::participant::{Answer, BranchError, InDoubt, Ledger};
use transaction_contract::xid::{TransactionId, Xid};
use transaction_recovery::End;

use crate::record::{BranchState, Record};
use crate::resource::Resource;
use crate::term::{Known, Term};
use crate::{finished, rows, transaction, twins};

/// How many of the newest finished transactions an audit reads.
const AUDITED_MAX: usize = 50_000;
/// How often to look whether a transaction's end has been written.
pub const END_POLL: Duration = Duration::from_millis(20);

#[derive(Clone)]
pub struct Records {
    pub term: Arc<Term>,
    pub target: Target,
    /// Of the resource that is being audited. Its name may pass to another database meanwhile.
    pub registration: Option<Revision>,
}

impl Records {
    fn committed(&self, since: End) -> Result<Vec<InDoubt>, ApiError> {
        let Target::Resource(name) = &self.target else { return Ok(Vec::new()) };
        let row = self.term.participants.row(name)?;
        let resource: Resource = rows::decode(&row)?;
        // Before that, the name may have stood for another database.
        let since = End { position: since.position.max(row.create_revision.cast_unsigned()), ..since };
        let mut branches = Vec::new();
        let mut take = |record: &Record| {
            // A transaction that was open at the registration ends after it, but has its branch in the earlier database.
            if resource.is_newer_than(record.attempt) {
                return;
            }
            if record.attempt.origin == self.origin() && record.orphan_of.is_none() && !record.is_heuristic()
            {
                let all = record.branches.iter().enumerate();
                let here =
                    all.filter(|(_, it)| it.target == self.target && it.state == BranchState::Committed);
                branches.extend(here.map(|(index, _)| record.in_doubt(index)));
            }
        };
        self.term.open_transactions().iter().for_each(|live| take(&live.record()));
        let unreadable =
            finished::visit_newest(&self.term.store, rows::INDEX, since, AUDITED_MAX, |record| {
                take(&record)
            })?;
        if unreadable > 0 {
            tracing::error!(
                "the audit of {} is incomplete: {unreadable} rows of finished transactions are unreadable",
                self.target
            );
        }
        // Checked last, so that no branch in the name's next database can be among these.
        if self.term.participants.registration(&self.target)? != self.registration {
            return Err(ApiError::unavailable(format_args!("{} was removed during its audit", self.target)));
        }
        Ok(branches)
    }

    /// Marks the branch as damaged, and opens its transaction again. The result is ready when that is durable.
    async fn mark_lost(
        &self,
        xid: &Xid,
    ) -> Result<Option<impl Future<Output = ()> + Send + use<>>, ApiError> {
        // The scan found it prepared on this server, and has committed it there.
        if self.term.find(&TransactionId::of_orphan(xid))?.is_some() {
            return Ok(None);
        }
        let mark = |record: &mut Record| {
            let is_same = record.attempt == xid.attempt && self.term.is_sound(record);
            let branch =
                record.branches.get_mut(usize::from(xid.branch)).filter(|it| is_same && !it.is_damaged)?;
            (branch.state, branch.is_damaged, record.is_forgotten) = (BranchState::RolledBack, true, false);
            record.note(format!(
                "heuristic damage: {} lost its commit in a failover or a restore",
                self.target
            ));
            Some(self.term.writer.save(record, Vec::new()))
        };
        loop {
            match self.term.find(&xid.transaction)? {
                None => return Ok(None),
                Some(Known::Ended(mut record)) => {
                    let Some(durable) = mark(&mut record) else { return Ok(None) };
                    if transaction::resume(&self.term, *record) {
                        return Ok(Some(durable));
                    }
                }
                Some(Known::Open(live)) => {
                    let mut record = live.record();
                    // Otherwise its end is being written.
                    if !record.is_finished() || record.needs_operator() {
                        return Ok(mark(&mut record));
                    }
                }
            }
            tokio::time::sleep(END_POLL).await;
        }
    }
}

impl Ledger for Records {
    fn origin(&self) -> u64 {
        self.term.origin()
    }

    fn is_settled(&self, xid: &Xid) -> bool {
        self.term.is_settled(xid) && twins::is_cleared(&self.term, &self.target, xid.attempt)
    }

    fn epoch(&self) -> u64 {
        self.term.epoch()
    }

    fn rows_to_keep(&self, markers: &[Xid]) -> Vec<String> {
        planted!(MarkersGoAtOnce => return Vec::new());
        let swept_at = Duration::from_millis(cluster_time::latest_ms());
        if self.term.host.has(Feature::PackedMarkers) {
            return marker_pack::pack(markers, swept_at);
        }
        markers.iter().map(|xid| Kept { xid: xid.clone(), swept_at }.to_string()).collect()
    }

    fn expired(&self, mut kept: Vec<Kept>) -> Vec<Kept> {
        let term = &self.term;
        let horizon = term.horizon();
        let may_lack_records = term.may_lack_records();
        // By their attempts, since the row that dates an id's key is not named after its transaction.
        let open: BTreeSet<_> = term.open_transactions().iter().map(|live| live.record().attempt).collect();
        let is_ours = |xid: &Xid| match term.is_lost(xid) {
            true => !may_lack_records && !term.ancestry.relatives().was_at_work(xid.attempt.origin),
            false => self.is_settled(xid),
        };
        kept.retain(|it| {
            horizon.has_passed(it.swept_at.as_millis() as u64)
                && !open.contains(&it.xid.attempt)
                && is_ours(&it.xid)
        });
        kept
    }

    fn newest_end(&self) -> Result<End, BranchError> {
        finished::newest_end(&self.term.store).map_err(BranchError::unavailable)
    }

    fn committed_since(&self, since: End) -> Answer<'_, Vec<InDoubt>> {
        let records = self.clone();
        let read = serving::spawn_blocking(move || records.committed(since));
        Box::pin(async { read.await.map_err(BranchError::unavailable)?.map_err(BranchError::unavailable) })
    }

    fn report_lost(&self, branches: Vec<Xid>) -> Answer<'_, ()> {
        Box::pin(async move {
            let mut writes = Vec::new();
            for xid in &branches {
                writes.extend(self.mark_lost(xid).await.map_err(BranchError::unavailable)?);
            }
            if !writes.is_empty() {
                tracing::error!(
                    "heuristic damage: {} has lost {} committed branches",
                    self.target,
                    writes.len()
                );
            }
            futures_util::future::join_all(writes).await;
            Ok(())
        })
    }
}
