//! The configuration, requests and outcomes of a [`Submitter`](crate::Submitter), which batches and retries the requests of one node's
//! clients.

use std::time::Duration;

use bytes::Bytes;
use types::{Buggify, Slot};

use crate::admin::AdminRequest;
use crate::{ReadLevel, Refusal};

/// Timeouts and batch sizes of a [`Submitter`](crate::Submitter).
#[derive(Clone, Debug)]
pub struct SubmitterConfig {
    /// A request without an answer is sent again after this long. For large commands, a probe is sent instead.
    pub retry_after: Duration,
    /// The most bytes of commands in one [`Request::Propose`](crate::Request::Propose). A larger command is proposed alone.
    pub batch_bytes_max: u64,
    /// The buggify points that are enabled: rare but legal behaviour that the simulator provokes.
    pub buggify: Buggify,
    /// A known bug that a test switches on in the submitter, to show that the checks catch it.
    #[cfg(development)]
    pub planted: Option<crate::Planted>,
}

impl Default for SubmitterConfig {
    fn default() -> Self {
        SubmitterConfig {
            retry_after: Duration::from_millis(500),
            batch_bytes_max: 1 << 20,
            buggify: Buggify::default(),
            #[cfg(development)]
            planted: None,
        }
    }
}

/// A client's request. See [`Submitter::submit`](crate::Submitter::submit).
#[derive(Clone, Debug)]
pub enum SubmitRequest {
    /// Execute a command, encoded for the state machine.
    Write(Bytes),
    /// Obtain a read point: the slot (log position) that must be applied before the read may be served.
    Read(ReadLevel),
    /// Change the membership or the leader. This is never retried.
    Admin(AdminRequest),
}

/// The outcome of a request, identified by the ticket that [`Submitter::submit`](crate::Submitter::submit) returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The read may be served once `at` is applied.
    ReadAt {
        /// The request.
        ticket: u64,
        /// The slot to wait for.
        at: Slot,
    },
    /// The admin request is done.
    Done {
        /// The request.
        ticket: u64,
        /// The slot of the final membership entry. `None` for a leadership transfer.
        at: Option<Slot>,
    },
    /// The request had no effect and never will.
    Refused {
        /// The request.
        ticket: u64,
        /// Why the last attempt was refused.
        refusal: Refusal,
    },
    /// The request may or may not take effect: its deadline has passed, or the replica installed a snapshot that may include it.
    Unknown {
        /// The request.
        ticket: u64,
    },
}
