//! How a model without a log is mirrored. The mirror reads its keyspaces page by page, again and again, and merges the rows that differ.
//!
//! Not here: when pages are read, and how they travel (`mirror`).

use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use keyspace_catalog::GroupId;
use types::{Reader, Wire, WireError};

/// Why a page cannot be read or merged, in the model's own terms.
pub type PageError = Box<dyn Error + Send + Sync>;

/// A keyspace's rows from one position of its ring up to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// The first position. That of the first page is 0.
    pub start: u64,
    /// The position after the last; `None` is the end of the ring.
    pub end: Option<u64>,
    /// Whether all members have answered, so that a key without a row is known to be deleted.
    pub is_complete: bool,
    /// In the model's own encoding.
    pub rows: Bytes,
}

/// What a leaderless model implements to be mirrored.
pub trait Paging: Send + Sync {
    /// This member's replica of the keyspace `name`, if it runs with this ring.
    fn open(&self, name: &str, ring: GroupId) -> Option<Arc<dyn PagedReplica>>;

    /// Waits for the writes that this member has admitted to any keyspace. Once the cluster is read-only here, it admits no more.
    fn finish_writes(&self) -> BoxFuture<'_, ()>;

    /// The size of the header in its backup files, which have the form `header (length:u32 frame)* 0:u32`.
    fn file_header_bytes(&self) -> usize;

    /// The page from `start` that a frame of a backup file holds, or `None` if the frame has no rows. Without a frame, it is the page
    /// after the file's last row.
    ///
    /// # Errors
    /// The frame is damaged.
    fn page_of_frame(
        &self,
        start: u64,
        frame: Option<Bytes>,
        is_complete: bool,
    ) -> Result<Option<Page>, PageError>;

    /// Whether a mirror that has `replicas` replicas of a keyspace can take over this option from its source.
    fn fits(&self, option: &str, value: &str, replicas: Option<u32>) -> bool;
}

/// One keyspace, through this member's replica, which reaches the others.
pub trait PagedReplica: Send + Sync {
    /// The page from `start`, as the members that answer have it.
    fn read(&self, start: u64) -> BoxFuture<'_, Result<Page, PageError>>;

    /// Whether it has any key that is not deleted.
    fn has_keys(&self) -> BoxFuture<'_, Result<bool, PageError>>;

    /// The rows to [`merge`](PagedReplica::merge) so that this keyspace has what `page` has. `None` if it does already.
    fn difference_to(&self, page: Page) -> BoxFuture<'_, Result<Option<Bytes>, PageError>>;

    /// Merges rows although the cluster is read-only. Repeating it changes nothing, and after an error some may have been merged.
    fn merge(&self, rows: Bytes) -> BoxFuture<'_, Result<(), PageError>>;
}

/// The rows have no length before them, so a page must be the last part of its message.
impl Wire for Page {
    fn encode(&self, out: &mut Vec<u8>) {
        self.start.encode(out);
        self.end.encode(out);
        self.is_complete.encode(out);
        out.extend_from_slice(&self.rows);
    }

    fn decode(input: &mut Reader) -> Result<Page, WireError> {
        Ok(Page {
            start: Wire::decode(input)?,
            end: Wire::decode(input)?,
            is_complete: Wire::decode(input)?,
            rows: input.take(input.remaining())?,
        })
    }
}
