//! Counts what checkers let pass. A checker may excuse a refusal or a missing answer, and never a wrong success. An excuse that is
//! granted often hides what the checker was written to find.

use std::collections::BTreeMap;
use std::sync::Mutex;

use types::sync::lock;

static GRANTED: Mutex<BTreeMap<String, u64>> = Mutex::new(BTreeMap::new());

/// Counts one excuse: `what` was let pass because of `fault`.
pub fn grant(what: &str, fault: &str) {
    *lock(&GRANTED).entry(format!("{what} ({fault})")).or_default() += 1;
}

/// How often this process has granted each.
pub fn granted() -> BTreeMap<String, u64> {
    lock(&GRANTED).clone()
}
