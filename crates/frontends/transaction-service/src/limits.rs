//! The limits that several modules share.

use std::time::Duration;

/// How long a transaction may stay undecided, unless its client says otherwise.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);

/// The most that a client may ask for.
pub const TIMEOUT_MAX: Duration = Duration::from_secs(300);

/// How soon a client should begin to use a chained transaction. This is added to its time-out.
pub const CHAIN_WAIT_MAX: Duration = Duration::from_millis(100);

/// Participants of one transaction.
pub const BRANCHES_MAX: usize = 16;

/// Resources for which one `begin` hands out branches that its client may leave unused.
pub const OFFERS_MAX: usize = 8;

/// What a client may store with its commit, as JSON.
pub const STORED_RESULT_BYTES_MAX: usize = 64 << 10;

/// Operations of one request.
pub const OPERATIONS_MAX: usize = 256;

/// The results of one request, as JSON.
pub const RESULTS_BYTES_MAX: usize = 2 << 20;

/// Transactions that have not ended.
pub const OPEN_MAX: usize = 8192;
