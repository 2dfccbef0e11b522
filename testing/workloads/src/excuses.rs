//! Counts what checkers let pass. A checker may excuse a refusal or a missing answer, and never a wrong success. An excuse that is
//! granted often hides what the checker was written to find.

use std::collections::BTreeMap;
use std::sync::Mutex;

use types::sync::lock;

static GRANTED: Mutex<BTreeMap<&'static str, u64>> = Mutex::new(BTreeMap::new());

/// Counts one excuse.
pub fn grant(reason: &'static str) {
    *lock(&GRANTED).entry(reason).or_default() += 1;
}

/// How often this process has granted each.
pub fn granted() -> BTreeMap<String, u64> {
    lock(&GRANTED).iter().map(|(reason, count)| ((*reason).to_owned(), *count)).collect()
}
