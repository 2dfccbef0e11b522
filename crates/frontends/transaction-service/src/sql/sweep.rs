//! Deletes the markers of settled branches, and notices when a server lacks some that it should have.
//!
//! A marker is a row that a branch inserts itself, so it exists exactly if the branch committed. Before a sweep deletes markers, it
//! writes a watermark: a row with the time. A replica applies changes in order. So it has every branch whose transaction ended
//! before its newest watermark, and the marker of each later branch that it has.

use std::collections::BTreeSet;

use crate::participant::{Answer, BranchError, InDoubt, Ledger};
use crate::record::now_ms;
use crate::xid::Xid;

/// Ends the receipt of a PostgreSQL branch that has a marker.
pub const MARKED: &str = "+marker";

/// A connection to a database with a marker table. No row has a character that needs escaping.
pub trait MarkerTable: Send {
    /// Whether this is the connection's first sweep. Its server may then have restarted unnoticed.
    fn begin_sweep(&mut self) -> bool;

    /// Names the server.
    fn server(&mut self) -> Answer<'_, String>;

    /// `None` if the table does not exist.
    fn rows(&mut self) -> Answer<'_, Option<Vec<String>>>;

    /// Creates the table with one row, atomically.
    fn create<'a>(&'a mut self, row: &'a str) -> Answer<'a, ()>;

    /// Inserts one row, and then deletes others.
    fn replace<'a>(&'a mut self, new: &'a str, old: &'a [String]) -> Answer<'a, ()>;

    fn prepared(&mut self) -> Answer<'_, Vec<Xid>>;

    /// Whether a branch may have committed on a server other than this one, which the last sweep may have met.
    fn is_from_elsewhere(&self, branch: &InDoubt, server: &str, last_server: Option<&str>) -> bool;
}

/// The server and its watermark at the last sweep.
#[derive(Default)]
pub struct Sweeper {
    server: Option<String>,
    watermark_ms: u64,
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
        *self = Sweeper { server: Some(server), watermark_ms: rows.watermark_ms() };
        let mut old: Vec<String> =
            rows.markers.iter().filter(|xid| ledger.is_settled(xid)).map(Xid::to_string).collect();
        if old.is_empty() {
            return Ok(());
        }
        self.watermark_ms = now_ms().max(self.watermark_ms + 1);
        old.extend(rows.watermarks_ms.iter().map(|time| format!("{prefix}{time}")));
        table.replace(&format!("{prefix}{}", self.watermark_ms), &old).await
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
        *self = Sweeper { server: Some(server), watermark_ms: now_ms() };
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
        Ok(table.rows().await?.map(|names| Rows {
            markers: names.iter().filter_map(|name| Xid::parse(name)).collect(),
            watermarks_ms: names.iter().filter_map(|name| name.strip_prefix(prefix)?.parse().ok()).collect(),
        }))
    }

    fn watermark_ms(&self) -> u64 {
        self.watermarks_ms.last().copied().unwrap_or(0)
    }
}
