//! Counts the clients that this process turns away before any service counts a request of theirs, or for lack of a right.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use types::sync::lock;

use crate::health::{ErrorKind, ErrorName, Report};

sim_hooks::process_local! {
    static COUNTS: Mutex<BTreeMap<ErrorName, u64>> = Mutex::new(BTreeMap::new());
}

/// Counts one refusal. `service` is a protocol or a port of this member, and never a client's text.
pub fn note(service: &str, error: &'static str, kind: ErrorKind) {
    *counts().entry(ErrorName { service: service.to_owned(), error, kind }).or_default() += 1;
}

/// Adds the counts so far.
pub fn report(report: &mut Report) {
    for (ErrorName { service, error, kind }, count) in counts().iter() {
        report.count_error(service, error, *kind, *count);
    }
}

fn counts() -> MutexGuard<'static, BTreeMap<ErrorName, u64>> {
    lock(&COUNTS)
}
