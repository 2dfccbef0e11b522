//! Faults that the checkers find, and that are not mended yet. A campaign names the seeds that met each, and goes on.
//!
//! The change that mends one removes it from here, and its checker then fails the seed.

use std::collections::BTreeSet;
use std::sync::Mutex;

use types::sync::lock;

use crate::Violation;

static MET: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// What a fault does to an application.
pub struct OpenFault(&'static str);

/// A refused writer has no place in a queue.
pub const STARVED_WRITER: OpenFault = OpenFault("transactions that keep reading a key keep its writer out");

/// The coordinator presumes an abort for an id that belongs to the lost history.
pub const COMMIT_CALLED_ABORTED: OpenFault =
    OpenFault("after a fork, a client is told that its committed transaction aborted");

impl OpenFault {
    /// Takes a [`Violation`] for this fault.
    ///
    /// # Errors
    /// Any other error of `outcome`.
    pub fn count(&self, outcome: anyhow::Result<String>) -> anyhow::Result<String> {
        match outcome {
            Err(error) if error.is::<Violation>() => {
                lock(&MET).insert(self.0.to_owned());
                Ok(format!("an open fault: {error:#}"))
            }
            outcome => outcome,
        }
    }
}

/// Those that this process has met.
pub fn met() -> BTreeSet<String> {
    lock(&MET).clone()
}
