//! Puts a node's workers on a scheduler. Group 0 has one to itself, so that it stays responsive; all other groups of a member share one.

use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use scheduler::{Alarm, Class, Scheduler, Task, Timer};
use types::sync::lock;

use crate::combining_lock::{Worker, batches_of};
use crate::config::Config;
use crate::errors::StartError;
use crate::mailbox::{BlockingBudget, Mailbox, Owner};
use crate::shared::Shared;
use crate::shares::log_writers_max;

/// The scheduler of a member's groups other than group 0. It exists while one of them does.
#[derive(Debug, Default)]
pub struct SharedScheduler(Mutex<Weak<Scheduler>>);

/// Starts the workers of one node.
#[derive(Clone)]
pub(crate) struct Workers {
    pub(crate) scheduler: Arc<Scheduler>,
    pub(crate) shared: Arc<Shared>,
}

struct Scheduled {
    scheduler: Arc<Scheduler>,
    class: Class,
    /// Weak, because the inbox holds this.
    inbox: Weak<dyn Task>,
    timer: Timer,
}

/// The scheduler for the node of `config`.
pub(crate) fn scheduler_for(config: &Config) -> Result<Arc<Scheduler>, StartError> {
    let start = || {
        Scheduler::start(log_writers_max())
            .map(Arc::new)
            .map_err(|source| StartError::System { what: "a thread", source })
    };
    if config.group.is_none() {
        return start();
    }
    let mut shared = lock(&config.scheduler.0);
    let scheduler = shared.upgrade().map_or_else(start, Ok)?;
    *shared = Arc::downgrade(&scheduler);
    Ok(scheduler)
}

impl Workers {
    /// Runs `worker` on the items of `inbox` until that is closed. Senders with at least the budget `needs` may run it themselves.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        worker: impl Worker,
        inbox: &Arc<Mailbox<T>>,
        class: Class,
        needs: Option<BlockingBudget>,
    ) {
        let weak = Arc::downgrade(inbox);
        let owner = Scheduled {
            scheduler: self.scheduler.clone(),
            class,
            timer: self.scheduler.timer(weak.clone()),
            inbox: weak,
        };
        inbox.start(batches_of(worker, &self.shared), needs, Box::new(owner));
    }
}

impl Owner for Scheduled {
    fn queue(&self) {
        if let Some(inbox) = self.inbox.upgrade() {
            self.scheduler.submit(self.class, inbox);
        }
    }

    fn set_alarm(&self, at: Instant) {
        self.timer.set(at);
    }

    fn relieves_round(&self) -> bool {
        // A simulated member has two CPUs, and few busy groups.
        if sim_hooks::is_simulated() {
            rand::random::<u8>() < u8::MAX / 4
        } else {
            self.scheduler.relieves_round()
        }
    }
}

impl<T: Send> Task for Mailbox<T> {
    fn run(&self) -> bool {
        self.run_queued()
    }
}

impl<T: Send> Alarm for Mailbox<T> {
    fn ring(self: Arc<Self>) {
        Mailbox::ring(&self);
    }
}
