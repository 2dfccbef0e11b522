//! Faults that the checkers find, and that are not mended yet. A campaign says in how many seeds it met each, and goes on.
//!
//! The change that mends one removes it from here, and its checker then fails the seed.

use workloads::Violation;

use crate::journal;

/// What the fault does to an application.
pub struct OpenFault(&'static str);

pub const STARVED_WRITER: OpenFault = OpenFault("transactions that keep reading a key keep its writer out");
pub const COMMIT_CALLED_ABORTED: OpenFault =
    OpenFault("after a fork, a client is told that its committed transaction aborted");

impl OpenFault {
    /// Counts a [`Violation`] as this fault. Any other error still fails the seed.
    pub fn count(&self, outcome: anyhow::Result<String>) -> anyhow::Result<String> {
        match outcome {
            Err(error) if error.is::<Violation>() => {
                journal::record_open_fault(self.0);
                Ok(format!("an open fault: {error:#}"))
            }
            outcome => outcome,
        }
    }
}
