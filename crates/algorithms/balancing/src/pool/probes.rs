//! When the caller opens a connection of its own to an unreachable backend, so that no request has to wait for one.

use std::collections::{BTreeMap, BTreeSet};

use types::Time;

use super::{BackendId, Pool};

/// The probes of one pool that run at a time. Each holds a descriptor, and a whole zone's backends can fail together.
const RUNNING_MAX: usize = 32;

/// One attempt to connect to an unreachable backend. Give it back with [`Pool::end_probe`].
#[derive(Debug)]
pub struct Probe {
    backend: BackendId,
    began_at: Time,
}

#[derive(Debug, Default)]
pub(super) struct Probes {
    /// The unreachable backends' slots, each with the time for which its latest probe was scheduled.
    unreachable: BTreeMap<usize, Time>,
    /// Those whose probe has not begun, by that time.
    queue: BTreeSet<(Time, usize)>,
    running: Vec<BackendId>,
}

impl Probes {
    pub(super) fn is_unreachable(&self, slot: usize) -> bool {
        self.unreachable.contains_key(&slot)
    }

    pub(super) fn schedule(&mut self, slot: usize, at: Time) {
        self.cancel(slot);
        self.unreachable.insert(slot, at);
        self.queue.insert((at, slot));
    }

    pub(super) fn cancel(&mut self, slot: usize) {
        if let Some(at) = self.unreachable.remove(&slot) {
            self.queue.remove(&(at, slot));
        }
    }
}

/// Probing.
impl<T> Pool<T> {
    /// When [`begin_probe`](Pool::begin_probe) should next be called. A report, a change of a backend or the end of a probe can
    /// bring that forward.
    pub fn next_probe_at(&self) -> Option<Time> {
        if self.probes.running.len() >= RUNNING_MAX {
            return None;
        }
        self.probes.queue.first().map(|(at, _)| *at)
    }

    /// A backend that the caller should connect to now.
    pub fn begin_probe(&mut self, now: Time) -> Option<(Probe, &T)> {
        while self.next_probe_at()? <= now {
            let (_, slot) = self.probes.queue.pop_first()?;
            let backend = self.backends[slot].id;
            // A backend has one probe at a time. The end of the running one schedules the next.
            if !self.probes.running.contains(&backend) {
                self.probes.running.push(backend);
                return Some((Probe { backend, began_at: now }, self.targets[slot].as_ref()?));
            }
        }
        None
    }

    /// Records whether the probe got a connection. If so, the backend's next request decides whether it is back in service.
    pub fn end_probe(&mut self, now: Time, probe: Probe, has_connected: bool) {
        let slot = probe.backend.slot;
        self.probes.running.retain(|running| *running != probe.backend);
        // It may have left the pool meanwhile, or have answered as the last resort.
        if self.backends[slot].id != probe.backend || !self.probes.is_unreachable(slot) {
            return;
        }
        if has_connected {
            self.allow_trial(slot);
        } else if let Some(config) = self.config.outlier {
            let backend = &mut self.backends[slot];
            backend.unanswered.fail(now, (probe.began_at, 0));
            let failures = backend.outlier.failures_in_a_row.saturating_add(1);
            self.eject_unreachable(now, slot, failures, &config);
        }
    }

    /// Whether every request would go to an unreachable backend. A draining backend still serves its sessions.
    pub fn is_unreachable(&self) -> bool {
        let unreachable = self.probes.unreachable.len();
        if unreachable == 0 || unreachable < self.available() + self.ejected.len() {
            return false;
        }
        !self.slots.values().any(|slot| self.backends[*slot].member.is_draining())
    }
}
