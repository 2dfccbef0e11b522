//! Puts the markers of settled branches aside until they expire, and notices when a server lacks some that it should have.
//!
//! A marker is a row that a branch inserts itself, so it exists exactly if the branch committed. Before a sweep deletes markers, it
//! writes a watermark: a row with the time. A replica applies changes in order. So it has every branch whose transaction ended
//! before its newest watermark, and the marker of each later branch that it has.

use std::collections::BTreeSet;

use sim_hooks::reached;

use super::marker_table::{KEPT_PREFIX, Kept, MarkerTable, Selection};
use crate::participant::{BranchError, InDoubt, Ledger};
use crate::record::now_ms;
use crate::rows::since_1970;
use crate::xid::{QUALIFIER_PREFIX, Xid};

/// Ends the receipt of a PostgreSQL branch that has a marker.
pub const MARKED: &str = "+marker";

/// A sweep looks at this many kept markers, and at more while many come or go.
const EXPIRY_ROWS_MIN: usize = 200;
const EXPIRY_ROWS_MAX: usize = 50_000;
/// How many it looks at for each one that comes or goes. This bounds the share of kept markers that are overdue.
const EXPIRY_FACTOR: usize = 4;

/// The server and its watermark at the last sweep.
#[derive(Default)]
pub struct Sweeper {
    server: Option<String>,
    watermark_ms: u64,
    /// The kept marker after which the search for expired ones goes on.
    expiry_cursor: String,
    last_expired: usize,
}

/// The rows of the marker table.
struct Rows {
    markers: BTreeSet<Xid>,
    /// This cluster's.
    watermarks_ms: BTreeSet<u64>,
}

/// Whether the branch wrote a marker that sweeps account for. In MySQL and MariaDB, its receipt is then its qualifier.
pub fn has_marker(InDoubt { xid, receipt, .. }: &InDoubt) -> bool {
    receipt.as_ref().is_some_and(|receipt| receipt.ends_with(MARKED) || *receipt == xid.qualifier())
}

impl Sweeper {
    pub async fn sweep(
        &mut self,
        table: &mut dyn MarkerTable,
        ledger: &dyn Ledger,
    ) -> Result<(), BranchError> {
        let prefix = format!("swept-{:016x}-", ledger.origin());
        let (is_first, server) = (table.begin_sweep(), table.server().await?);
        let Some(rows) = Rows::read(table, &prefix).await? else {
            return self.recreate(table, ledger, &prefix, server).await;
        };
        if is_first || self.server.as_ref() != Some(&server) || rows.watermark_ms() < self.watermark_ms {
            audit(table, ledger, &prefix, rows.watermark_ms()).await?;
        }
        (self.server, self.watermark_ms) = (Some(server), rows.watermark_ms());
        let settled: Vec<Xid> = rows.markers.into_iter().filter(|xid| ledger.is_settled(xid)).collect();
        if !settled.is_empty() {
            self.watermark_ms = now_ms().max(self.watermark_ms + 1);
            let mut new = vec![format!("{prefix}{}", self.watermark_ms)];
            if ledger.keeps_markers() {
                reached!("a sweep keeps the markers of finished transactions");
                new.extend(
                    settled.iter().map(|xid| Kept { xid: xid.clone(), swept_at: since_1970() }.to_string()),
                );
            }
            let mut old: Vec<String> = settled.iter().map(Xid::to_string).collect();
            old.extend(rows.watermarks_ms.iter().map(|time| format!("{prefix}{time}")));
            table.replace(&new, &old).await?;
        }
        self.expire(table, ledger, settled.len()).await
    }

    /// Goes round the kept markers, a page for each sweep.
    async fn expire(
        &mut self,
        table: &mut dyn MarkerTable,
        ledger: &dyn Ledger,
        added: usize,
    ) -> Result<(), BranchError> {
        let limit = (EXPIRY_FACTOR * added.max(std::mem::take(&mut self.last_expired)))
            .clamp(EXPIRY_ROWS_MIN, EXPIRY_ROWS_MAX);
        let page =
            Selection { after: self.expiry_cursor.clone(), limit: Some(limit), ..Selection::of(KEPT_PREFIX) };
        let Some(rows) = table.select(&page).await? else { return Ok(()) };
        let kept: Vec<Kept> = rows.iter().filter_map(|row| Kept::parse(row)).collect();
        let expired: Vec<String> =
            kept.iter().filter(|it| ledger.has_expired(&it.xid, it.swept_at)).map(Kept::to_string).collect();
        if !expired.is_empty() {
            table.replace(&[], &expired).await?;
        }
        self.expiry_cursor =
            kept.last().filter(|_| rows.len() == limit).map(Kept::to_string).unwrap_or_default();
        self.last_expired = expired.len();
        Ok(())
    }

    /// Either a migration has dropped the table, or this is a replica that stopped before the table was created.
    async fn recreate(
        &mut self,
        table: &mut dyn MarkerTable,
        ledger: &dyn Ledger,
        prefix: &str,
        server: String,
    ) -> Result<(), BranchError> {
        if self.server.as_ref() != Some(&server) {
            let mut lost = ledger.committed_since(0).await?;
            lost.retain(|branch| {
                has_marker(branch) && table.is_from_elsewhere(branch, &server, self.server.as_deref())
            });
            ledger.report_lost(lost.into_iter().map(|branch| branch.xid).collect()).await?;
        }
        (self.server, self.watermark_ms) = (Some(server), now_ms());
        let created = table.create(&format!("{prefix}{}", self.watermark_ms)).await;
        created.map_err(|error| error.at("the marker table is gone, and cannot be created"))?;
        tracing::warn!(
            "a database had lost its marker table, which has been created again; exclude it from migrations"
        );
        Ok(())
    }
}

async fn audit(
    table: &mut dyn MarkerTable,
    ledger: &dyn Ledger,
    prefix: &str,
    mut watermark_ms: u64,
) -> Result<(), BranchError> {
    loop {
        let mut lost = ledger.committed_since(watermark_ms + 1).await?;
        let still_prepared = table.prepared().await?;
        let rows = Rows::read(table, prefix)
            .await?
            .ok_or_else(|| BranchError::unavailable("the marker table is gone"))?;
        // Otherwise another resource for the same database has swept meanwhile.
        if std::mem::replace(&mut watermark_ms, rows.watermark_ms()) == rows.watermark_ms() {
            lost.retain(|it| {
                has_marker(it) && !rows.markers.contains(&it.xid) && !still_prepared.contains(&it.xid)
            });
            return ledger.report_lost(lost.into_iter().map(|branch| branch.xid).collect()).await;
        }
    }
}

impl Rows {
    async fn read(table: &mut dyn MarkerTable, prefix: &str) -> Result<Option<Rows>, BranchError> {
        // The watermarks come second, so that they show any sweep that has removed a marker.
        let markers = table.select(&Selection::of(QUALIFIER_PREFIX)).await?;
        let watermarks = table.select(&Selection::of(prefix)).await?;
        Ok(markers.zip(watermarks).map(|(markers, watermarks)| Rows {
            markers: markers.iter().filter_map(|name| Xid::parse(name)).collect(),
            watermarks_ms: watermarks
                .iter()
                .filter_map(|name| name.strip_prefix(prefix)?.parse().ok())
                .collect(),
        }))
    }

    fn watermark_ms(&self) -> u64 {
        self.watermarks_ms.last().copied().unwrap_or(0)
    }
}
