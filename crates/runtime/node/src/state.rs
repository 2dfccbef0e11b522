//! Opens a state machine, and hides its type from the code that is generic over the protocol.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use disk::{StateEngine, is_damage};
use encryption::Keyring;
use sim_hooks::reached;
use state_machine::{Applier, Fatal, Header, InstallError, StateMachine, Version};
use types::with_sources;
use types::{Epoch, NodeId, Slot};

use crate::binding::{Binding, Source, encode_checked};
use crate::checkpoint_file::CheckpointFile;
use crate::errors::StartError;
use crate::inline_apply::InlineCheck;
use crate::loan::Apply;
use crate::machine_driver::{ApplyStart, MEMORY_ENTRY_BYTES_MAX, MachineDriver, applied_members};
use crate::member::{AppliedMembers, Publication};
use crate::recovery::IntactLog;
use crate::staging::{self, Staged};
use crate::state_store::StateStore;

/// Makes the machine's driver.
type StartApplying = Box<dyn FnOnce(ApplyStart) -> Box<dyn Apply>>;

/// An open state of any machine.
pub(crate) struct State {
    pub(crate) store: StateStore,
    pub(crate) applied: (Slot, Epoch),
    pub(crate) version: Version,
    pub(crate) time: types::WallTime,
    /// `None` while the state waits for a checkpoint.
    pub(crate) members: Option<AppliedMembers>,
    pub(crate) inline: InlineCheck,
    /// `None` if the machine needs no smaller entries than the core makes.
    pub(crate) entry_bytes_max: Option<u64>,
    /// [`Binding::publish`] and [`Binding::alarm`], encoded.
    pub(crate) publish: fn(Publication) -> Option<Bytes>,
    pub(crate) alarm: fn(NodeId) -> Option<Bytes>,
    pub(crate) start_applying: StartApplying,
}

/// Why a state was not opened.
#[derive(Debug)]
pub(crate) enum OpenError {
    /// Its files no longer hold what was written, for this reason.
    Damaged(String),
    Failed(Fatal),
}

/// Opens the state of some machine.
pub(crate) trait OpenState {
    /// Opens the state in `directory`, or one in memory. May be called again only after an error.
    fn open(&mut self, directory: Option<&Path>) -> Result<State, OpenError> {
        self.open_and_replay(directory, None)
    }

    /// The same. A machine in memory then applies what is known to be committed in `log`.
    fn open_and_replay(
        &mut self,
        directory: Option<&Path>,
        log: Option<&IntactLog<'_>>,
    ) -> Result<State, OpenError>;
}

/// Holds a binding until its state is open, and the state's reader from then on.
pub(crate) struct Opener<B: Binding> {
    binding: Option<B>,
    keys: Option<Keyring>,
    pub(crate) reader: Option<<B::Machine as StateMachine>::Reader>,
}

impl<B: Binding> Opener<B> {
    /// A state on disk is encrypted with the current key of `keys` when it is opened, if it has another.
    pub(crate) fn new(binding: B, keys: Option<Keyring>) -> Opener<B> {
        Opener { binding: Some(binding), keys, reader: None }
    }
}

impl<B: Binding> OpenState for Opener<B> {
    fn open_and_replay(
        &mut self,
        directory: Option<&Path>,
        log: Option<&IntactLog<'_>>,
    ) -> Result<State, OpenError> {
        let source = self.binding.as_ref().expect("a state is opened once").source();
        let (mut applier, store) = open_machine(source, directory, self.keys.as_ref())?;
        if let Some(directory) = directory.filter(|_| applier.machine().is_incomplete()) {
            let staged = Staged::files(directory.with_file_name(staging::DIRECTORY), self.keys.as_ref());
            finish_installation(&mut applier, staged)?;
        }
        if let (StateStore::File(file), Some(log)) = (&store, log)
            && let Err(error) = log.replay(&mut applier, file)
        {
            tracing::warn!("the log is loaded whole: {error}");
            drop((applier, store));
            return self.open(directory);
        }
        let members = applied_members::<B>(&applier)?;
        // The state may include unsynced writes of a killed process. They must be durable before the log is compacted up to them.
        store.persist_engine()?;
        let binding = self.binding.take().expect("it was there above");
        self.reader = Some(applier.machine().reader());
        Ok(State {
            store,
            applied: applier.applied(),
            version: applier.version(),
            time: applier.time(),
            members,
            inline: InlineCheck::of::<B>(),
            entry_bytes_max: B::NEVER_BLOCKS.then_some(MEMORY_ENTRY_BYTES_MAX),
            publish: |member| B::publish(member).as_ref().map(encode_checked),
            alarm: |member| B::alarm(member).as_ref().map(encode_checked),
            start_applying: Box::new(move |start| Box::new(MachineDriver::new(binding, applier, start))),
        })
    }
}

/// Installs the checkpoint whose installation was interrupted. If its chunks are damaged, the state waits for another.
fn finish_installation<M: StateMachine>(
    applier: &mut Applier<M>,
    mut staged: Staged,
) -> Result<(), OpenError> {
    let Some(expected) = staged.begun_installation() else { return Ok(()) };
    reached!("a replica restarts with half of a checkpoint installed");
    match applier.install(expected, &mut staged) {
        Ok(()) => tracing::info!(at = %expected.0, "finished the installation of a checkpoint"),
        Err(InstallError::Refused(cause)) => {
            tracing::warn!(at = %expected.0, "cannot finish the installation of a checkpoint: {cause}");
        }
        Err(InstallError::Changed(cause)) => {
            return Err(Fatal { operation: "install a checkpoint", reason: with_sources(&cause) }.into());
        }
        Err(InstallError::Engine(fatal)) => return Err(fatal.into()),
    }
    Ok(())
}

pub(crate) fn open_machine<M: StateMachine>(
    source: Source<M>,
    directory: Option<&Path>,
    keys: Option<&Keyring>,
) -> Result<(Applier<M>, StateStore), OpenError> {
    match source {
        Source::Memory(machine) => open_in_memory(machine, directory, keys),
        Source::Engine(open) => {
            let engine = directory
                .map_or_else(|| Ok(StateEngine::memory()), |path| StateEngine::open_with_keys(path, keys))?;
            Ok((open(engine.clone())?, StateStore::Engine(engine)))
        }
    }
}

fn open_in_memory<M: StateMachine>(
    machine: M,
    directory: Option<&Path>,
    keys: Option<&Keyring>,
) -> Result<(Applier<M>, StateStore), OpenError> {
    let mut applier = Applier::new(machine, Header::default());
    let Some(directory) = directory else { return Ok((applier, StateStore::Nowhere)) };
    let (file, chunks) = CheckpointFile::open(directory, keys)?;
    if let Some(mut chunks) = chunks {
        applier.restore(&mut chunks).map_err(|error| match error {
            InstallError::Refused(cause) | InstallError::Changed(cause) => {
                OpenError::Damaged(with_sources(&cause))
            }
            InstallError::Engine(fatal) => fatal.into(),
        })?;
    }
    Ok((applier, StateStore::File(Arc::new(file))))
}

impl OpenError {
    /// The error of a start that does not rebuild the state in `path`.
    pub(crate) fn at(self, path: &Path) -> StartError {
        let source = match self {
            OpenError::Damaged(reason) => Fatal { operation: "use its damaged files", reason },
            OpenError::Failed(source) => source,
        };
        StartError::State { path: path.display().to_string(), source }
    }
}

impl From<Fatal> for OpenError {
    fn from(error: Fatal) -> OpenError {
        if is_damage(&error) { OpenError::Damaged(error.reason) } else { OpenError::Failed(error) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open_store(directory: Option<&Path>) -> Applier<etcd_machine::Machine> {
        open_machine(Source::Engine(etcd_machine::Machine::open), directory, None).unwrap().0
    }

    #[test]
    fn an_interrupted_installation_is_finished_unless_it_had_not_begun_or_a_chunk_is_damaged() {
        for (has_begun, is_damaged) in [(true, false), (false, false), (true, true)] {
            let member = tempfile::tempdir().unwrap();
            let (state, chunks) = (member.path().join("state"), member.path().join(staging::DIRECTORY));
            let mut staged = Staged::files(chunks.clone(), None);
            let mut leader = open_store(None);
            leader.apply(Slot(1), &[(Epoch::default(), state_machine::Content::Nothing)]).unwrap();
            let mut checkpoint = leader.checkpoint().unwrap();
            let (chunk, is_last) = checkpoint.chunk(0).unwrap().unwrap();
            assert!(is_last);
            staged.put(0, chunk).unwrap();
            if has_begun {
                staged.begin_installation(checkpoint.at()).unwrap();
            }
            // It stops after the old state is gone, as a crash would.
            open_store(Some(&state)).restore(&mut |_| None).unwrap_err();
            if is_damaged {
                std::fs::write(chunks.join("0"), "damage").unwrap();
            }

            let mut store = open_store(Some(&state));
            assert!(store.machine().is_incomplete());
            finish_installation(&mut store, staged).unwrap();
            drop(store);
            assert_eq!(open_store(Some(&state)).machine().is_incomplete(), !has_begun || is_damaged);
        }
    }
}
