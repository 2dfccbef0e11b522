//! Decides which entries are cheaper to apply inline than to wake a pool's thread for.
//!
//! A command's size does not tell: twenty bytes may delete a million keys. Only commands that name a few single keys qualify
//! (`docs/decisions/0012-combining-lock.md`).

use consensus::{Entry, EntryKind};
use types::{Command, Reader, WallTime, Wire};

use crate::binding::Binding;
use crate::inputs::ApplyInput;

/// What the turn knows of its machine's type.
#[derive(Clone, Copy)]
pub(crate) struct InlineCheck {
    /// See [`Binding::NEVER_BLOCKS`].
    pub(crate) never_blocks: bool,
    /// Whether all inputs together are small enough to apply inline.
    pub(crate) is_short: fn(&[ApplyInput]) -> bool,
}

/// How many keys and leases one inline batch may look up.
const LOOKUPS_MAX: usize = 8;

/// The same for a machine that [never blocks](Binding::NEVER_BLOCKS). It covers a full round of single writes, which takes a few hundred
/// microseconds: nothing beside a heartbeat's interval, and less than the thread spends on sockets for them.
const MEMORY_LOOKUPS_MAX: usize = 256;

/// Such a machine copies this many bytes in the time of a lookup.
const BYTES_PER_LOOKUP: usize = 512;

/// A larger entry is never applied inline, and is not decoded to find out.
const ENTRY_BYTES_MAX: usize = 16 << 10;

impl InlineCheck {
    pub(crate) fn of<B: Binding>() -> InlineCheck {
        InlineCheck { never_blocks: B::NEVER_BLOCKS, is_short: is_short::<B> }
    }
}

fn is_short<B: Binding>(inputs: &[ApplyInput]) -> bool {
    let lookups = |input: &ApplyInput| match input {
        ApplyInput::Committed { entries, .. } => {
            sum::<B>(entries.iter().map(|it| lookups_of::<B>(&it.entry)))
        }
        ApplyInput::Question(_) => Some(1),
        ApplyInput::Checkpoint(_)
        | ApplyInput::FreeSpace
        | ApplyInput::Leading(_)
        | ApplyInput::Visit { .. } => None,
    };
    sum::<B>(inputs.iter().map(lookups)).is_some()
}

fn lookups_of<B: Binding>(Entry { kind, payload }: &Entry) -> Option<usize> {
    if *kind != EntryKind::Commands || payload.len() > ENTRY_BYTES_MAX {
        return None;
    }
    // As `Batch` is decoded, but without collecting its commands.
    let mut input = Reader::new(payload.clone());
    WallTime::decode(&mut input).ok()?;
    let count = input.count(1).ok().filter(|count| *count <= lookups_max::<B>())?;
    let lookups = sum::<B>((0..count).map(|_| {
        let Command { body, .. } = Command::decode(&mut input).ok()?;
        B::encoded_cost(body)
    }))?;
    Some(if B::NEVER_BLOCKS { lookups.max(payload.len() / BYTES_PER_LOOKUP) } else { lookups })
}

/// Stops at the first part that is too much.
fn sum<B: Binding>(mut parts: impl Iterator<Item = Option<usize>>) -> Option<usize> {
    parts.try_fold(0_usize, |sum, part| sum.checked_add(part?).filter(|sum| *sum <= lookups_max::<B>()))
}

fn lookups_max<B: Binding>() -> usize {
    if B::NEVER_BLOCKS { MEMORY_LOOKUPS_MAX } else { LOOKUPS_MAX }
}

#[cfg(test)]
pub(crate) mod tests {
    use consensus::CommittedEntry;
    use types::{Batch, Epoch, SessionId, Slot};

    use super::*;
    use crate::toy::{Append, ToyBinding};

    #[test]
    fn a_few_small_puts_are_inline_however_they_are_spread_over_entries() {
        let is_inline = is_short::<ToyBinding>;
        let puts = |count| (0..count).map(|_| committed(1, put(256))).collect::<Vec<_>>();
        assert!(is_inline(&puts(LOOKUPS_MAX)));
        assert!(!is_inline(&puts(LOOKUPS_MAX + 1)));
        assert!(!is_inline(&[committed(1, put(ENTRY_BYTES_MAX))]));
        assert!(!is_inline(&[ApplyInput::Leading(Some(Epoch::of(1)))]));
    }

    pub(crate) fn put(value_len: usize) -> Append {
        vec![0; value_len].into()
    }

    /// An entry of one command.
    pub(crate) fn committed(slot: u64, command: Append) -> ApplyInput {
        let body = command.to_bytes();
        let commands = vec![Command { session: SessionId(1), number: 1, acked_below: 0, body }];
        let payload = Batch { wall: WallTime(0), commands }.to_bytes();
        let entry = Entry { kind: EntryKind::Commands, payload };
        ApplyInput::Committed {
            first: Slot(slot),
            entries: vec![CommittedEntry { epoch: Epoch::of(1), entry }],
        }
    }
}
