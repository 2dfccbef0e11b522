//! External services and a fenced resource that remember every call, whichever history made it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;
use types::sync::lock;

use crate::server;

const VOTE_PAUSE: Duration = Duration::from_millis(100);

/// It is called at `/ORDER/CALL`. Transactions and the topic name their order in the body instead.
pub(super) struct Shop {
    pub address: SocketAddr,
    memory: Arc<Mutex<Memory>>,
}

#[derive(Default)]
pub(super) struct Memory {
    /// Until it is open, every order gets stuck at its last step.
    pub is_open: bool,
    /// What each order was told since the fork, or before there is one.
    calls: BTreeMap<String, BTreeSet<Told>>,
    /// How the lost history ended each order.
    pub outcomes: BTreeMap<String, Told>,
    /// The orders that the operator has let go on.
    pub resumed: BTreeSet<String>,
    highest_fence: u64,
}

/// In this order, so that the greatest of one history is its outcome.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Told {
    Prepare,
    Confirm,
    Undo,
}

impl Shop {
    pub fn start(member: SocketAddr) -> anyhow::Result<Shop> {
        let memory = Arc::<Mutex<Memory>>::default();
        let shared = memory.clone();
        let address =
            server::serve_with_bodies(member, move |path, body| answer(&shared, path, body).unwrap_or(400))?;
        Ok(Shop { address, memory })
    }

    pub fn memory(&self) -> MutexGuard<'_, Memory> {
        lock(&self.memory)
    }
}

fn answer(memory: &Mutex<Memory>, target: &str, body: &str) -> Option<u16> {
    let (order, call) = target.split('?').next()?.strip_prefix('/')?.split_once('/')?;
    let order = match order {
        "resource" => serde_json::from_str::<Value>(body).ok()?["transaction"].as_str()?.to_owned(),
        "topic" => body.to_owned(),
        order => order.to_owned(),
    };
    let told = match call {
        "prepare" => Told::Prepare,
        "undo" | "abort" => Told::Undo,
        _ if target.contains("op=rollback") => Told::Undo,
        _ => Told::Confirm,
    };
    lock(memory).record(&order, told);
    while call == "prepare" && order.starts_with("voting") && !lock(memory).is_open {
        std::thread::sleep(VOTE_PAUSE);
    }
    Some(match call {
        "charge" | "prepare" => 200,
        _ if !lock(memory).is_open => 503,
        "sold-out" => 409,
        _ => 200,
    })
}

impl Memory {
    fn record(&mut self, order: &str, told: Told) {
        self.calls.entry(order.to_owned()).or_default().insert(told);
    }

    pub fn was_told(&self, order: &str, told: Told) -> bool {
        self.calls.get(order).is_some_and(|calls| calls.contains(&told))
    }

    /// All later calls come from the new history.
    pub fn end_history(&mut self) {
        let calls = std::mem::take(&mut self.calls).into_iter();
        self.outcomes = calls.filter_map(|(order, told)| Some((order, *told.last()?))).collect();
    }

    /// A holder of the lock writes to the fenced resource.
    pub fn write_with(&mut self, fence: u64) -> anyhow::Result<()> {
        ensure!(fence > self.highest_fence, "the fence went from {} back to {fence}", self.highest_fence);
        self.highest_fence = fence;
        Ok(())
    }

    /// The new history has contradicted the lost one about no order, and has called about none that is in doubt.
    pub fn check(&self) -> anyhow::Result<()> {
        let repeated = || {
            self.outcomes.iter().filter_map(|(order, outcome)| Some((order, outcome, self.calls.get(order)?)))
        };
        for (order, outcome, calls) in repeated() {
            ensure!(
                calls.iter().all(|told| told == outcome),
                "{order} ended with {outcome:?}, and after the fork its service was told {calls:?}"
            );
        }
        for (order, _, calls) in repeated() {
            ensure!(self.resumed.contains(order), "{order} is in doubt, and its service was told {calls:?}");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_in_doubt_a_contradiction_and_a_repeated_fence_are_rejected() {
        let mut memory = Memory::default();
        memory.record("old", Told::Confirm);
        memory.end_history();
        memory.record("new", Told::Undo);
        memory.check().unwrap();
        memory.record("old", Told::Confirm);
        assert!(memory.check().unwrap_err().to_string().contains("in doubt"));
        memory.resumed.insert("old".to_owned());
        memory.check().unwrap();
        memory.record("old", Told::Undo);
        assert!(memory.check().unwrap_err().to_string().contains("ended with Confirm"));
        assert!(memory.write_with(5).is_ok() && memory.write_with(5).is_err());
    }
}
