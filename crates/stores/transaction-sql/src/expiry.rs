//! Deletes the kept markers and keys whose retention has passed. It goes round their rows, a page for each sweep.

use std::collections::BTreeSet;

use transaction_contract::marker_pack;
use transaction_contract::marker_table::{Kept, MarkerTable, Selection};
use transaction_contract::participant::{BranchError, Ledger};

/// A sweep looks at this many rows, and at more while many come or go.
const ROWS_MIN: usize = 200;
const ROWS_MAX: usize = 50_000;
/// How many it looks at for each one that comes or goes. This bounds the share of rows that are overdue.
const FACTOR: usize = 4;

/// The round through the rows of one prefix.
#[derive(Default)]
pub struct Expiry {
    /// The row after which the round goes on.
    cursor: String,
    last_expired: usize,
}

impl Expiry {
    /// `added` is how many rows with this prefix have come since the last step.
    pub async fn step(
        &mut self,
        table: &mut dyn MarkerTable,
        ledger: &dyn Ledger,
        prefix: &str,
        added: usize,
    ) -> Result<(), BranchError> {
        let limit = (FACTOR * added.max(std::mem::take(&mut self.last_expired))).clamp(ROWS_MIN, ROWS_MAX);
        let selection = Selection { after: self.cursor.clone(), limit: Some(limit), ..Selection::of(prefix) };
        let Some(rows) = table.select(&selection).await? else { return Ok(()) };
        let page: Vec<(&String, Vec<Kept>)> =
            rows.iter().filter_map(|row| Some((row, markers_in(row)?))).collect();
        let all = page.iter().flat_map(|(_, markers)| markers).cloned().collect();
        let expired = BTreeSet::from_iter(ledger.expired(all));
        let (mut old, mut count) = (Vec::new(), 0);
        for (row, markers) in &page {
            if markers.iter().all(|marker| expired.contains(marker)) {
                // The key goes first, since nothing would find it without the row that dates it.
                old.extend(markers.iter().filter_map(Kept::key_row));
                old.push((*row).clone());
                count += 1;
            }
        }
        if !old.is_empty() {
            table.replace(&[], &old).await?;
        }
        self.cursor = match page.last() {
            Some((row, _)) if rows.len() == limit => (*row).clone(),
            _ => String::new(),
        };
        self.last_expired = count;
        Ok(())
    }
}

/// `None` for a row that no coordinator has written.
fn markers_in(row: &str) -> Option<Vec<Kept>> {
    Kept::parse(row).map(|kept| vec![kept]).or_else(|| marker_pack::unpack(row))
}
