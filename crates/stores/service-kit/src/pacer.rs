//! Refuses a service's new work while its clients give up and the threads that serve them are saturated.
//!
//! A replica's admission sees only entries that are applied late. A service also parses, plans and coordinates on the clients' threads.
//! If it begins more than those can finish, every request is late, renewals included, and each retry adds to the work.
//!
//! ```text
//!   new work begins at once ──clients leave──▶ each request first lets the ready tasks run; one that waits too long is refused
//!             ▲────────── neither departures nor refusals for a while ──────────┘
//! ```
//!
//! A turn ends when the work begins, so work that waits for a hung database keeps nobody out.

use std::sync::Mutex;
use std::time::Duration;

use budget::Impatience;
use sim_hooks::{planted, reached};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use types::sync::lock;

use crate::error::StoreError;

const WAIT_MAX: Duration = Duration::from_millis(50);
/// Refused clients are about to retry.
const PACE_AFTER_REFUSAL: Duration = Duration::from_secs(2);

/// Admits the new work of one service.
pub struct Pacer {
    /// One for each thread.
    turns: Semaphore,
    evidence: Mutex<Evidence>,
}

#[derive(Default)]
struct Evidence {
    impatience: Impatience<Instant>,
    refused_at: Option<Instant>,
}

/// A request that has begun. Dropping it without an [answer](Admitted::answer) means that its client has left.
pub struct Admitted<'a> {
    pacer: &'a Pacer,
    is_answered: bool,
}

impl Default for Pacer {
    fn default() -> Pacer {
        let threads = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        Pacer { turns: Semaphore::new(threads), evidence: Mutex::default() }
    }
}

impl Pacer {
    /// Waits for a turn, if new work is being paced.
    ///
    /// # Errors
    /// The turn did not come soon.
    pub async fn admit(&self) -> Result<Admitted<'_>, StoreError> {
        if self.is_pacing() {
            reached!("a service paces its new work");
            planted!(PacingNeverEnds => return Err(self.refuse()));
            let deadline = Instant::now() + WAIT_MAX;
            let turn = async {
                let _turn = self.turns.acquire().await;
                tokio::task::yield_now().await;
            };
            if tokio::time::timeout_at(deadline, turn).await.is_err() || Instant::now() > deadline {
                return Err(self.refuse());
            }
        }
        Ok(Admitted { pacer: self, is_answered: false })
    }

    /// Whether clients have lately given up, or been refused because others had.
    pub fn is_pacing(&self) -> bool {
        let now = Instant::now();
        let evidence = lock(&self.evidence);
        evidence.impatience.sheds(now) || evidence.refused_at.is_some_and(|at| now < at + PACE_AFTER_REFUSAL)
    }

    /// Returns "too many requests", and goes on pacing.
    pub fn refuse(&self) -> StoreError {
        lock(&self.evidence).refused_at = Some(Instant::now());
        node::ProposeError::Busy.into()
    }
}

impl Admitted<'_> {
    /// Notes that the client has waited for `reply`.
    pub fn answer<T>(mut self, reply: T) -> T {
        self.is_answered = true;
        reply
    }
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut evidence = lock(&self.pacer.evidence);
        if self.is_answered {
            evidence.impatience.served();
        } else {
            evidence.impatience.departed(Instant::now());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_busy_thread_refuses_only_after_clients_have_left() {
        let pacer = Pacer::default();
        let beside_busy_task =
            async || tokio::join!(pacer.admit(), async { std::thread::sleep(2 * WAIT_MAX) }).0;
        for _ in 0..100 {
            pacer.admit().await.unwrap().answer(());
        }
        assert!(beside_busy_task().await.is_ok());

        for _ in 0..100 {
            drop(pacer.admit().await);
        }
        assert!(matches!(beside_busy_task().await, Err(StoreError::Unavailable(_))));
        assert_eq!(pacer.turns.available_permits(), 1);
    }
}
