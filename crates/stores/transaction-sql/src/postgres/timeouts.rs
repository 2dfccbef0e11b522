//! The server's own time-outs, which a branch lowers and never raises.

use transaction_contract::participant::BranchStart;

use crate::pool::idle_seconds_max;

pub const IDLE_TIMEOUT: &str = "idle_in_transaction_session_timeout";

/// An SQL expression for the session's value of a time-out; 0 for none.
pub fn milliseconds_of(setting: &str) -> String {
    format!("(extract(epoch FROM current_setting('{setting}')::interval) * 1000)::int8")
}

/// The statement that fits a time-out to the branch, unless the session's own is shorter.
pub fn lowering(setting: &str, own_ms: u64, start: &BranchStart) -> Option<String> {
    let seconds = idle_seconds_max(start);
    (own_ms == 0 || own_ms > seconds * 1000).then(|| format!("SET LOCAL {setting} = '{seconds}s'"))
}
