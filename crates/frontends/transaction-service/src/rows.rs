//! The coordinator's rows in `system`. Values are JSON except in packs, and the prefix carries the format's version.
//! `transaction-outbox` has further rows below the same prefix.
//!
//! ```text
//!   epoch                the fence, rewritten by every batch of records
//!   resources/NAME       a resource's URL and roles
//!   open/ID              a transaction that a new leader must take over
//!   ended/ID             a finished one, kept for retries and operators: the time bucket of its pack, or in old rows its record
//!   ended/STEM           the id of the attempt that has committed, of those that were begun under one id of a client
//!   packs/BUCKET/TIME-N  the compressed records that one batch ended, of transactions that began in one time bucket
//!   index/TIME-N         the ids that one batch ended, for listing and expiry
//!   owners/USER/TIME-N   those of them that belong to one user, who is named by a digest
//!   expired              the highest sequence number of an assigned id whose record has been removed
//! ```
//!
//! Ids that clients have chosen outlast their records. There can be tens of millions, so their prefix is shorter.
//!
//! ```text
//!   ids/DIGITS           how an id has ended; it is named by the digits of its stem
//!   id-index/TIME-N      the ids that one write has kept, for their expiry
//!   results/TIME-N       the compressed records of those ids
//! ```

use std::time::Duration;

use service_kit::cluster_time;
use tokio::time::Instant;
pub use transaction_contract::row::{damaged, decode, encode};
use transaction_contract::xid::TransactionId;
use transaction_recovery::Clocks;

pub const EPOCH: &str = "coordinator/v1/epoch";
pub const RESOURCES: &str = "coordinator/v1/resources/";
pub const OPEN: &str = "coordinator/v1/open/";
const ENDED: &str = "coordinator/v1/ended/";
const PACKS: &str = "coordinator/v1/packs/";
pub const INDEX: &str = "coordinator/v1/index/";
const OWNERS: &str = "coordinator/v1/owners/";
pub const EXPIRED: &str = "coordinator/v1/expired";
const IDS: &str = "coordinator/ids/";
pub const ID_INDEX: &str = "coordinator/id-index/";
pub const RESULTS: &str = "coordinator/results/";

pub fn resource(name: &str) -> String {
    format!("{RESOURCES}{name}")
}

pub fn open(id: &TransactionId) -> String {
    format!("{OPEN}{id}")
}

pub fn ended(id: &TransactionId) -> String {
    format!("{ENDED}{id}")
}

/// The prefix of one time bucket's packs.
pub fn packs_of(time_bucket: u64) -> String {
    format!("{PACKS}{time_bucket:x}/")
}

/// The prefix of one user's index.
pub fn index_of(owner_digest: &str) -> String {
    format!("{OWNERS}{owner_digest}/")
}

/// What follows the prefix of an index. It sorts by time.
pub fn index_entry(stamp_ms: u64, write: u64) -> String {
    format!("{stamp_ms:015}-{write:012}")
}

/// What tells a stem from all others.
pub fn stem_digits(stem: &TransactionId) -> String {
    stem.to_string().trim_start_matches("tx.o").to_owned()
}

pub fn id(stem_digits: &str) -> String {
    format!("{IDS}{stem_digits}")
}

/// The prefix of the packs of results with this stamp.
pub fn results_at(stamp_ms: u64) -> String {
    format!("{RESULTS}{stamp_ms:015}-")
}

/// The clocks by which rows expire, in a process that has `started` then.
pub fn clocks(started: Instant) -> Clocks {
    let is_confirmed = cluster_time::is_confirmed();
    let earliest_ms = cluster_time::earliest_ms();
    let latest_ms = if is_confirmed { earliest_ms } else { cluster_time::latest_ms() };
    Clocks { uptime: started.elapsed(), earliest_ms, latest_ms }
}

/// The cluster's time, as a label. One wrong clock can move it, so nothing expires by it.
pub fn since_1970() -> Duration {
    cluster_time::since_epoch()
}
