//! Puts a node's workers on a scheduler. Group 0 has one to itself, so that it stays responsive; all other groups of a member share one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Instant;

use scheduler::{Alarm, Class, Scheduler, Task, Timer};
use types::sync::lock;

use crate::combining_lock::{Worker, batches_of};
use crate::config::Config;
use crate::errors::StartError;
use crate::mailbox::{Mailbox, Owner};
use crate::open_round::OpenRound;
use crate::shared::Shared;
use crate::shares::log_writers_max;

/// The scheduler of a member's groups other than group 0. It exists while one of them does.
#[derive(Debug, Default)]
pub struct SharedScheduler {
    scheduler: Mutex<Weak<Scheduler>>,
    /// By the name of their keyspace.
    open_rounds: Mutex<BTreeMap<String, Weak<OpenRound>>>,
}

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
    let mut shared = lock(&config.scheduler.scheduler);
    let scheduler = shared.upgrade().map_or_else(start, Ok)?;
    *shared = Arc::downgrade(&scheduler);
    Ok(scheduler)
}

/// The open round for the node of `config`, which it shares with the other shards of its keyspace.
pub(crate) fn open_round_for(config: &Config, scheduler: &Arc<Scheduler>) -> Arc<OpenRound> {
    let Some(group) = &config.group else { return OpenRound::new(scheduler.clone()) };
    let mut all = lock(&config.scheduler.open_rounds);
    if let Some(round) = all.get(&group.keyspace).and_then(Weak::upgrade) {
        return round;
    }
    all.retain(|_, round| round.strong_count() > 0);
    let round = OpenRound::new(scheduler.clone());
    all.insert(group.keyspace.clone(), Arc::downgrade(&round));
    round
}

impl Workers {
    /// Runs `worker` on the items of `inbox` until that is closed.
    pub(crate) fn start<T: Send + 'static>(
        &self,
        worker: impl Worker,
        inbox: &Arc<Mailbox<T>>,
        class: Class,
    ) {
        let weak = Arc::downgrade(inbox);
        let owner = Scheduled {
            scheduler: self.scheduler.clone(),
            class,
            timer: self.scheduler.timer(weak.clone()),
            inbox: weak,
        };
        inbox.start(batches_of(worker, &self.shared), class == Class::Core, Box::new(owner));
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
