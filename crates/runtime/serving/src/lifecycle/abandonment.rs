//! Tells a port that its client closed the connection while the member was paused, and counts the writes that ports drop.
//!
//! Only a protocol knows what the close means. A client cannot give up on a reply that it did not ask for, and a late read harms nobody.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::prometheus::Text;

/// What a port answers to a write that it drops, in case the client has closed only its sending side.
pub const WRITE_DROPPED: &str =
    "the write was dropped: its client had closed the connection while this member was delayed";

sim_hooks::process_local! {
    static DROPPED_WRITES: AtomicU64 = AtomicU64::new(0);
}

/// A mark that a connection's socket shares with its port. The default belongs to no socket, and is never set.
#[derive(Clone, Debug, Default)]
pub struct Abandonment(Option<Arc<AtomicBool>>);

impl Abandonment {
    pub(crate) fn shared() -> Abandonment {
        Abandonment(Some(Arc::default()))
    }

    /// Whether the client closed the connection while its input waited through a pause. It is set before the port reads that input.
    /// The port must then drop each write that asks for a reply: its client may have written a newer value at another member.
    #[inline]
    pub fn is_marked(&self) -> bool {
        self.0.as_ref().is_some_and(|mark| mark.load(Ordering::Relaxed))
    }

    /// Returns whether a port will see the mark.
    pub(super) fn mark(&self) -> bool {
        self.0.as_ref().inspect(|mark| mark.store(true, Ordering::Relaxed)).is_some()
    }
}

/// Counts writes that a port has given up, because their client closed its connection before the reply.
pub fn count_abandoned_writes(count: usize) {
    DROPPED_WRITES.fetch_add(count as u64, Ordering::Relaxed);
}

/// Writes the count of all ports.
pub fn write_metrics(text: &mut Text) {
    text.counter(
        "althing_writes_abandoned_total",
        "Writes that were given up because their client closed its connection before the reply.",
        DROPPED_WRITES.load(Ordering::Relaxed),
    );
}
