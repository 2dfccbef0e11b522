//! Group commit at the leader: the writes that reach any member while an entry is being committed share the next entry.
//!
//! They would queue behind that entry's sync anyway. Appended one by one, each would cost every member messages, and the disks would
//! sync more and smaller batches. Writes wait until the first of these:
//!
//! - The entry is committed.
//! - [`SYNCS_MAX`] times the leader's own sync of it has passed. Then the network is the slower part, and entries should overlap.
//! - [`WAIT_MAX`] has passed since it was appended, or [`BYTES_MAX`] have gathered.
//!
//! To the core this is a slower network, so it cannot affect safety.

use std::time::Duration;

use types::{Slot, Time};

const SYNCS_MAX: u32 = 3;
const WAIT_MAX: Duration = Duration::from_millis(5);

/// From here on the bytes cost more than the entry.
const BYTES_MAX: usize = 64 << 10;

/// Decides whether new writes wait.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// The newest entry.
    last: Slot,
    appended_at: Time,
    /// `None` while writes do not wait.
    deadline: Option<Time>,
    /// Of the writes that have arrived since it was appended.
    bytes: usize,
}

impl GroupCommit {
    /// The leader's log ends at `last`.
    pub(crate) fn appended(&mut self, now: Time, last: Slot) {
        if last != self.last {
            *self = GroupCommit { last, appended_at: now, deadline: Some(now + WAIT_MAX), bytes: 0 };
        }
    }

    /// A write has arrived.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// Whether writes still wait, now that the log is `durable` here and `committed` so far.
    pub(crate) fn holds(&mut self, now: Time, durable: Slot, committed: Slot) -> bool {
        if durable >= self.last
            && let Some(deadline) = &mut self.deadline
        {
            *deadline = (*deadline)
                .min(self.appended_at + now.since(self.appended_at) * tuning(0, SYNCS_MAX as usize) as u32);
        }
        self.deadline.take_if(|deadline| {
            committed >= self.last || *deadline <= now || self.bytes >= tuning(1, BYTES_MAX)
        });
        self.deadline.is_some()
    }

    /// Until when writes wait at most, if they do.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
    }
}

/// Overrides a constant while it is being measured.
pub(crate) fn tuning(index: usize, default: usize) -> usize {
    env::process_local! {
        static VALUES: std::sync::OnceLock<Vec<Option<usize>>> = std::sync::OnceLock::new();
    }
    let read =
        || std::env::var("NODE_TUNING").unwrap_or_default().split(',').map(|it| it.parse().ok()).collect();
    VALUES.get_or_init(read).get(index).copied().flatten().unwrap_or(default)
}
