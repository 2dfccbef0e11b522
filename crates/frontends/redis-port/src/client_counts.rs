//! How many of a hub's clients are in each state. The counts follow every change, so `INFO` need not visit the clients.

use std::ops::{Deref, DerefMut};
use std::sync::MutexGuard;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::client::Profile;
use crate::statistics::Count;

/// A state that is counted.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Counted {
    /// It waits for a key, or for the end of a pause. A client that has left counts until the machine knows.
    Blocked,
    /// It waits for a key, with a timeout.
    BlockedWithTimeout,
    Subscribed,
    Watching,
}

/// Whether a client is in each [`Counted`] state.
type States = [bool; 4];

#[derive(Debug, Default)]
pub(crate) struct ClientCounts {
    /// Those that are not being closed.
    open: AtomicU64,
    in_state: [AtomicU64; 4],
    /// Closed because they left too much unread.
    pub(crate) too_slow: Count,
}

/// A locked profile. Dropping it counts its changes.
pub(crate) struct ProfileGuard<'a> {
    profile: MutexGuard<'a, Profile>,
    before: States,
    counts: &'a ClientCounts,
}

fn states_of(profile: &Profile) -> States {
    [
        profile.is_blocked || profile.is_paused,
        profile.is_blocked && profile.has_timeout,
        profile.is_subscriber(),
        profile.is_watching,
    ]
}

impl ClientCounts {
    pub(crate) fn open(&self) -> u64 {
        self.open.load(Relaxed)
    }

    pub(crate) fn of(&self, state: Counted) -> u64 {
        self.in_state[state as usize].load(Relaxed)
    }

    pub(crate) fn note_opened(&self) {
        self.open.fetch_add(1, Relaxed);
    }

    pub(crate) fn note_closed(&self) {
        self.open.fetch_sub(1, Relaxed);
    }

    /// Takes a client that is gone out of its states.
    pub(crate) fn forget(&self, profile: &Profile) {
        self.note_change(states_of(profile), States::default());
    }

    #[inline]
    pub(crate) fn guard<'a>(&'a self, profile: MutexGuard<'a, Profile>) -> ProfileGuard<'a> {
        ProfileGuard { before: states_of(&profile), profile, counts: self }
    }

    #[inline]
    fn note_change(&self, before: States, after: States) {
        for ((count, was), is) in self.in_state.iter().zip(before).zip(after) {
            match (was, is) {
                (false, true) => _ = count.fetch_add(1, Relaxed),
                (true, false) => _ = count.fetch_sub(1, Relaxed),
                _ => {}
            }
        }
    }
}

impl Deref for ProfileGuard<'_> {
    type Target = Profile;

    fn deref(&self) -> &Profile {
        &self.profile
    }
}

impl DerefMut for ProfileGuard<'_> {
    fn deref_mut(&mut self) -> &mut Profile {
        &mut self.profile
    }
}

impl Drop for ProfileGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.counts.note_change(self.before, states_of(&self.profile));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::client::Client;

    #[test]
    fn the_counts_follow_clients_that_change_are_closed_and_go() {
        let counts = Arc::<ClientCounts>::default();
        let [waiter, subscriber] =
            [1, 2].map(|id| Client::new(id, ([127, 0, 0, 1], 1).into(), Arc::default(), counts.clone()));
        let seen = || [counts.open(), counts.of(Counted::Blocked), counts.of(Counted::Subscribed)];
        waiter.profile().is_blocked = true;
        waiter.profile().is_paused = true;
        subscriber.profile().subscriptions = [1, 2, 0];
        assert_eq!(seen(), [2, 1, 1]);

        subscriber.close_as_too_slow();
        subscriber.close();
        assert_eq!((seen(), counts.too_slow.get()), ([1, 1, 1], 1));

        drop((waiter, subscriber));
        assert_eq!(seen(), [0, 0, 0]);
    }
}
