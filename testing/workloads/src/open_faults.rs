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

/// Such a member goes on with its copy of the users, so that keyspaces with a quorum of their own stay available.
pub const OLD_RIGHTS_ARE_USED: OpenFault =
    OpenFault("a member without a quorum of `default` accepts a write by rights that were withdrawn");

impl OpenFault {
    /// Notes that this process has met it.
    pub fn note(&self) {
        lock(&MET).insert(self.0.to_owned());
    }

    /// Takes a [`Violation`] for this fault.
    ///
    /// # Errors
    /// Any other error of `outcome`.
    pub fn count(&self, outcome: anyhow::Result<String>) -> anyhow::Result<String> {
        match outcome {
            Err(error) if error.is::<Violation>() => {
                self.note();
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
