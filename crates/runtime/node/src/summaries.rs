//! Describes mass changes for people, as they are applied. Only a replica that executes an entry knows how many keys it has deleted.

use std::any::Any;
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

use state_machine::{Content, Output, StateMachine};
use types::{Epoch, Slot, WallTime};

/// How many summaries a replica keeps for the archive to collect.
const KEPT: usize = 1024;

/// What one command did, as in "FLUSHALL, 1000 keys, by ann".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// The slot of its entry.
    pub slot: Slot,
    /// The entry's time.
    pub time: WallTime,
    /// The command, without values.
    pub action: String,
    /// How many keys it changed.
    pub keys: u64,
    /// Who sent it, if the log says so.
    pub user: Option<String>,
    /// Its connection, if the log names that instead of a user.
    pub client: Option<String>,
}

types::wire_fields! { Summary { slot, time, action, keys, user, client } }

/// Finds the mass changes among the entries that a machine applies. It holds up the next entry, so it must be quick.
pub trait Summarizer<M: StateMachine>: Send {
    /// Whether an entry must be applied as a batch of its own, so that the states before and after it can be compared.
    fn stands_alone(&self, _entry: &Content) -> bool {
        false
    }

    /// Such an entry is about to be applied.
    fn before(&mut self, _machine: &M) {}

    /// The entries from slot `first` on have been applied.
    fn after(
        &mut self,
        machine: &M,
        first: Slot,
        entries: &[(Epoch, Content)],
        output: &Output<M>,
    ) -> Vec<Summary>;
}

type Constructor<M> = fn() -> Box<dyn Summarizer<M>>;

/// A summarizer for each type of machine. All groups of a member share one configuration, whatever they run.
#[derive(Clone, Default)]
pub struct Summarizers(Vec<Arc<dyn Any + Send + Sync>>);

impl Summarizers {
    /// Gives every replica of `M` a summarizer.
    pub fn add<M: StateMachine>(&mut self, constructor: fn() -> Box<dyn Summarizer<M>>) {
        self.0.push(Arc::new(constructor));
    }

    pub(crate) fn create<M: StateMachine>(&self) -> Option<Box<dyn Summarizer<M>>> {
        self.0.iter().find_map(|any| any.downcast_ref::<Constructor<M>>()).map(|constructor| constructor())
    }
}

impl fmt::Debug for Summarizers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Summarizers").field(&self.0.len()).finish()
    }
}

/// The latest summaries of one replica.
#[derive(Debug, Default)]
pub(crate) struct RecentSummaries {
    /// None is missing above this slot.
    complete_above: Slot,
    summaries: VecDeque<Summary>,
}

impl RecentSummaries {
    /// The state is at `slot` without having executed the entries before.
    pub(crate) fn skip_to(&mut self, slot: Slot) {
        self.complete_above = slot;
    }

    pub(crate) fn extend(&mut self, summaries: Vec<Summary>) {
        self.summaries.extend(summaries);
        while self.summaries.len() > KEPT {
            // A job that deletes a few keys all the time must not push a flush out.
            let smallest = (0..self.summaries.len()).min_by_key(|index| self.summaries[*index].keys);
            self.summaries.remove(smallest.unwrap_or_default());
        }
    }

    /// Those of the slots `first` to `last`, and whether this replica has executed all of them.
    pub(crate) fn between(&self, first: Slot, last: Slot) -> (Vec<Summary>, bool) {
        let found = self.summaries.iter().filter(|summary| (first..=last).contains(&summary.slot));
        (found.cloned().collect(), self.complete_above < first)
    }

    pub(crate) fn forget(&mut self, archived: Slot) {
        self.summaries.retain(|summary| summary.slot > archived);
    }
}
