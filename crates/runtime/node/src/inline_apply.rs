//! Decides which entries are cheaper to apply inline than to wake the apply thread for.
//!
//! A command's size does not tell: twenty bytes may delete a million keys. Only commands that name a few single keys qualify
//! (`docs/decisions/0012-combining-lock.md`).

use consensus::{Entry, EntryKind};
use types::{Batch, Wire};

use crate::binding::{Binding, CommandOf};
use crate::inputs::ApplyInput;

/// [`can_apply_inline`] with its machine's type erased.
pub(crate) type InlineCheck = fn(&[ApplyInput]) -> bool;

/// How many keys and leases one inline batch may look up.
const LOOKUPS_MAX: usize = 8;

/// The same for a machine that [never blocks](Binding::NEVER_BLOCKS).
const MEMORY_LOOKUPS_MAX: usize = 32;

/// A larger entry is never applied inline, and is not decoded to find out.
const ENTRY_BYTES_MAX: usize = 16 << 10;

/// Whether all of `inputs` together are small enough to apply inline.
pub(crate) fn can_apply_inline<B: Binding>(inputs: &[ApplyInput]) -> bool {
    let mut budget = LookupBudget { lookups: if B::NEVER_BLOCKS { MEMORY_LOOKUPS_MAX } else { LOOKUPS_MAX } };
    inputs.iter().all(|input| match input {
        ApplyInput::Committed { entries, .. } => entries.iter().all(|it| budget.entry::<B>(&it.entry)),
        ApplyInput::Question(_) => budget.take(1),
        ApplyInput::Checkpoint(_)
        | ApplyInput::FreeSpace
        | ApplyInput::Leading(_)
        | ApplyInput::Visit { .. } => false,
    })
}

/// The lookups that remain. Each method subtracts a cost, and returns whether the budget covered it.
struct LookupBudget {
    lookups: usize,
}

impl LookupBudget {
    fn entry<B: Binding>(&mut self, Entry { kind, payload }: &Entry) -> bool {
        if *kind != EntryKind::Commands || payload.len() > ENTRY_BYTES_MAX {
            return false;
        }
        let Ok(Batch { commands, .. }) = Batch::from_bytes(payload.clone()) else { return false };
        let cost = |body| B::cost(&CommandOf::<B>::from_bytes(body).ok()?);
        commands.len() <= self.lookups
            && commands.into_iter().all(|command| cost(command.body).is_some_and(|cost| self.take(cost)))
    }

    fn take(&mut self, lookups: usize) -> bool {
        let Some(left) = self.lookups.checked_sub(lookups) else { return false };
        self.lookups = left;
        true
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use consensus::CommittedEntry;
    use types::{Epoch, SessionId, Slot, WallTime};

    use super::*;
    use crate::toy::{Append, ToyBinding};

    #[test]
    fn a_few_small_puts_are_inline_however_they_are_spread_over_entries() {
        let is_inline = can_apply_inline::<ToyBinding>;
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
        let commands = vec![types::Command { session: SessionId(1), number: 1, acked_below: 0, body }];
        let payload = Batch { wall: WallTime(0), commands }.to_bytes();
        let entry = Entry { kind: EntryKind::Commands, payload };
        ApplyInput::Committed {
            first: Slot(slot),
            entries: vec![CommittedEntry { epoch: Epoch::of(1), entry }],
        }
    }
}
