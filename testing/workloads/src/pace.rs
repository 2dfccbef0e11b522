//! How clients behave between their operations: their pauses and bursts, how long they keep a connection, and where they go next.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use types::Rng;
use types::sync::lock;

/// For a client that has drawn no habits.
const OPERATIONS_PER_CONNECTION: u64 = 2;

static FACTOR: AtomicU32 = AtomicU32::new(1);
static DRAWS: Mutex<Option<Rng>> = Mutex::new(None);

/// One client's habits. Unless they are drawn, it pauses evenly, and takes the members in turn.
pub(crate) struct Habits {
    rng: Rng,
    pause_percent: u32,
    burst_max: u64,
    pauses_per_connection: u64,
    /// A balancer chooses its member, and may choose the one that has just failed.
    is_behind_one_address: bool,
    is_drawn: bool,
}

/// Multiplies the pauses of this process's later workloads. It is for tests with more members than the machine can keep up with.
pub fn set_factor(factor: u32) {
    FACTOR.store(factor, Ordering::Relaxed);
}

/// Lets each later client of this process draw its habits.
pub fn draw_habits(rng: Rng) {
    *lock(&DRAWS) = Some(rng);
}

pub(crate) fn scaled(pause: Duration) -> Duration {
    pause * FACTOR.load(Ordering::Relaxed)
}

impl Habits {
    pub(crate) fn of_new_client() -> Habits {
        let seed = lock(&DRAWS).as_mut().map(Rng::next_u64);
        let mut rng = Rng::new(seed.unwrap_or(0));
        let mut choose =
            |values: &[u64]| if seed.is_some() { *rng.pick(values).unwrap_or(&0) } else { values[0] };
        Habits {
            pause_percent: choose(&[100, 50, 100, 200]) as u32,
            burst_max: choose(&[0, 0, 4, 16]),
            pauses_per_connection: choose(&[OPERATIONS_PER_CONNECTION, 1, 4, 8]),
            is_behind_one_address: choose(&[0, 0, 1]) == 1,
            is_drawn: seed.is_some(),
            rng,
        }
    }

    /// The pauses before the operations on a new connection. Those within a burst are zero.
    pub(crate) fn pauses(&mut self, usual: Duration) -> Vec<Duration> {
        let mut pauses = Vec::new();
        for _ in 0..self.pauses_per_connection {
            pauses.push(scaled(usual) * self.pause_percent / 100);
            if self.rng.below(8) == 0 {
                pauses.extend(vec![Duration::ZERO; self.rng.between(0, self.burst_max) as usize]);
            }
        }
        pauses
    }

    /// How many operations it makes on a connection while somebody waits for progress through every member. A simulation pays for each
    /// second of that wait.
    pub(crate) fn operations_while_awaited(&self) -> u64 {
        if self.is_drawn { 1 } else { OPERATIONS_PER_CONNECTION }
    }

    /// The member of the next connection, if a balancer chooses it.
    pub(crate) fn balanced_member(&mut self, count: usize) -> Option<usize> {
        self.is_behind_one_address.then(|| self.rng.below(count as u64) as usize)
    }
}
