//! Copies a keyspace to a mirror cluster. It has no log, so the mirror compares it page by page, again and again.

use std::collections::BTreeMap;

use anti_entropy::{Request, Update, position_of};
use futures_util::future::{BoxFuture, try_join_all};

use crate::error::Error;
use crate::listing::{Row, Source};
use crate::store::Store;

const MERGES_IN_FLIGHT: usize = 128;

/// The source's rows from one position of the ring up to another.
#[derive(Clone, Debug)]
pub struct MirroredPage {
    /// The first position.
    pub start: u64,
    /// The position after the last; `None` is the end of the ring.
    pub end: Option<u64>,
    /// Whether all members of the source have answered, so that a key without a row is known to be deleted.
    pub is_complete: bool,
    /// Tombstones included.
    pub rows: Vec<Row>,
}

types::wire_fields! { MirroredPage { start, end, is_complete, rows } }

impl MirroredPage {
    /// A page of a backup file, which follows the page that ended at `start`. One without rows stands for the end of the file.
    pub fn of_file(start: u64, rows: Vec<Row>, is_complete: bool) -> MirroredPage {
        let end = rows.last().and_then(|last| position_of(&last.key).checked_add(1));
        MirroredPage { start, end, is_complete, rows }
    }
}

impl Store {
    /// One page for a mirror, from the members that answer.
    ///
    /// # Errors
    /// None does.
    pub fn mirrored_page(&self, start: u64) -> BoxFuture<'_, Result<MirroredPage, Error>> {
        Box::pin(async move {
            let listing = match self.list(start, Source::Complete).await {
                Ok(listing) => (listing, true),
                Err(_) => (self.list(start, Source::Reachable).await?, false),
            };
            Ok(MirroredPage { start, end: listing.0.next, is_complete: listing.1, rows: listing.0.rows })
        })
    }

    /// The rows to [`merge`](Store::merge_from_source) so that this keyspace has what `page` has. The source removes its tombstones after a
    /// while, so keys that it lacks get one.
    ///
    /// # Errors
    /// No member answers.
    pub fn difference_to(&self, page: MirroredPage) -> BoxFuture<'_, Result<Vec<Row>, Error>> {
        Box::pin(async move {
            let is_in_page = |position: u64| page.end.is_none_or(|end| position < end);
            let (mut own, mut cursor) = (BTreeMap::new(), Some(page.start));
            while let Some(start) = cursor.filter(|start| is_in_page(*start)) {
                let listing = self.list(start, Source::Reachable).await?;
                own.extend(
                    listing
                        .rows
                        .into_iter()
                        .filter(|row| is_in_page(position_of(&row.key)))
                        .map(|row| (row.key, row.record)),
                );
                cursor = listing.next;
            }
            let mut rows = page.rows;
            rows.retain(|row| {
                own.remove(&row.key).map_or(!row.record.is_empty(), |record| record != row.record)
            });
            let deleted = own.into_iter().filter(|(_, record)| page.is_complete && !record.is_empty());
            rows.extend(deleted.map(|(key, record)| Row { key, record: record.tombstone() }));
            Ok(rows)
        })
    }

    /// Merges rows at a write quorum, although the cluster is read-only. Repeating it changes nothing.
    ///
    /// # Errors
    /// As for [`request`](Store::request). Some rows may have been merged.
    pub fn merge_from_source(&self, rows: Vec<Row>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            for batch in rows.chunks(MERGES_IN_FLIGHT) {
                let merge = |row: &Row| {
                    self.submit(Request::update(
                        row.key.clone(),
                        Update::Merge { record: row.record.clone() },
                    ))
                };
                try_join_all(batch.iter().map(merge)).await?;
            }
            Ok(())
        })
    }

    /// Waits for the updates that this member has admitted. Once the cluster is read-only here, it admits no more.
    pub async fn finish_updates(&self) {
        drop(self.0.updating.write().await);
    }
}
