//! Feeds committed entries to a state machine.
//!
//! Invariants:
//! - `ApplyInOrder`: entries are applied in slot order, each once, without gaps.
//! - `AtMostOnce`: a command reaches the machine once, however often it is in the log (`session.rs`).
//! - `BatchingIsInvisible`: neither the cut into batches nor a restart changes the state or a reply.
//! - `NoSilentSkip`: a replica stops at a version that it does not support and, from version 2 on, at an entry that it cannot decode.
//! - `GroupTimeNeverFalls`: only [`RESET_TIME`] sets the group's time back.
//! - `VersionNeverFalls`: no entry lowers the active version.
//! - `OneReplyPerCommand`: the machine replies exactly once to each command that it is given.
//! - `RestoreReadsAll`: a machine that restores a checkpoint reads all of its records.

mod steps;

use std::sync::Arc;

use bytes::Bytes;
use types::{Batch, Epoch, SessionId, Slot, WallTime, Wire, WireError, assert_invariant};

use crate::checkpoint::{self, CheckpointWriter, InstallError, Records, StagedChunks};
use crate::header::Header;
use crate::machine::{Fatal, Snapshot, StateMachine};
use crate::mirror::{Bump, MirrorChange, MirrorCommand, Mirroring};
use crate::session::Admission;
use crate::version::{Feature, Version};

/// The operation that an error names when the replica stops at an entry that it does not understand (`NoSilentSkip`).
const UNDERSTAND: &str = "understand an entry";

/// The command that sets a group's time to the stamp of its entry. Nothing else makes that time go back. It needs
/// [`Feature::TimeReset`]. No machine's command begins with its first byte.
pub const RESET_TIME: &[u8] = b"\xffreset-time";

/// Whether [`Applier::apply`] failed at an entry that this program does not understand. The state on disk is intact.
pub fn is_unknown_entry(error: &Fatal) -> bool {
    error.operation == UNDERSTAND
}

/// A state machine and its header.
#[derive(Debug)]
pub struct Applier<M> {
    machine: M,
    header: Header,
    is_version_fixed: bool,
    /// Whether `header` is that of a mirror's source for the moment, because its entries are being executed.
    is_in_source: bool,
    /// A planted bug; never set in a release build.
    expires_per_batch: bool,
}

/// What an entry holds, as far as a state machine is concerned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// Nothing.
    Nothing,
    /// An encoded [`types::Batch`] to execute.
    Commands(Bytes),
    /// The members from this slot on. It is stored, not decoded.
    Membership(Bytes),
}

/// The result of one batch of entries.
pub struct Output<M: StateMachine> {
    /// Every command of the batch, in order.
    pub executed: Vec<Executed>,
    /// One reply for each of `executed` that is [`Outcome::Done`], in the same order.
    pub replies: Vec<M::Reply>,
    /// What the machine's `commit` returned.
    pub changes: M::Changes,
    /// Whether there was a membership entry.
    pub membership_changed: bool,
    /// Slots whose payload was not a batch; they changed nothing.
    pub undecodable: Vec<Slot>,
    /// The positions in `replies` of the commands that changed nothing because the group is read-only, ascending.
    pub refused: Vec<usize>,
}

impl<M: StateMachine> Output<M> {
    fn empty() -> Output<M> {
        Output {
            executed: Vec::new(),
            replies: Vec::new(),
            changes: M::Changes::default(),
            membership_changed: false,
            undecodable: Vec::new(),
            refused: Vec::new(),
        }
    }
}

/// What became of one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Executed {
    /// The slot of its entry.
    pub slot: Slot,
    /// Its session.
    pub session: SessionId,
    /// Its number in the session.
    pub number: u64,
    /// What happened.
    pub outcome: Outcome,
}

/// See [`Executed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Executed now, for the first and only time.
    Done,
    /// Executed before, or given up by its session: nothing happened now.
    Duplicate,
    /// The session is not open: never executed, and a retry under this session never will be.
    SessionMissing,
    /// Number 0: the session is open now.
    SessionOpened,
}

impl<M: StateMachine> Applier<M> {
    /// An applier for a machine whose state stands at `header`: [`Header::default`] for an empty one.
    pub fn new(machine: M, header: Header) -> Applier<M> {
        Applier { machine, header, is_version_fixed: false, is_in_source: false, expires_per_batch: false }
    }

    /// Makes commands that raise the version change nothing. For a group with Byzantine members: one of them could otherwise stop the
    /// correct replicas, or split those that run different programs.
    pub fn fix_version(&mut self) {
        self.is_version_fixed = true;
    }

    /// Plants a bug: sessions expire once a batch instead of at each entry, which breaks `BatchingIsInvisible`.
    #[cfg(development)]
    pub fn plant_expiry_per_batch(&mut self) {
        self.expires_per_batch = true;
    }

    /// The machine.
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The machine, for what does not change the replicated state.
    pub fn machine_mut(&mut self) -> &mut M {
        &mut self.machine
    }

    /// The last applied slot and its entry's epoch; zero if the state is empty.
    pub fn applied(&self) -> (Slot, Epoch) {
        (self.header.applied, self.header.epoch)
    }

    /// The version under which the next entry is executed.
    pub fn version(&self) -> Version {
        self.header.version
    }

    /// The group's time: the highest stamp since the last [`RESET_TIME`].
    pub fn time(&self) -> WallTime {
        self.header.wall
    }

    /// What the group stores for a mirror. It is replaced by every change, so [`Arc::ptr_eq`] tells whether there was one.
    pub fn mirror(&self) -> Option<&Arc<Mirroring>> {
        self.header.mirror.as_ref()
    }

    /// The payload of the latest membership entry.
    pub fn membership(&self) -> Option<Bytes> {
        self.header.membership.clone()
    }

    /// Applies consecutive committed entries as one batch. `first` must be the slot after [`applied`](Applier::applied).
    ///
    /// # Errors
    /// [`Fatal`]: the replica must stop, and answer nothing of this batch.
    ///
    /// # Panics
    /// If an invariant is broken. The batch is not committed then.
    pub fn apply(&mut self, first: Slot, entries: &[(Epoch, Content)]) -> Result<Output<M>, Fatal> {
        let Header { applied, wall, version, .. } = self.header;
        assert_invariant!(
            first == applied.next(),
            ApplyInOrder,
            "applying slot {first} after slot {applied}"
        );
        let mut output = Output::empty();
        if entries.is_empty() {
            return Ok(output);
        }
        self.machine.begin(&mut self.header)?;
        let mut was_time_reset = false;
        for (epoch, content) in entries {
            self.header.applied = self.header.applied.next();
            self.header.epoch = *epoch;
            match content {
                Content::Nothing => {}
                Content::Commands(payload) => match Batch::from_bytes(payload.clone()) {
                    Ok(batch) => was_time_reset |= self.commands(batch, &mut output)?,
                    Err(error) => {
                        self.may_skip(&error)?;
                        output.undecodable.push(self.header.applied);
                    }
                },
                Content::Membership(membership) => {
                    self.header.membership = Some(Bytes::copy_from_slice(membership));
                    output.membership_changed = true;
                }
            }
        }
        // `begin` may have read the header back from the machine, so these also check what the last batch stored.
        let (after, last) = (&self.header, applied.plus(entries.len() as u64));
        assert_invariant!(
            after.applied == last,
            ApplyInOrder,
            "slots {first} to {last} left the state at slot {}",
            after.applied
        );
        assert_invariant!(
            after.version >= version,
            VersionNeverFalls,
            "slots {first} to {last} took version {version} to {}",
            after.version
        );
        assert_invariant!(
            after.wall >= wall || was_time_reset,
            GroupTimeNeverFalls,
            "slots {first} to {last} took the time from {} ms to {} ms",
            wall.0,
            after.wall.0
        );
        output.changes = self.machine.commit(&self.header)?;
        self.header.sessions.forget_changes();
        Ok(output)
    }

    /// Executes the commands of one entry. Returns whether one of them reset the group's time.
    fn commands(&mut self, batch: Batch, output: &mut Output<M>) -> Result<bool, Fatal> {
        self.header.wall = batch.wall.max(self.header.wall);
        let Header { applied: slot, wall, version, .. } = self.header;
        if output.executed.is_empty() || !self.expires_per_batch {
            self.header.sessions.expire(wall);
        }
        let mut next_version = version;
        let (mut resets_time, mut mirror_commands) = (false, Vec::new());
        let mut bump = None;
        let is_writable = self.header.is_writable();
        let mut admitted = Vec::with_capacity(batch.commands.len());
        let first = output.executed.len();
        reserve(&mut output.executed, batch.commands.len());
        for types::Command { session, number, acked_below, body } in batch.commands {
            let sessions = &mut self.header.sessions;
            let outcome = if number == 0 {
                sessions.open(session, wall);
                Outcome::SessionOpened
            } else {
                match sessions.admit(session, number, acked_below, wall) {
                    Admission::Execute => Outcome::Done,
                    Admission::Duplicate => Outcome::Duplicate,
                    Admission::SessionMissing => Outcome::SessionMissing,
                }
            };
            if outcome == Outcome::Done && body == RESET_TIME && version.has(Feature::TimeReset) {
                resets_time = true;
                admitted.push(None);
            } else if outcome == Outcome::Done
                && version.has(Feature::Mirrors)
                && let Some(command) = MirrorCommand::of_command(&body)
            {
                mirror_commands
                    .push(command.map_err(|error| self.unknown(format!("cannot be decoded: {error}")))?);
                admitted.push(None);
            } else if outcome == Outcome::Done
                && version.has(Feature::Forks)
                && let Some(found) = Bump::of_command(&body)
            {
                bump = Some(found);
                admitted.push(None);
            } else if outcome == Outcome::Done {
                let mut command = self.decode(body, &mut next_version)?;
                // Each cluster executes only its own local commands, and only a writable one any others.
                let is_left_out = |command: &mut M::Command| {
                    if M::is_local(command) { self.is_in_source } else { !is_writable }
                };
                if (self.is_in_source || !is_writable) && command.take_if(is_left_out).is_some() {
                    output.refused.push(output.replies.len() + admitted.len());
                }
                admitted.push(command);
            }
            output.executed.push(Executed { slot, session, number, outcome });
        }
        if resets_time {
            self.header.wall = batch.wall;
            if is_writable {
                self.machine.reset_time(batch.wall);
            }
        }
        let at = self.header.entry_context();
        let replies_due = output.replies.len() + admitted.len();
        reserve(&mut output.replies, admitted.len());
        if let Some(budget) = self.machine.reply_budget() {
            let done = output.executed[first..].iter().filter(|it| it.outcome == Outcome::Done);
            budget.begin_entry(done.map(|it| it.session));
        }
        self.machine.apply(&at, admitted, &mut output.replies)?;
        let replies = output.replies.len();
        assert_invariant!(
            replies == replies_due,
            OneReplyPerCommand,
            "{replies} replies to {replies_due} commands, up to slot {slot}"
        );
        self.header.version = next_version;
        // A mirror's counters are those of its source.
        if bump.is_some() && is_writable {
            self.machine.mirror(MirrorChange::Open { wall: self.header.wall, bump })?;
        }
        for command in mirror_commands {
            self.mirror_command(command)?;
        }
        Ok(resets_time)
    }

    /// `None` if there is nothing for the machine to do. An empty command does nothing in any version.
    fn decode(&self, body: Bytes, next_version: &mut Version) -> Result<Option<M::Command>, Fatal> {
        match Version::of_command(&body) {
            None if body.is_empty() => {}
            None => match M::Command::from_bytes(body) {
                Ok(command) => return Ok(Some(command)),
                Err(error) => self.may_skip(&error)?,
            },
            Some(_) if self.is_version_fixed => {}
            Some(version) if version <= Version::SUPPORTED => *next_version = version.max(*next_version),
            Some(version) => {
                let supported = Version::SUPPORTED;
                return Err(self.unknown(format!(
                    "activates version {version}, and this program supports up to {supported}"
                )));
            }
        }
        Ok(None)
    }

    /// Fails unless the active version skips what cannot be decoded.
    fn may_skip(&self, error: &WireError) -> Result<(), Fatal> {
        match self.header.version.has(Feature::StrictDecoding) {
            true => Err(self.unknown(format!("cannot be decoded: {error}"))),
            false => Ok(()),
        }
    }

    fn unknown(&self, what: String) -> Fatal {
        Fatal { operation: UNDERSTAND, reason: format!("the entry in slot {} {what}", self.header.applied.0) }
    }

    /// A checkpoint of the state as it is now, to be read in chunks while writes go on.
    ///
    /// # Errors
    /// [`Fatal`] if the state cannot be read.
    pub fn checkpoint(&self) -> Result<CheckpointWriter<M::Snapshot>, Fatal> {
        let snapshot = self.machine.snapshot(&self.header)?;
        let first = snapshot.records(None)?.next().transpose()?;
        let at = first.as_ref().and_then(M::position).ok_or_else(|| Fatal {
            operation: "make a checkpoint",
            reason: "the snapshot does not begin with its header".to_owned(),
        })?;
        Ok(CheckpointWriter::new(snapshot, at, self.membership()))
    }

    /// Replaces the state by a peer's checkpoint, which must stand at `expected`. All chunks are verified first.
    ///
    /// # Errors
    /// [`InstallError::Refused`] leaves the state untouched. After any other error the replica must stop.
    pub fn install(
        &mut self,
        expected: (Slot, Epoch),
        chunks: &mut dyn StagedChunks,
    ) -> Result<(), InstallError> {
        checkpoint::verify::<M>(expected, chunks)?;
        self.restore(chunks)
    }

    /// Replaces the state in one pass, verifying the chunks as they are taken.
    ///
    /// # Errors
    /// [`InstallError`]; this applier must not be used again.
    pub fn restore(&mut self, chunks: &mut dyn StagedChunks) -> Result<(), InstallError> {
        let mut records = Records::new::<M>(chunks);
        self.header = self.machine.restore(&mut records)?;
        assert_invariant!(
            records.next_chunk()?.is_none(),
            RestoreReadsAll,
            "the checkpoint at slot {} has unread records",
            self.header.applied
        );
        Ok(())
    }
}

/// Most batches have one command, for which [`Vec::reserve`] would make room for four.
fn reserve<T>(items: &mut Vec<T>, more: usize) {
    if items.capacity() == 0 { *items = Vec::with_capacity(more) } else { items.reserve(more) }
}
