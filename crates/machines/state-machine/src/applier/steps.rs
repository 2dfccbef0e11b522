//! Executes the commands of a mirror. A source's entry runs through the same code as an own one, under the source's header.

use std::sync::Arc;

use bytes::Bytes;
use types::{Batch, Slot, Wire};

use super::{Applier, Output};
use crate::checkpoint::lone_chunk;
use crate::header::Header;
use crate::machine::{Fatal, StateMachine};
use crate::mirror::{Action, Bump, MirrorChange, MirrorCommand, Mirroring, Mode, StepNumber, StoredRole};
use crate::version::Version;

impl<M: StateMachine> Applier<M> {
    #[cold]
    #[inline(never)]
    pub(super) fn mirror_command(&mut self, command: MirrorCommand) -> Result<(), Fatal> {
        let (mode, last, generation) = match self.header.mirror.as_deref() {
            Some(own) => (own.mode, own.step, own.role.generation),
            None => Default::default(),
        };
        match command {
            MirrorCommand::SetRole(role)
                if !self.is_in_source && role.generation.checked_sub(1) == Some(generation) =>
            {
                self.mirroring().role = StoredRole { bytes: Bytes::copy_from_slice(&role.bytes), ..role };
            }
            MirrorCommand::Step(number, action) if number > last => {
                if let Some(mode) = self.step(mode, number, action)? {
                    (self.mirroring().mode, self.mirroring().step) = (mode, number);
                }
            }
            MirrorCommand::SetRole(_) | MirrorCommand::Step(..) => {}
        }
        Ok(())
    }

    /// Returns the next mode, or `None` if the step has not been completed.
    fn step(&mut self, mode: Mode, number: StepNumber, action: Action) -> Result<Option<Mode>, Fatal> {
        Ok(match (action, mode) {
            (Action::Freeze, Mode::Writable) => Some(Mode::Frozen),
            (Action::Thaw, Mode::Frozen) => Some(Mode::Writable),
            (Action::Mark | Action::Freeze, _) | (Action::Thaw, Mode::Writable) => Some(mode),
            (Action::Clear, _) => self.clear()?.then_some(Mode::Copying(0)),
            (Action::ClearAndFollow, _) => {
                (self.clear()? && self.machine.mirror(MirrorChange::Loaded)?).then_some(Mode::Following)
            }
            (Action::Load(chunk), Mode::Copying(index)) => self.load(index, &chunk)?,
            (Action::Attach(source), Mode::Frozen) => {
                self.mirroring().source = Some(source.for_mirror());
                Some(Mode::Following)
            }
            (Action::Entries(first, payloads), Mode::Following) => {
                self.follow(first, payloads)?.then_some(mode)
            }
            (Action::Open(bump, commands), Mode::Writable | Mode::Frozen | Mode::Following) => {
                self.open(mode, number, bump, commands)?;
                Some(Mode::Writable)
            }
            (
                Action::Thaw | Action::Load(_) | Action::Attach(_) | Action::Entries(..) | Action::Open(..),
                _,
            ) => None,
        })
    }

    fn mirroring(&mut self) -> &mut Mirroring {
        Arc::make_mut(self.header.mirror.get_or_insert_default())
    }

    fn clear(&mut self) -> Result<bool, Fatal> {
        let is_cleared = self.machine.mirror(MirrorChange::Clear)?;
        if is_cleared {
            self.mirroring().source = Some(Header::default());
        }
        Ok(is_cleared)
    }

    fn load(&mut self, index: u64, chunk: &Bytes) -> Result<Option<Mode>, Fatal> {
        let Some((records, is_last)) = lone_chunk::<M>(index, chunk) else { return Ok(None) };
        let mut source = self.mirroring().source.clone().unwrap_or_default();
        if !self.machine.mirror(MirrorChange::Load { records: &records, source: &mut source })?
            || source.version > self.header.version
        {
            return Ok(None);
        }
        self.mirroring().source = Some(source.for_mirror());
        Ok(match is_last {
            true => self.machine.mirror(MirrorChange::Loaded)?.then_some(Mode::Following),
            false => Some(Mode::Copying(index + 1)),
        })
    }

    /// Executes those of the entries that are new. Returns `false` if it stops before their end.
    fn follow(&mut self, first: Slot, payloads: Vec<Bytes>) -> Result<bool, Fatal> {
        let Some(source) = self.mirroring().source.take() else { return Ok(false) };
        let own = std::mem::replace(&mut self.header, source);
        self.is_in_source = true;
        let followed = self.execute_source_entries(first, payloads, own.version);
        self.is_in_source = false;
        let mut source = std::mem::replace(&mut self.header, own);
        source.sessions.forget_changes();
        self.mirroring().source = Some(source);
        followed
    }

    fn execute_source_entries(
        &mut self,
        first: Slot,
        payloads: Vec<Bytes>,
        version_max: Version,
    ) -> Result<bool, Fatal> {
        let Some(known) = self.header.applied.next().0.checked_sub(first.0) else { return Ok(false) };
        for payload in payloads.into_iter().skip(known as usize) {
            let batch = Some(payload).filter(|payload| !payload.is_empty()).map(Batch::from_bytes);
            let Ok(batch) = batch.transpose() else { return Ok(false) };
            if batch.as_ref().is_some_and(|batch| !can_follow(&self.header, batch, version_max)) {
                return Ok(false);
            }
            self.header.applied = self.header.applied.next();
            if let Some(batch) = batch {
                self.commands(batch, &mut Output::empty())?;
            }
        }
        Ok(true)
    }

    fn open(
        &mut self,
        mode: Mode,
        step: StepNumber,
        bump: Option<Bump>,
        commands: Vec<Bytes>,
    ) -> Result<(), Fatal> {
        let source = self.mirroring().source.take().filter(|_| mode == Mode::Following);
        self.header.wall =
            source.as_ref().map_or(self.header.wall, |source| source.wall.max(self.header.wall));
        (self.mirroring().mode, self.mirroring().step) = (Mode::Writable, step);
        self.machine.mirror(MirrorChange::Open { wall: self.header.wall, bump })?;
        if bump.is_none() {
            self.mirroring().source = source.is_some().then(|| self.header.for_mirror());
            return Ok(());
        }
        if let Some(budget) = self.machine.reply_budget() {
            budget.begin_entry(std::iter::empty());
        }
        let commands = commands.into_iter().map(|body| M::Command::from_bytes(body).ok()).collect();
        self.machine.apply(&self.header.entry_context(), commands, &mut Vec::new())
    }
}

/// Not if the entry needs a version that this group lacks, or replaces the source's data in a way that only a new copy can repeat.
fn can_follow(source: &Header, batch: &Batch, version_max: Version) -> bool {
    let last = source.mirror.as_ref().map(|own| own.step).unwrap_or_default();
    batch.commands.iter().all(|command| match MirrorCommand::of_command(&command.body) {
        Some(Ok(MirrorCommand::Step(number, action))) => {
            number <= last || matches!(action, Action::Mark | Action::Freeze | Action::Thaw)
        }
        Some(decoded) => decoded.is_ok(),
        None => Version::of_command(&command.body).is_none_or(|version| version <= version_max),
    })
}
