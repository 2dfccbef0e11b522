//! Group commit at the leader: the writes that reach any member while an entry is being committed share the next entry.
//!
//! They would queue behind that entry's sync anyway. Appended one by one, each would cost every member messages, and the disks would
//! sync more and smaller batches. Writes wait until the first of these:
//!
//! - The entry is committed.
//! - [`SYNCS_MAX`] times the leader's own sync of it has passed. Then the network is the slower part, and entries should overlap.
//! - [`WAIT_MAX`] has passed since it was appended, or [`BYTES_MAX`] have gathered.
//!
//! Only a network that has proved slower gets a timer for the second rule. Elsewhere the commit comes first, and the timers' thread would
//! wake for each entry in vain.
//!
//! To the core this is a slower network, so it cannot affect safety.

use std::time::Duration;

use types::{Slot, Time};

const SYNCS_MAX: u32 = 5;
const WAIT_MAX: Duration = Duration::from_millis(5);

/// Above this size the payload dominates the cost of an entry, so waiting saves little.
const BYTES_MAX: usize = 64 << 10;

/// Decides whether new writes wait.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// The newest entry.
    last: Slot,
    appended_at: Time,
    /// `None` while writes do not wait.
    deadline: Option<Time>,
    /// The size of the writes that have arrived since the newest entry was appended.
    bytes: usize,
    /// Whether the last wait that was not cut short by its size has lasted until its deadline.
    is_network_slow: bool,
}

impl GroupCommit {
    /// The leader's log ends at `last`.
    pub(crate) fn appended(&mut self, now: Time, last: Slot) {
        if last != self.last {
            *self = GroupCommit { last, appended_at: now, deadline: Some(now + WAIT_MAX), bytes: 0, ..*self };
        }
    }

    /// A write has arrived.
    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
    }

    /// The leader's own sync of the newest entry had ended by `at`.
    pub(crate) fn synced(&mut self, at: Time) {
        if let Some(deadline) = &mut self.deadline {
            *deadline = (*deadline).min(self.appended_at + at.since(self.appended_at) * SYNCS_MAX);
        }
    }

    /// Whether the leader's own sync sets a timer, so that it must be reported at once.
    pub(crate) fn awaits_sync(&self) -> bool {
        self.is_network_slow && self.deadline.is_some()
    }

    /// Whether writes must still wait, given the leader's last durable slot and its last committed one.
    pub(crate) fn holds(&mut self, now: Time, durable: Slot, committed: Slot) -> bool {
        if durable >= self.last {
            self.synced(now);
        }
        if let Some(deadline) = self.deadline.take_if(|deadline| committed >= self.last || *deadline <= now) {
            self.is_network_slow = deadline <= now;
        }
        self.deadline.take_if(|_| self.bytes >= BYTES_MAX);
        self.deadline.is_some()
    }

    /// When the waiting writes are released at the latest; `None` if writes do not wait.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
            .map(|deadline| if self.is_network_slow { deadline } else { self.appended_at + WAIT_MAX })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Time = Time(0);
    const OLD: Slot = Slot(6);
    const NEW: Slot = Slot(7);

    fn committing() -> GroupCommit {
        let mut group = GroupCommit::default();
        group.appended(START, NEW);
        assert!(group.holds(START, OLD, OLD));
        group
    }

    #[test]
    fn writes_go_on_once_the_entry_is_committed_even_without_the_leaders_disk() {
        assert!(!committing().holds(START, OLD, NEW));
    }

    #[test]
    fn a_slow_network_is_waited_for_only_a_few_syncs_long() {
        let (mut group, sync) = (committing(), Duration::from_micros(100));
        group.is_network_slow = true;
        assert!(group.holds(START + sync, NEW, OLD));
        assert!(group.holds(START + sync * 2, NEW, OLD));
        assert_eq!(group.deadline(), Some(START + sync * SYNCS_MAX));
        assert!(!group.holds(START + sync * SYNCS_MAX, NEW, OLD));
    }

    #[test]
    fn an_entry_that_is_never_committed_delays_writes_once() {
        let mut group = committing();
        assert!(!group.holds(START + WAIT_MAX, OLD, OLD));
        group.appended(START + WAIT_MAX, NEW);
        assert_eq!(group.deadline(), None);
    }

    #[test]
    fn enough_bytes_do_not_wait() {
        let mut group = committing();
        group.add(BYTES_MAX - 1);
        assert!(group.holds(START, OLD, OLD));
        group.add(1);
        assert!(!group.holds(START, OLD, OLD));
    }

    #[test]
    fn the_short_timer_is_set_only_after_a_commit_that_took_longer() {
        let sync = Duration::from_micros(100);
        let mut group = GroupCommit::default();
        for (slot, commit_syncs, is_short) in
            [(1, 2, false), (2, 9, false), (3, 9, true), (4, 2, true), (5, 2, false)]
        {
            group.appended(START, Slot(slot));
            assert_eq!(group.awaits_sync(), is_short);
            group.synced(START + sync);
            assert_eq!(group.deadline(), Some(START + if is_short { sync * SYNCS_MAX } else { WAIT_MAX }));
            assert!(!group.holds(START + sync * commit_syncs, Slot(slot), Slot(slot)));
        }
    }
}
