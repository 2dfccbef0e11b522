//! How long the requests that move a backup may take, and how they are repeated.

use std::time::Duration;

/// Covers an election, and the loading of a large value.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Enough for an election.
pub const ATTEMPTS: u32 = 10;
/// Between two attempts.
pub const RETRY_DELAY: Duration = Duration::from_secs(1);
