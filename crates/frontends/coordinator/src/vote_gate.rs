//! Lets transactions with enlisted branches collect their votes in groups.
//!
//! Such a vote is a listing of the database's prepared branches, and one listing serves all who ask together. So these transactions
//! take the wait of [`GroupCommit`] before their votes instead of after them. They then share the listings as well as the log write.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;

use crate::group_commit::{ExpectedDecision, GroupCommit, Undecided};

pub struct VoteGate {
    coming: Undecided,
    state: Mutex<State>,
}

struct State {
    group: GroupCommit,
    /// Each waiter holds a receiver. Dropping it lets them all go.
    closed: Option<watch::Sender<()>>,
}

impl VoteGate {
    pub fn new() -> VoteGate {
        let coming = Undecided::default();
        VoteGate {
            state: Mutex::new(State { group: GroupCommit::new(coming.clone()), closed: None }),
            coming,
        }
    }

    /// Announces a transaction that will come here.
    pub fn expect(&self) -> ExpectedDecision {
        self.coming.add()
    }

    /// Waits at most for `delay`. Returns false if the load is too low to form a group.
    pub async fn pass(&self, delay: Duration) -> bool {
        let Some(mut opened) = self.state().join() else { return false };
        if tokio::time::timeout(delay, opened.changed()).await.is_err() {
            let mut state = self.state();
            // Otherwise the gate has just opened, and may have closed again for the next group.
            if opened.has_changed().is_ok() {
                state.open();
            }
        }
        true
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn join(&mut self) -> Option<watch::Receiver<()>> {
        if self.closed.is_none() && !self.group.should_wait(1) {
            return None;
        }
        let closed = self.closed.get_or_insert_default();
        let opened = closed.subscribe();
        if self.group.is_complete(closed.receiver_count()) {
            self.open();
        }
        Some(opened)
    }

    fn open(&mut self) {
        if let Some(closed) = self.closed.take() {
            self.group.note_gain(closed.receiver_count().saturating_sub(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_group_leaves_when_it_is_complete_or_one_of_it_is_due() {
        let gate = VoteGate::new();
        assert!(!gate.pass(HOUR).await);

        let _others = [(); 3].map(|()| gate.expect());
        assert_eq!(tokio::join!(gate.pass(HOUR), gate.pass(HOUR), gate.pass(HOUR)), (true, true, true));

        let mut first = pin!(gate.pass(HOUR));
        assert_eq!((&mut first).now_or_never(), None);
        assert!(gate.pass(Duration::ZERO).await && first.await);
    }
}
