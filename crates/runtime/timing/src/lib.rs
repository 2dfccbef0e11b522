//! The system's clock as Unix time, retries within a time limit, and exponential back-off.
//!
//! Not here: the cluster's corrected clock (`node::cluster_time`), which whatever is replicated or compared between members must use.

mod backoff;
mod retry;

use std::time::{Duration, SystemTime};

pub use backoff::Backoff;
pub use retry::{retry_until, wait_until};

/// How long after 1970 `time` is. An earlier time gives zero.
pub fn unix_time(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// The [`unix_time`] of the system's clock.
pub fn unix_now() -> Duration {
    unix_time(SystemTime::now())
}
