//! The machine and its applier as one value, for callers that drive them directly: the simulator, the fuzzer and tests.

use bytes::Bytes;
use state_machine::{Applier, Content, InstallError, Output, StagedChunks, StateMachine};
use storage::{Engine, EngineError};
use types::{Buggify, Epoch, SessionId, Slot, buggify};

use crate::changes::{Changes, LeaseChange, Reply};
use crate::checkpoint::{self, StoreSnapshot};
use crate::machine::Machine;
use crate::{KvError, Reader, Response, Revision, RevisionEvents};

/// A [`Machine`] behind its [`Applier`].
#[derive(Debug)]
pub struct Kv(Applier<Machine>);

/// Cuts a view of the store into chunks.
pub type CheckpointWriter = state_machine::CheckpointWriter<StoreSnapshot>;

/// Why a store could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenKvError {
    /// The engine cannot be read, or what it holds cannot be decoded.
    #[error("cannot read the state")]
    Engine(#[from] EngineError),
}

/// What became of one group of entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ApplyOutput {
    /// Every command of the group, in order.
    pub executed: Vec<Executed>,
    /// One item a new revision, ascending: what watchers see. `prev_kv` is filled in wherever there was one. Nothing while
    /// nobody watches ([`Kv::set_watched`]).
    pub events: Vec<RevisionEvents>,
    /// See [`Changes::events_omitted`].
    pub events_omitted: bool,
    /// Leases that came and went, in order: for the leader's [`crate::Lessor`].
    pub leases: Vec<LeaseChange>,
    /// Whether a member was published, came, went or changed.
    pub members_changed: bool,
    /// The new compacted revision, if it changed.
    pub compacted: Option<Revision>,
    /// Slots whose payload was not a batch at all; they changed nothing.
    pub undecodable: Vec<Slot>,
}

/// What became of one command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The slot of its entry.
    pub slot: Slot,
    /// Whose it was.
    pub session: SessionId,
    /// Which of the session's it was.
    pub number: u64,
    /// What happened.
    pub outcome: Outcome,
}

/// See [`Executed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Executed now, for the first and only time.
    Done {
        /// The answer.
        result: Result<Response, KvError>,
        /// The store revision after the command.
        revision: Revision,
    },
    /// Executed before, or given up by its session: nothing happened now.
    Duplicate,
    /// The session is not open: never executed, and a retry under this session never will be.
    SessionMissing,
    /// Number 0: the session is open now.
    SessionOpened,
}

impl Kv {
    /// Opens the store that `engine` holds; an empty engine is a fresh store at revision 1.
    ///
    /// # Errors
    /// [`OpenKvError`] if the state cannot be read or decoded.
    pub fn open(engine: impl Engine) -> Result<Kv, OpenKvError> {
        Ok(Kv(Machine::open(engine)?))
    }

    /// The same, with a bug.
    ///
    /// # Errors
    /// As [`open`](Kv::open).
    #[cfg(development)]
    pub fn open_planted(engine: impl Engine, planted: Option<crate::Planted>) -> Result<Kv, OpenKvError> {
        let mut applier = Machine::open_with(storage::AnyEngine::new(engine), crate::planted::Bugs(planted))?;
        if planted == Some(crate::Planted::ExpiresPerGroup) {
            applier.plant_expiry_per_batch();
        }
        Ok(Kv(applier))
    }

    /// The same, with some things done more often than usual, for the simulator.
    pub fn with_buggify(mut self, buggify: Buggify) -> Kv {
        self.0.machine_mut().set_buggify(buggify);
        self
    }

    /// See [`Applier::applied`].
    pub fn applied(&self) -> (Slot, Epoch) {
        self.0.applied()
    }

    /// See [`Applier::membership`].
    pub fn membership(&self) -> Option<Bytes> {
        self.0.membership()
    }

    /// See [`StateMachine::is_incomplete`].
    pub fn is_incomplete(&self) -> bool {
        self.0.machine().is_incomplete()
    }

    /// The store revision.
    pub fn revision(&self) -> Revision {
        self.0.machine().revision()
    }

    /// See [`Machine::set_watched`].
    pub fn set_watched(&mut self, is_watched: bool) {
        self.0.machine_mut().set_watched(is_watched);
    }

    /// As [`Applier::apply`]. All changes are one atomic engine write.
    ///
    /// # Errors
    /// [`EngineError`] if the engine failed: the caller must crash, nothing of this group may be answered.
    pub fn apply(&mut self, first: Slot, entries: &[(Epoch, Content)]) -> Result<ApplyOutput, EngineError> {
        if entries.len() > 1 && buggify!(self.0.machine().buggify, "kv.apply.in_halves") {
            let (left, right) = entries.split_at(entries.len() / 2);
            let mut output = self.apply(first, left)?;
            output.append(self.apply(first.plus(left.len() as u64), right)?);
            return Ok(output);
        }
        self.0.apply(first, entries).map(ApplyOutput::of)
    }

    /// See [`Machine::is_sweep_due`].
    pub fn is_sweep_due(&self) -> bool {
        self.0.machine().is_sweep_due()
    }

    /// See [`Machine::sweep`].
    ///
    /// # Errors
    /// [`EngineError`] if the engine failed: the caller must crash.
    pub fn sweep(&mut self, changes: usize) -> Result<(), EngineError> {
        self.0.machine_mut().sweep(changes)
    }

    /// See [`Machine::is_migration_due`].
    pub fn is_migration_due(&self) -> bool {
        self.0.machine().is_migration_due()
    }

    /// See [`Machine::migrate`].
    ///
    /// # Errors
    /// [`EngineError`] if the engine failed: the caller must crash.
    pub fn migrate(&mut self, bytes: usize) -> Result<(), EngineError> {
        self.0.machine_mut().migrate(bytes)
    }

    /// A handle for reading, clonable and usable from any thread.
    pub fn reader(&self) -> Reader {
        self.0.machine().reader()
    }

    /// A digest of the whole state, the same on every replica at the same slot. Reads everything.
    ///
    /// # Errors
    /// [`EngineError`] if the state cannot be read.
    pub fn digest(&self) -> Result<u128, EngineError> {
        checkpoint::digest(&self.reader().engine().view())
    }

    /// See [`Applier::checkpoint`].
    ///
    /// # Errors
    /// [`EngineError`] if the state cannot be read.
    pub fn checkpoint(&self) -> Result<CheckpointWriter, EngineError> {
        let writer = self.0.checkpoint()?;
        let buggify = &self.0.machine().buggify;
        Ok(if buggify!(buggify, "kv.checkpoint.one_row_chunks") {
            writer.with_chunk_bytes(1)
        } else if buggify!(buggify, "kv.checkpoint.small_chunks") {
            writer.with_chunk_bytes(512)
        } else {
            writer
        })
    }

    /// Puts a staged checkpoint in the place of the state, durably. Every chunk is read first, and then taken. The checkpoint
    /// must stand at `expected`.
    ///
    /// # Errors
    /// [`InstallError::Refused`] if the chunks are not a whole, intact checkpoint: the old state is untouched.
    /// On any other error the caller must crash; the store then opens as [`is_incomplete`](Kv::is_incomplete).
    pub fn install(
        &mut self,
        expected: (Slot, Epoch),
        mut chunks: impl StagedChunks,
    ) -> Result<(), InstallError> {
        state_machine::verify::<Machine>(expected, &mut chunks)?;
        if buggify!(self.0.machine().buggify, "kv.install.verifies_twice") {
            return self.0.install(expected, &mut chunks);
        }
        self.0.restore(&mut chunks)
    }
}

impl ApplyOutput {
    fn of(output: Output<Machine>) -> ApplyOutput {
        let Changes { events, events_omitted, leases, members_changed, compacted, .. } = output.changes;
        let mut replies = output.replies.into_iter();
        let with_reply = |state_machine::Executed { slot, session, number, outcome }| {
            let outcome = match outcome {
                state_machine::Outcome::Done => {
                    let Reply { result, revision } =
                        replies.next().expect("each executed command has a reply");
                    Outcome::Done { result, revision }
                }
                state_machine::Outcome::Duplicate => Outcome::Duplicate,
                state_machine::Outcome::SessionMissing => Outcome::SessionMissing,
                state_machine::Outcome::SessionOpened => Outcome::SessionOpened,
            };
            Executed { slot, session, number, outcome }
        };
        ApplyOutput {
            executed: output.executed.into_iter().map(with_reply).collect(),
            events,
            events_omitted,
            leases,
            members_changed: members_changed || output.membership_changed,
            compacted,
            undecodable: output.undecodable,
        }
    }

    /// Adds what the entries after these did.
    fn append(&mut self, later: ApplyOutput) {
        self.executed.extend(later.executed);
        self.events.extend(later.events);
        self.events_omitted |= later.events_omitted;
        self.leases.extend(later.leases);
        self.members_changed |= later.members_changed;
        self.compacted = later.compacted.or(self.compacted);
        self.undecodable.extend(later.undecodable);
    }
}
