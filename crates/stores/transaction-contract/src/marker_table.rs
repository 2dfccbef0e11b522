//! The one table that Althing keeps in a database. It has a single column, and no row of ours has a character that needs escaping.
//!
//! ```text
//!   althing-ORIGIN-EPOCH-SEQUENCE-N:ID    a marker: the branch has committed
//!   pack-ORIGIN-EPOCH-BUCKET:SECONDS:…    a dozen markers after a sweep, kept for a cluster that goes back in time (`marker_pack`)
//!   ran-ID:althing-…-N:SECONDS            one marker after a sweep, before cluster version 8
//!   once-KEY                              a key: every attempt at a client's own id inserts this same row, so only one commits
//!   ran-KEY:althing-…-N:SECONDS           inserted with the key; it names the attempt, and the key expires with it
//!   swept-ORIGIN-pREVISION                the watermark of the last sweep; before cluster version 7, a time
//!   claim-FAMILY-…                        how far a coordinator has written (`twins`)
//! ```

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::marker_pack;
use crate::participant::{Answer, BranchError, InDoubt};
use crate::xid::{Attempt, QUALIFIER_PREFIX, TransactionId, Xid};

/// Starts the row of a [`Kept`].
pub const KEPT_PREFIX: &str = "ran-";
const KEY_PREFIX: &str = "once-";

/// A connection to a database with a marker table. Dropping it closes the connection.
pub trait MarkerTable: Send {
    /// Whether this is the connection's first sweep. Its server may then have restarted unnoticed.
    fn begin_sweep(&mut self) -> bool;

    /// Names the server.
    fn server(&mut self) -> Answer<'_, String>;

    /// Committed rows, in order. `None` if the table does not exist.
    fn select<'a>(&'a mut self, selection: &'a Selection) -> Answer<'a, Option<Vec<String>>>;

    /// Creates the table with one row, atomically.
    fn create<'a>(&'a mut self, row: &'a str) -> Answer<'a, ()>;

    /// Inserts rows unless they exist, and then deletes others.
    fn replace<'a>(&'a mut self, new: &'a [String], old: &'a [String]) -> Answer<'a, ()>;

    /// The branches that are prepared on this connection's server.
    fn prepared(&mut self) -> Answer<'_, Vec<Xid>>;

    /// Whether a branch may have committed on a server other than this one, which the last sweep may have met.
    fn is_from_elsewhere(&self, branch: &InDoubt, server: &str, last_server: Option<&str>) -> bool;

    /// Keeps the connection for later, after calls that have all succeeded.
    fn release(self: Box<Self>);
}

/// Some rows of the table. Applications can insert any text, so none of these strings may come from it unparsed.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// What each row starts with.
    pub prefix: String,
    /// Only rows that sort after this text.
    pub after: String,
    /// Only rows that contain this text.
    pub containing: String,
    /// The most rows.
    pub limit: Option<usize>,
}

/// A marker that a sweep has put aside, or the date of a key. Its row sorts by transaction, unless it is in a pack.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kept {
    /// The branch that has committed.
    pub xid: Xid,
    /// Since 1970.
    pub swept_at: Duration,
}

impl Selection {
    /// All rows with this prefix.
    pub fn of(prefix: impl Into<String>) -> Selection {
        Selection { prefix: prefix.into(), ..Selection::default() }
    }

    /// What follows the table's name, in every dialect.
    pub fn clauses(&self) -> String {
        let Selection { prefix, after, containing, limit } = self;
        let limit = limit.map(|limit| format!(" LIMIT {limit}")).unwrap_or_default();
        let after = after.max(prefix);
        format!(
            "WHERE xid > '{after}' AND xid < '{prefix}~' AND POSITION('{containing}' IN xid) > 0 ORDER BY xid{limit}"
        )
    }
}

impl Kept {
    /// Reads what `Display` wrote.
    pub fn parse(row: &str) -> Option<Kept> {
        let (transaction, rest) = row.strip_prefix(KEPT_PREFIX)?.split_once(':')?;
        let (qualifier, seconds) = rest.split_once(':')?;
        let swept_at = Duration::from_secs(u64::from_str_radix(seconds, 16).ok()?);
        let kept = Kept { xid: Xid::parse(&format!("{qualifier}:{transaction}"))?, swept_at };
        (kept.to_string() == row).then_some(kept)
    }

    /// Its row, after that of the key if it stands for one. They are inserted and deleted together.
    pub fn rows(&self) -> Vec<String> {
        self.key_row().into_iter().chain([self.to_string()]).collect()
    }

    /// The row of the key that it dates, if it dates one.
    pub fn key_row(&self) -> Option<String> {
        let name = &self.xid.transaction;
        name.is_key().then(|| format!("{KEY_PREFIX}{name}"))
    }
}

impl fmt::Display for Kept {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{KEPT_PREFIX}{}:{}:{:x}",
            self.xid.transaction,
            self.xid.qualifier(),
            self.swept_at.as_secs()
        )
    }
}

/// The rows that the branch `xid` inserts for a key, besides its marker.
pub fn key_rows(key: TransactionId, xid: &Xid) -> Vec<String> {
    let swept_at = Duration::from_millis(service_kit::cluster_time::latest_ms());
    Kept { xid: Xid { transaction: key, ..xid.clone() }, swept_at }.rows()
}

/// The committed branches of the transactions that `id` covers. It reads in the order in which a marker moves. A branch whose marker is
/// in a pack shows only by its key.
pub fn committed(
    mut table: Box<dyn MarkerTable>,
    id: &TransactionId,
) -> BoxFuture<'_, Result<Vec<Xid>, BranchError>> {
    Box::pin(async move {
        let fresh = table
            .select(&Selection { containing: format!(":{id}"), ..Selection::of(QUALIFIER_PREFIX) })
            .await?;
        let separator = if id.is_stem() { '.' } else { ':' };
        let kept = table.select(&Selection::of(format!("{KEPT_PREFIX}{id}{separator}"))).await?;
        table.release();
        let (fresh, kept) =
            fresh.zip(kept).ok_or_else(|| BranchError::unavailable("the marker table is gone"))?;
        let kept = kept.iter().filter_map(|row| Some(Kept::parse(row)?.xid));
        Ok(fresh
            .iter()
            .filter_map(|row| Xid::parse(row))
            .chain(kept)
            .filter(|xid| id.covers(&xid.transaction))
            .collect())
    })
}

/// The committed branches of one attempt at the transaction `id`, whose markers are in packs.
pub fn packed(
    mut table: Box<dyn MarkerTable>,
    id: &TransactionId,
    attempt: Attempt,
) -> BoxFuture<'_, Result<Vec<Xid>, BranchError>> {
    Box::pin(async move {
        let rows = table.select(&Selection::of(marker_pack::prefix_of(attempt))).await?;
        table.release();
        let rows = rows.ok_or_else(|| BranchError::unavailable("the marker table is gone"))?;
        let markers = rows.iter().filter_map(|row| marker_pack::unpack(row)).flatten().map(|kept| kept.xid);
        Ok(markers
            .filter(|xid| xid.attempt == attempt)
            .map(|xid| Xid { transaction: id.clone(), ..xid })
            .collect())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_kept_marker_fits_mysqls_column_and_parses_strictly() {
        let row =
            format!("ran-{}:althing-0000000000000001-ffffffff-fffffffffffff-f:ffffffff", "x".repeat(64));
        assert!(row.len() <= 130);
        assert_eq!(Kept::parse(&row).unwrap().xid.branch, 15);
        assert!(Kept::parse(&row.replace('x', "'")).is_none());
    }

    #[test]
    fn attempts_share_their_key_which_expires_with_its_second_row() {
        let stem = TransactionId::chosen("order-17").unwrap().stem_for(None);
        let [first, second] = ["1-1-0:a", "2-9-1:b"].map(|name| {
            key_rows(stem.key_in("orders"), &Xid::parse(&format!("althing-0000000000000001-{name}")).unwrap())
        });
        assert!(first[0] == second[0] && first[1] != second[1]);
        let kept = Kept::parse(&first[1]).unwrap();
        assert!(stem.covers(&kept.xid.transaction) && kept.rows() == first);

        let marker = Xid { transaction: stem.for_attempt(kept.xid.attempt), ..kept.xid };
        assert_eq!(Kept { xid: marker, ..kept }.rows().len(), 1);
    }
}
