//! Rebuilds a state outside any group, from a checkpoint and the entries after it.

use std::path::Path;
use std::time::Duration;

use encryption::Keyring;
use state_machine::{Applier, Content, Fatal, InstallError, Output, StagedChunks, Version};
use types::{Epoch, Slot, Time};

use crate::binding::Binding;
use crate::errors::StartError;
use crate::state::open_machine;

/// Local maintenance is paced by the clock, which a replay moves on by this much for each batch.
const TIME_PER_BATCH: Duration = Duration::from_secs(1);

/// A machine of any type that replays a log. Its methods block.
pub trait ReplayedMachine: Send {
    /// Replaces the state by a checkpoint, and verifies that.
    ///
    /// # Errors
    /// The checkpoint is damaged, or the state cannot be written. The machine must not be used again.
    fn restore(&mut self, chunks: &mut dyn StagedChunks) -> Result<(), InstallError>;

    /// The last slot that the state holds.
    fn applied(&self) -> Slot;

    /// The version that is active at that slot.
    fn version(&self) -> Version;

    /// Applies the next entries.
    ///
    /// # Errors
    /// The state cannot be written, or an entry is from a newer version.
    fn apply(&mut self, entries: &[(Epoch, Content)]) -> Result<(), Fatal>;

    /// The digest that a replica has at the same slot.
    ///
    /// # Errors
    /// The state cannot be read.
    fn digest(&self) -> Result<u128, Fatal>;
}

/// The machine of a binding, without a node. It builds no replies, and runs no timers.
pub struct Replayer<B: Binding> {
    binding: B,
    applier: Applier<B::Machine>,
    now: Time,
}

impl<B: Binding> Replayer<B> {
    /// An empty machine. One that needs files keeps them in `directory`, which must be new.
    ///
    /// # Errors
    /// The directory cannot be used.
    pub fn open(binding: B, directory: &Path, keys: Option<&Keyring>) -> Result<Replayer<B>, StartError> {
        let (applier, _) =
            open_machine(binding.source(), Some(directory), keys).map_err(|error| error.at(directory))?;
        Ok(Replayer { binding, applier, now: Time::default() })
    }

    /// The machine.
    pub fn machine(&self) -> &B::Machine {
        self.applier.machine()
    }

    /// The machine, for what does not change the replicated state.
    pub fn machine_mut(&mut self) -> &mut B::Machine {
        self.applier.machine_mut()
    }

    /// Applies the next entries, and returns what they did.
    ///
    /// # Errors
    /// As for [`ReplayedMachine::apply`].
    pub fn execute(&mut self, entries: &[(Epoch, Content)]) -> Result<Output<B::Machine>, Fatal> {
        if let Some(replies) = state_machine::StateMachine::reply_budget(self.applier.machine_mut()) {
            replies.renew(0..=0, 0);
        }
        let output = self.applier.apply(self.applier.applied().0.next(), entries)?;
        self.now = self.now + TIME_PER_BATCH;
        self.binding.maintain(self.applier.machine_mut(), self.now)?;
        Ok(output)
    }
}

impl<B: Binding> ReplayedMachine for Replayer<B> {
    fn restore(&mut self, chunks: &mut dyn StagedChunks) -> Result<(), InstallError> {
        self.applier.restore(chunks)
    }

    fn applied(&self) -> Slot {
        self.applier.applied().0
    }

    fn version(&self) -> Version {
        self.applier.version()
    }

    fn apply(&mut self, entries: &[(Epoch, Content)]) -> Result<(), Fatal> {
        self.binding.before_apply(self.applier.machine_mut());
        self.execute(entries).map(drop)
    }

    fn digest(&self) -> Result<u128, Fatal> {
        Ok(self.applier.checkpoint()?.digest(|_| true)?.unwrap_or_default())
    }
}

impl<B: Binding> std::fmt::Debug for Replayer<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replayer").field("applied", &self.applied()).finish_non_exhaustive()
    }
}
