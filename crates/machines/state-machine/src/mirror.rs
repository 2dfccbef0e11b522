//! What a group of a mirror cluster stores about its source, and the commands that change it.
//!
//! ```text
//!   Writable ──Freeze──▶ Frozen ──Attach──▶ Following ──Open──▶ Writable
//!       ▲──────Thaw───────┘                  ▲     │ Entries: the source's entries are executed with its slots, times and sessions
//!   any mode ──Clear──▶ Copying ──last Load──┘     ▼
//! ```
//!
//! Invariants:
//! - `OnlyTheSourceWrites`: a group that is not [`Mode::Writable`] executes no command of its own, except those that
//!   [`StateMachine::is_local`](crate::StateMachine::is_local) names.
//! - `StepsOnce`: a step takes effect only if its number is above that of the last one. So a deposed leader's steps change nothing.
//!
//! Not here: who proposes the steps (the crate `mirror`).

use std::sync::Arc;

use bytes::Bytes;
use types::{Epoch, Reader, Slot, WallTime, Wire, WireError};

use crate::header::Header;
use crate::machine::Record;

/// Begins every [`MirrorCommand`]. No machine's command begins with its first byte.
const PREFIX: &[u8] = b"\xffmirror";
/// Begins the command of a [`Bump`].
const FORK_PREFIX: &[u8] = b"\xfffork";

/// The part of a [`Header`] that only a mirror, its source, and their successors have.
#[derive(Clone, Debug, Default)]
pub struct Mirroring {
    /// Whose writes the group takes.
    pub mode: Mode,
    /// The last step that took effect.
    pub step: StepNumber,
    /// While it copies or follows, where the source stood after the last entry that was executed here. After [`Action::Open`], where
    /// this group stood then, so that its former source can attach to it.
    pub source: Option<Header>,
    /// Only in group 0: the role of the cluster. Its bytes mean nothing here.
    pub role: StoredRole,
}

/// Whose writes a group takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Those of its own clients.
    #[default]
    Writable,
    /// Nobody's.
    Frozen,
    /// It has so many chunks of the source's checkpoint, and must not be read.
    Copying(u64),
    /// Those of the source.
    Following,
}

/// Orders the steps of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct StepNumber {
    /// The [`StoredRole::generation`] that the step belongs to.
    pub generation: u64,
    /// Its place within that.
    pub sequence: u64,
}

/// The encoded role of a cluster, and how often it was replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredRole {
    /// 0 while there is none.
    pub generation: u64,
    /// Empty while there is none.
    pub bytes: Bytes,
}

/// A command that the applier executes itself, after the other commands of its entry. It needs [`Feature::Mirrors`](crate::Feature::Mirrors).
#[derive(Clone, Debug)]
pub enum MirrorCommand {
    /// Replaces the role, if the stored one is the generation before.
    SetRole(StoredRole),
    /// Takes a step. One that does not fit the group's mode or position is ignored.
    Step(StepNumber, Action),
}

/// What a step does.
#[derive(Clone, Debug)]
pub enum Action {
    /// Only records its number.
    Mark,
    /// Stops taking writes.
    Freeze,
    /// Takes writes again after a freeze.
    Thaw,
    /// Deletes all data, in order to load a checkpoint.
    Clear,
    /// Deletes all data, in order to follow a source from its first entry.
    ClearAndFollow,
    /// Loads the next chunk of the source's checkpoint. After the last, the group follows.
    Load(Bytes),
    /// Follows a source that has this group's frozen data at this header.
    Attach(Box<Header>),
    /// Executes the source's entries from this slot on. An entry without commands is empty.
    Entries(Slot, Vec<Bytes>),
    /// Takes writes. With a bump, the machine's counters are raised first, and then these commands are executed.
    Open(Option<Bump>, Vec<Bytes>),
}

/// How far revisions and zxids are raised, so that none is given out twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bump {
    /// What is added at least.
    pub by: i64,
    /// The least result.
    pub at_least: i64,
}

/// What a step asks of a machine. It comes between `begin` and `commit`, after the `apply` of its entry.
#[derive(Debug)]
pub enum MirrorChange<'a> {
    /// Delete all data. What belongs to this cluster stays: its header, members and catalog.
    Clear,
    /// Add the next records of the source's snapshot, which are readable. Those that hold the source's header go into `source`.
    Load {
        /// The records.
        records: &'a [Record],
        /// Where the source stands.
        source: &'a mut Header,
    },
    /// No more records follow. There may have been none.
    Loaded,
    /// The group takes its own writes from now on.
    Open {
        /// The group's time.
        wall: WallTime,
        /// Set if the source, or a replica that a repair gave up, may have gone on beyond this state.
        bump: Option<Bump>,
    },
}

impl Bump {
    /// The value of a counter afterwards. It leaves room for any later growth.
    pub fn raise(self, counter: i64) -> i64 {
        const RAISED_MAX: i64 = 1 << 62;
        counter.saturating_add(self.by).max(self.at_least).min(RAISED_MAX).max(counter)
    }

    /// The command that raises the counters of a writable group, after the other commands of its entry. The machine gets it as
    /// [`MirrorChange::Open`]. It needs [`Feature::Forks`](crate::Feature::Forks).
    pub fn to_command(self) -> Bytes {
        let mut out = FORK_PREFIX.to_vec();
        self.encode(&mut out);
        out.into()
    }

    /// `None` if `body` is anything else.
    #[inline]
    pub(crate) fn of_command(body: &Bytes) -> Option<Bump> {
        body.starts_with(FORK_PREFIX).then(|| Bump::from_bytes(body.slice(FORK_PREFIX.len()..)).ok())?
    }
}

impl MirrorCommand {
    /// Its form in the log.
    pub fn to_command(&self) -> Bytes {
        let mut out = PREFIX.to_vec();
        self.encode(&mut out);
        out.into()
    }

    /// `None` if `body` is another kind of command.
    pub(crate) fn of_command(body: &Bytes) -> Option<Result<MirrorCommand, WireError>> {
        body.starts_with(PREFIX).then(|| MirrorCommand::from_bytes(body.slice(PREFIX.len()..)))
    }
}

impl Mirroring {
    /// The last slot of the source that it has, if it follows one.
    pub fn followed_slot(&self) -> Option<Slot> {
        self.source.as_ref().filter(|_| self.mode == Mode::Following).map(|source| source.applied)
    }
}

impl Header {
    /// What a mirror keeps of its source's header: all that decides how the next entries are executed.
    pub(crate) fn for_mirror(&self) -> Header {
        let mirror = self.mirror.as_ref().map(|own| {
            let mode = if own.mode == Mode::Writable { Mode::Writable } else { Mode::Frozen };
            Arc::new(Mirroring { mode, step: own.step, ..Mirroring::default() })
        });
        let mut header = Header { epoch: Epoch::default(), membership: None, mirror, ..self.clone() };
        header.sessions.forget_changes();
        header
    }
}

types::wire_fields! {
    StepNumber { generation, sequence }
    StoredRole { generation, bytes }
    Bump { by, at_least }
}

impl Wire for Mirroring {
    fn encode(&self, out: &mut Vec<u8>) {
        self.mode.encode(out);
        self.step.encode(out);
        self.source.as_ref().map(|source| source.to_record().value).encode(out);
        self.role.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<Mirroring, WireError> {
        Mirroring::decode_nested(input, false)
    }
}

impl Mirroring {
    /// The header of a source has no source of its own, which bounds the recursion.
    pub(crate) fn decode_nested(input: &mut Reader, is_of_source: bool) -> Result<Mirroring, WireError> {
        let (mode, step) = (Mode::decode(input)?, StepNumber::decode(input)?);
        let source = match Option::<Bytes>::decode(input)? {
            Some(_) if is_of_source => return Err(WireError::Range { what: "source of a source" }),
            Some(source) => Some(Header::decode(&mut Reader::new(source), true)?),
            None => None,
        };
        let StoredRole { generation, bytes } = StoredRole::decode(input)?;
        // A copy, so that it does not keep a whole chunk in memory.
        Ok(Mirroring {
            mode,
            step,
            source,
            role: StoredRole { generation, bytes: Bytes::copy_from_slice(&bytes) },
        })
    }
}

types::wire_enum!(Mode as "mode of a mirror" {
    0 => Writable,
    1 => Frozen,
    2 => Copying(chunks),
    3 => Following,
});

types::wire_enum!(MirrorCommand as "command of a mirror" {
    0 => SetRole(role),
    1 => Step(number, action),
});

impl Wire for Action {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Action::Mark => out.push(0),
            Action::Freeze => out.push(1),
            Action::Thaw => out.push(2),
            Action::Clear => out.push(3),
            Action::ClearAndFollow => out.push(4),
            Action::Load(chunk) => {
                out.push(5);
                chunk.encode(out);
            }
            Action::Attach(source) => {
                out.push(6);
                source.to_record().value.encode(out);
            }
            Action::Entries(first, payloads) => {
                out.push(7);
                first.encode(out);
                payloads.encode(out);
            }
            Action::Open(bump, commands) => {
                out.push(8);
                bump.encode(out);
                commands.encode(out);
            }
        }
    }

    fn decode(input: &mut Reader) -> Result<Action, WireError> {
        Ok(match u8::decode(input)? {
            0 => Action::Mark,
            1 => Action::Freeze,
            2 => Action::Thaw,
            3 => Action::Clear,
            4 => Action::ClearAndFollow,
            5 => Action::Load(Wire::decode(input)?),
            6 => Action::Attach(Box::new(Header::decode(&mut Reader::new(Wire::decode(input)?), true)?)),
            7 => Action::Entries(Wire::decode(input)?, Wire::decode(input)?),
            8 => Action::Open(Wire::decode(input)?, Wire::decode(input)?),
            tag => return Err(WireError::Tag { what: "step of a mirror", tag }),
        })
    }
}
