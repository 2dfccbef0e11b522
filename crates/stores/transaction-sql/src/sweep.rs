//! Puts the markers of settled branches aside until they expire, and audits a server first if [`transaction_recovery::Sweeper`] asks for it.

use std::collections::BTreeSet;

use futures_util::future::BoxFuture;
use sim_hooks::reached;
use transaction_contract::marker_pack::PACK_PREFIX;
use transaction_contract::marker_table::{KEPT_PREFIX, MarkerTable, Selection};
use transaction_contract::participant::{BranchError, InDoubt, Ledger};
use transaction_contract::xid::{QUALIFIER_PREFIX, Xid};
use transaction_recovery::{Audit, End, Watermark};

use crate::expiry::Expiry;

/// Ends the receipt of a PostgreSQL branch that has a marker.
pub const MARKED: &str = "+marker";

/// What the sweeps of one database remember.
#[derive(Default)]
pub struct Sweeper {
    core: transaction_recovery::Sweeper,
    /// Of the dates of keys, and of the markers that have a row each.
    singles: Expiry,
    packs: Expiry,
}

/// The rows of the marker table.
struct Rows {
    markers: BTreeSet<Xid>,
    /// This cluster's.
    watermarks: BTreeSet<Watermark>,
}

/// Whether the branch wrote a marker that sweeps account for. In MySQL and MariaDB, its receipt is then its qualifier.
pub fn has_marker(InDoubt { xid, receipt, .. }: &InDoubt) -> bool {
    receipt.as_ref().is_some_and(|receipt| receipt.ends_with(MARKED) || *receipt == xid.qualifier())
}

/// Whether the branch is of a client's own id, and so has inserted a key.
fn has_key(Xid { transaction, .. }: &Xid) -> bool {
    transaction.stem().is_some() || transaction.sequence().is_none()
}

impl Sweeper {
    /// Sweeps the table once.
    pub fn sweep<'a>(
        &'a mut self,
        table: &'a mut dyn MarkerTable,
        ledger: &'a dyn Ledger,
    ) -> BoxFuture<'a, Result<(), BranchError>> {
        Box::pin(async move {
            let is_first = table.begin_sweep();
            let origin = ledger.origin();
            let server = table.server().await?;
            let Some(mut rows) = Rows::read(table, origin).await? else {
                return self.recreate(table, ledger, &server).await;
            };
            self.core.on_read(&server, is_first, rows.watermarks.last().copied());
            while let Some(since) = self.core.audit_from() {
                let committed = ledger.committed_since(since).await?.into_iter().filter(has_marker);
                let mut present = BTreeSet::from_iter(table.prepared().await?);
                let read = Rows::read(table, origin).await?;
                rows = read.ok_or_else(|| BranchError::unavailable("the marker table is gone"))?;
                present.extend(rows.markers.iter().cloned());
                let committed = committed.map(|branch| branch.xid).collect();
                if let Audit::Lost(lost) =
                    self.core.audit(committed, &present, rows.watermarks.last().copied())
                {
                    ledger.report_lost(lost).await?;
                    self.core.on_audited(&server);
                }
            }
            let settled: Vec<Xid> = rows.markers.into_iter().filter(|xid| ledger.is_settled(xid)).collect();
            let (mut added_singles, mut added_packs) = (0, 0);
            if !settled.is_empty() {
                let watermark = self.core.advance(ledger.newest_end()?);
                let kept = ledger.rows_to_keep(&settled);
                reached!("a sweep keeps the markers of finished transactions", if !kept.is_empty());
                added_packs = kept.iter().filter(|row| row.starts_with(PACK_PREFIX)).count();
                added_singles = kept.len() - added_packs + settled.iter().filter(|xid| has_key(xid)).count();
                let new = [vec![watermark.row(origin)], kept].concat();
                let mut old: Vec<String> = settled.iter().map(Xid::to_string).collect();
                old.extend(
                    rows.watermarks.iter().filter(|old| **old != watermark).map(|old| old.row(origin)),
                );
                table.replace(&new, &old).await?;
            }
            self.singles.step(table, ledger, KEPT_PREFIX, added_singles).await?;
            self.packs.step(table, ledger, PACK_PREFIX, added_packs).await
        })
    }

    /// Either a migration has dropped the table, or this is a replica that stopped before the table was created.
    async fn recreate(
        &mut self,
        table: &mut dyn MarkerTable,
        ledger: &dyn Ledger,
        server: &str,
    ) -> Result<(), BranchError> {
        if self.core.server() != Some(server) {
            let mut lost = ledger.committed_since(End::ZERO).await?;
            lost.retain(|it| has_marker(it) && table.is_from_elsewhere(it, server, self.core.server()));
            ledger.report_lost(lost.into_iter().map(|branch| branch.xid).collect()).await?;
        }
        self.core.on_audited(server);
        let watermark = self.core.advance(ledger.newest_end()?);
        let created = table.create(&watermark.row(ledger.origin())).await;
        created.map_err(|error| error.at("the marker table is gone, and cannot be created"))?;
        tracing::warn!(
            "a database had lost its marker table, which has been created again; exclude it from migrations"
        );
        Ok(())
    }
}

impl Rows {
    async fn read(table: &mut dyn MarkerTable, origin: u64) -> Result<Option<Rows>, BranchError> {
        // The watermarks come second, so that they show any sweep that has removed a marker.
        let markers = table.select(&Selection::of(QUALIFIER_PREFIX)).await?;
        let watermarks = table.select(&Selection::of(Watermark::prefix(origin))).await?;
        Ok(markers.zip(watermarks).map(|(markers, watermarks)| Rows {
            markers: markers.iter().filter_map(|row| Xid::parse(row)).collect(),
            watermarks: watermarks.iter().filter_map(|row| Watermark::parse(origin, row)).collect(),
        }))
    }
}
