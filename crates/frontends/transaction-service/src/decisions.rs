//! What a backup needs to know of the coordinator's rows, so that it has each transaction in all keyspaces or in none.

use crate::record::{Record, State};
use crate::rows::OPEN;
use crate::xid::Xid;

/// The range of keys in `system` with the transactions that are not finished.
pub fn open_records() -> (&'static str, String) {
    (OPEN, format!("{}0", OPEN.trim_end_matches('/')))
}

/// If the value of such a key is decided to commit: what the ids of all its branches start with.
pub fn committed_branches(value: &[u8]) -> Option<String> {
    let Record { id, attempt, state, .. } = serde_json::from_slice(value).ok()?;
    let first = Xid { transaction: id, attempt, branch: 0 }.qualifier();
    first
        .strip_suffix('0')
        .filter(|_| matches!(state, State::PreCommitted | State::Committed))
        .map(str::to_owned)
}
