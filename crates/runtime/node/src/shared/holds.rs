//! What the machine's driver tells the core thread of the scripts that hold the shard, and of the commands that they turn away.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use sim_hooks::reached;
use types::Time;
use types::sync::lock;
use write_queue::{Effect, Hold, Member, Turns};

/// [`Turns`], which both threads can skip while no script is about.
#[derive(Debug, Default)]
pub(crate) struct Holds {
    /// Whether `turns` is not idle. It changes only under that lock.
    is_contended: AtomicBool,
    turns: Mutex<Turns>,
}

impl Holds {
    #[inline]
    pub(crate) fn is_contended(&self) -> bool {
        self.is_contended.load(Ordering::Relaxed)
    }

    /// As [`Turns::handle_applied`]. Call it before the commands are answered, since their clients come back at once.
    pub(crate) fn note_applied(
        &self,
        now: Time,
        commands: &mut dyn Iterator<Item = (Member, Effect)>,
        hold: Option<(u64, Time)>,
    ) {
        let mut turns = lock(&self.turns);
        turns.handle_applied(now, commands, hold);
        self.is_contended.store(!turns.is_idle(), Ordering::Relaxed);
    }

    /// As [`Turns::handle_peer_lag`].
    pub(crate) fn note_peer_lag(&self, now: Time) {
        reached!("a member pauses its scripts for a peer that lags");
        let mut turns = lock(&self.turns);
        turns.handle_peer_lag(now);
        self.is_contended.store(true, Ordering::Relaxed);
    }

    pub(crate) fn poll(&self, now: Time) -> Hold {
        if !self.is_contended() {
            return Hold::Free;
        }
        let mut turns = lock(&self.turns);
        let hold = turns.poll(now);
        reached!("a member leaves the turn after a script to another", if hold == Hold::OthersTurn);
        self.is_contended.store(!turns.is_idle(), Ordering::Relaxed);
        hold
    }
}
