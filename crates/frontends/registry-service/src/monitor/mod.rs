//! Runs the probes and timers of one node: in an agent or a member for its own node, in the leader of `system` for the shared one.
//!
//! Each is a task that is derived from the rows, and restarted when its row changes. The shared node's timers are kept nowhere
//! else, so a new leader starts them from the beginning (NeverEarly).

mod jobs;
mod probe;
mod script;

use std::collections::HashMap;
use std::sync::Arc;

use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use registry_catalog::{Key, Stored};
use tokio::task::{AbortHandle, JoinSet};

use crate::handle::{Registry, wait_for};
use crate::state::State;
use jobs::Job;
pub(crate) use probe::target;

/// The row that a group of jobs belongs to.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Subject {
    Check(Key),
    Session(String),
    LockDelay(String),
}

struct Monitor {
    registry: Arc<Registry>,
    running: HashMap<Subject, Vec<(Job, AbortHandle)>>,
    /// Aborts every job when the monitor is dropped.
    tasks: JoinSet<()>,
}

/// Runs until it is dropped.
pub(crate) async fn run(registry: &Arc<Registry>) {
    let mut monitor = Monitor { registry: registry.clone(), running: HashMap::new(), tasks: JoinSet::new() };
    let mut seen = wait_for(registry.own_states(), |_| true).await;
    monitor.reconcile(&State::default(), &seen, registry.own.is_none());
    loop {
        let state = wait_for(registry.own_states(), |state| !std::ptr::eq(state, &*seen)).await;
        monitor.reconcile(&seen, &state, false);
        seen = state;
    }
}

impl Monitor {
    fn reconcile(&mut self, old: &State, new: &State, is_takeover: bool) {
        while self.tasks.try_join_next().is_some() {}
        for key in new.catalog.checks_changed_since(&old.catalog) {
            if key.node == self.registry.node_name() {
                let jobs = new.catalog.check(key).map(|check| jobs::of_check(check, new)).unwrap_or_default();
                self.set_jobs(Subject::Check(key.clone()), jobs, is_takeover);
            }
        }
        let (before, after) = (old.catalog.indexes(), new.catalog.indexes());
        let health_changed = (before.nodes, before.checks) != (after.nodes, after.checks);
        let all_sessions = health_changed.then(|| new.sessions.keys()).into_iter().flatten();
        for id in changed_keys(&old.sessions, &new.sessions).chain(all_sessions) {
            let job = new.sessions.get(id).and_then(|session| jobs::of_session(&new.catalog, session));
            self.set_jobs(Subject::Session(id.clone()), Vec::from_iter(job), is_takeover);
        }
        for key in changed_keys(&old.lock_delays, &new.lock_delays) {
            let job =
                new.lock_delays.get(key).map(|row| jobs::of_lock_delay(key, row.mod_revision, row.delay_ms));
            self.set_jobs(Subject::LockDelay(key.clone()), Vec::from_iter(job), is_takeover);
        }
    }

    /// Makes `wanted` the jobs of a subject. A job that is already running is left alone.
    fn set_jobs(&mut self, subject: Subject, wanted: Vec<Job>, is_takeover: bool) {
        let mut running = self.running.remove(&subject).unwrap_or_default();
        for (_, task) in running.extract_if(.., |(job, _)| !wanted.contains(job)) {
            task.abort();
        }
        for job in wanted {
            if running.iter().all(|(started, _)| *started != job) {
                let (state, run) = ((job.clone(), self.registry.clone()), move |(job, registry)| {
                    Job::run(job, registry, is_takeover)
                });
                let task = serving::spawn_in(
                    &mut self.tasks,
                    serving::supervise("health check or session timer", state, run),
                );
                running.push((job, task));
            }
        }
        if !running.is_empty() {
            self.running.insert(subject, running);
        }
    }
}

fn changed_keys<'a, T: PartialEq>(
    old: &'a OrdMap<String, Stored<T>>,
    new: &'a OrdMap<String, Stored<T>>,
) -> impl Iterator<Item = &'a String> {
    old.diff(new).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    })
}
