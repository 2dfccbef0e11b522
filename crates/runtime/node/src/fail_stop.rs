//! Turns a broken invariant, or any other panic, into the failure of one replica.
//!
//! ```text
//!   panic in a batch ──▶ halt: no worker starts another batch ──▶ log line, `broken-invariant` ──▶ Node::failed
//! ```
//!
//! A batch may run on a client's task or on the reader of a peer connection ([`crate::combining_lock`]). The panic is caught before it
//! reaches that caller, which then gets the same answer as every other waiting client: the replica has stopped.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

use types::BrokenInvariant;

use crate::errors::NodeError;
use crate::invariant_record::InvariantRecord;
use crate::shared::Shared;

/// Runs `work`, which belongs to the thread called `thread`. If it panics, this stops the replica and returns `None`. The caller must
/// then discard whatever `work` was changing.
pub(crate) fn contain<T>(shared: &Shared, thread: &'static str, work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| stop(shared, thread, &*payload)).ok()
}

/// Halts the replica before it reports the panic, because the report waits for the disk.
#[cold]
fn stop(shared: &Shared, thread: &'static str, payload: &(dyn Any + Send)) {
    if shared.halt() {
        shared.fail(report(payload, thread, shared.keyspace.as_deref(), shared.member_dir.as_deref()));
    }
}

/// Returns the error for a caught panic. A broken invariant is also logged, and recorded in the directory `member`.
pub(crate) fn report(
    payload: &(dyn Any + Send),
    thread: &'static str,
    keyspace: Option<&str>,
    member: Option<&Path>,
) -> NodeError {
    let Some(broken) = BrokenInvariant::from_panic(payload) else { return NodeError::Panic { thread } };
    tracing::error!(keyspace, thread, invariant = broken.name, "stopping the replica: {broken}");
    if let Some(directory) = member {
        InvariantRecord::write(directory, &broken);
    }
    NodeError::Invariant(broken)
}
