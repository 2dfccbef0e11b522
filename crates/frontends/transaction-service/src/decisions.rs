//! What a backup needs to know of the coordinator's rows, so that it has each transaction in all keyspaces or in none.

use std::io;

use transaction_contract::xid::Xid;

use crate::record::{Record, State};
use crate::rows::OPEN;

/// The range of keys in `system` with the transactions that are not finished.
pub fn open_records() -> (&'static str, String) {
    (OPEN, format!("{}0", OPEN.trim_end_matches('/')))
}

/// If the value of such a key is decided to commit: what the ids of all its branches start with.
///
/// # Errors
/// `InvalidData` if the value is not a record. Its transaction may have committed.
pub fn committed_branches(key: &[u8], value: &[u8]) -> io::Result<Option<String>> {
    let Record { id, attempt, state, .. } = serde_json::from_slice(value).map_err(|error| {
        let message =
            format!("the transaction record {} in `system` is unreadable: {error}", key.escape_ascii());
        io::Error::new(io::ErrorKind::InvalidData, message)
    })?;
    let first = Xid { transaction: id, attempt, branch: 0 }.qualifier();
    let is_committed = matches!(state, State::PreCommitted | State::Committed);
    Ok(first.strip_suffix('0').filter(|_| is_committed).map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use super::*;
    use transaction_contract::xid::Attempt;

    const KEY: &[u8] = b"coordinator/v1/open/t1";

    #[test]
    fn only_a_decision_to_commit_names_branches() {
        let branches = |state| committed_branches(KEY, &stored(state)).unwrap();
        assert_eq!(branches(State::Committed).as_deref(), Some("althing-0000000000000001-2-3-"));
        assert_eq!(branches(State::Preparing), None);
    }

    #[test]
    fn an_unreadable_record_is_not_taken_for_uncommitted() {
        let committed = stored(State::Committed);
        let error = committed_branches(KEY, &committed[..committed.len() - 1]).unwrap_err().to_string();
        assert!(error.contains("coordinator/v1/open/t1") && error.contains("EOF"), "{error}");
    }

    fn stored(state: State) -> Vec<u8> {
        let attempt = Attempt { origin: 1, epoch: 2, sequence: 3 };
        let mut record = Record::new("t1".to_owned().try_into().unwrap(), attempt);
        record.state = state;
        serde_json::to_vec(&record).unwrap()
    }
}
