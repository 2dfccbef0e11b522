//! Lets a busy leader's next entry take the place of its commit notices.
//!
//! A notice of its own costs each follower a wake-up and a batch. A leader whose next entry is imminent saves that by keeping the notice
//! until then. It does so only while no follower forwards writes, because a follower answers its clients when it learns of the commit.
//!
//! To the core this is a slower network, so it cannot affect safety.

use std::time::Duration;

use types::Time;

/// No notice waits longer.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// Notices wait once this many in a row were followed by an entry within the time that a commit takes.
const STREAK_MIN: u32 = 4;

/// The streak is kept up to this length, and a late entry halves it. So one pause does not end a busy period, and two do.
const STREAK_MAX: u32 = 3 * STREAK_MIN;

/// While clients share rounds, the next entry may take this many commits' time. They are answered together, and the next round waits for
/// all of them, so it comes later than the first of them would have sent it.
const SHARED_PATIENCE: u32 = 8;

/// Decides whether commit notices wait.
#[derive(Debug, Default)]
pub(crate) struct CommitNotices {
    /// When the last entry was sent.
    entry_at: Time,
    /// When the first notice after that entry was ready.
    notice_at: Option<Time>,
    streak: u32,
    /// For how many more entries [`SHARED_PATIENCE`] applies.
    patient_entries: u32,
    /// `None` while no notice waits.
    deadline: Option<Time>,
    /// Keeps the timer set while a notice is expected. Setting it anew would wake the timers' thread once more.
    expected_until: Option<Time>,
}

impl CommitNotices {
    /// A follower has forwarded writes, and waits for their commit.
    pub(crate) fn forwarded(&mut self) {
        self.streak = 0;
    }

    /// A round of several requests has arrived.
    pub(crate) fn shared(&mut self) {
        self.patient_entries = STREAK_MIN;
    }

    /// Whether a batch that sends nothing but notices keeps them back. `is_new` if it has added one.
    pub(crate) fn holds(&mut self, now: Time, is_new: bool) -> bool {
        if is_new {
            self.notice_at.get_or_insert(now);
            if self.streak >= STREAK_MIN {
                self.deadline.get_or_insert(now + WAIT_MAX);
            }
        }
        self.deadline.take_if(|deadline| *deadline <= now || self.streak < STREAK_MIN);
        self.expected_until.take_if(|until| *until <= now);
        self.deadline.is_some()
    }

    /// Other messages are sent, and the notices leave with them.
    pub(crate) fn release(&mut self, now: Time, has_entry: bool) {
        self.deadline = None;
        if !has_entry {
            return;
        }
        if let Some(notice_at) = self.notice_at.take() {
            let patience = if self.patient_entries > 0 { SHARED_PATIENCE } else { 1 };
            let was_soon = now.since(notice_at) <= (notice_at.since(self.entry_at) * patience).min(WAIT_MAX);
            self.streak = if was_soon { (self.streak + 1).min(STREAK_MAX) } else { self.streak / 2 };
        }
        self.entry_at = now;
        self.expected_until = (self.streak >= STREAK_MIN).then(|| now + WAIT_MAX);
        self.patient_entries = self.patient_entries.saturating_sub(1);
    }

    /// When [`holds`](CommitNotices::holds) must be asked again.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline.or(self.expected_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMIT: Duration = Duration::from_micros(400);

    /// Commits `count` entries, each `pause` after the last one's notice. Returns how many notices were held.
    fn commit(notices: &mut CommitNotices, now: &mut Time, count: usize, pause: Duration) -> usize {
        let is_held = |_: &usize| {
            notices.release(*now + pause, true);
            *now = *now + pause + COMMIT;
            notices.holds(*now, true)
        };
        (0..count).filter(is_held).count()
    }

    fn busy() -> (CommitNotices, Time) {
        let (mut notices, mut now) = (CommitNotices::default(), Time(0));
        assert_eq!(commit(&mut notices, &mut now, 20, COMMIT / 2), 20 - STREAK_MIN as usize);
        (notices, now)
    }

    #[test]
    fn notices_do_not_wait_for_entries_that_come_later_than_a_commit_takes() {
        assert_eq!(commit(&mut CommitNotices::default(), &mut Time(0), 20, COMMIT * 2), 0);
        let (mut notices, mut now) = busy();
        assert_eq!(commit(&mut notices, &mut now, 20, COMMIT * 2), 1);
    }

    #[test]
    fn notices_wait_for_later_entries_only_while_clients_share_rounds() {
        let (mut notices, mut now) = (CommitNotices::default(), Time(0));
        let shared = |_| {
            notices.shared();
            commit(&mut notices, &mut now, 1, COMMIT * 3)
        };
        assert_eq!((0..20).map(shared).sum::<usize>(), 20 - STREAK_MIN as usize);
        assert_eq!(commit(&mut notices, &mut now, 20, COMMIT * 3), STREAK_MIN as usize);
    }

    #[test]
    fn the_last_notice_of_a_burst_leaves_in_time() {
        let (mut notices, now) = busy();
        assert!(notices.holds(now + WAIT_MAX / 2, true));
        assert_eq!(notices.deadline(), Some(now + WAIT_MAX));
        assert!(!notices.holds(now + WAIT_MAX, false));
        assert_eq!(notices.deadline(), None);
    }

    #[test]
    fn a_follower_that_forwards_writes_hears_of_commits_at_once() {
        let (mut notices, mut now) = busy();
        notices.forwarded();
        assert!(!notices.holds(now, false));
        assert_eq!(commit(&mut notices, &mut now, 1, COMMIT / 2), 0);
    }

    #[test]
    fn the_timer_stays_set_between_notices_but_not_for_an_entry_that_is_never_committed() {
        let (mut notices, now) = busy();
        notices.release(now, true);
        assert_eq!(notices.deadline(), Some(now + WAIT_MAX));
        assert!(!notices.holds(now + WAIT_MAX, false));
        assert_eq!(notices.deadline(), None);
    }
}
