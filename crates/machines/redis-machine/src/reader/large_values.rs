//! Answers `GET`s of large values with references to them, so that a front-end can send them without a copy.

use bytes::Bytes;
use types::Rng;

use super::{ReadLimit, StateGuard, note_used_keys};
use crate::commands::table_of;
use crate::limits::REPLY_BYTES_MAX;
use crate::request::{Batch, Commands, Outcome};
use crate::spec::{Spec, flag};
use crate::store::Value;
use crate::view::{Caller, View};

/// A value is large if this many of them would exceed the limit on copied replies.
const COPIED_VALUES_MAX: usize = 128;

/// The strings that stand for replies, each with the number of steps before it. Those steps have no bytes in [`Outcome::replies`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LargeValues(pub Vec<(usize, Bytes)>);

impl StateGuard<'_> {
    /// As [`read_within`](Self::read_within), but large values do not count towards `limit`, and may add up to `large_bytes_max`.
    /// `None` unless all commands are quick reads that run and fit.
    pub fn read_by_reference(
        &self,
        batch: &Batch,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
        large_bytes_max: usize,
    ) -> Option<Outcome> {
        let mut step = Batch { commands: Commands::default(), rights: batch.rights.clone(), ..*batch };
        // It makes the checks that concern the whole batch.
        let mut outcome = self.read_within(&step, now_ms, seed, limit, None)?.ok()?;
        let caller = Caller::of_batch(batch, Rng::new(seed));
        let view = View { state: &self.0, caller: &caller, now_ms: now_ms.max(self.0.now_ms) };
        let mut room = large_bytes_max.min(REPLY_BYTES_MAX);
        let mut values = LargeValues::default();
        let mut used = Vec::new();
        let (mut cursor, mut args) = (batch.commands.cursor(), Vec::new());
        while cursor.read(&mut args) {
            let spec =
                table_of(view.state.version()).resolve(&args).ok().filter(|spec| spec.has(flag::FAST))?;
            view.state.check_routing(batch.shard, spec, &args).ok()?;
            if let Some(value) = large_value(view, spec, &args, limit.reply_bytes / COPIED_VALUES_MAX) {
                room = room.checked_sub(value.len())?;
                values.0.push((outcome.ends.len(), value));
                outcome.ends.push(outcome.replies.len());
                outcome.hits += 1;
                note_used_keys(view, spec, &args, &mut used);
                continue;
            }
            step.commands.clear();
            step.commands.push(&args);
            let left =
                ReadLimit { reply_bytes: limit.reply_bytes.checked_sub(outcome.replies.len())?, ..limit };
            let seed = caller.rng.borrow_mut().next_u64();
            let mut part = self.read_within(&step, now_ms, seed, left, None)?.ok()?;
            used.append(&mut part.used);
            outcome.append(part);
        }
        Some(Outcome { used, large_values: Some(Box::new(values)), ..outcome })
    }
}

/// The reply to a command, if it is an allowed `GET` of a string of at least `bytes_min`.
fn large_value(view: View<'_>, spec: &Spec, args: &[&[u8]], bytes_min: usize) -> Option<Bytes> {
    if spec.name != "get" || view.caller.rights.is_some_and(|rights| spec.authorise(rights, args).is_err()) {
        return None;
    }
    match &view.database().get(args[1]).filter(|entry| !entry.is_expired(view.now_ms))?.value {
        Value::String(value) if value.len() >= bytes_min => Some(Bytes::from_owner(value.clone())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Entry;
    use crate::{Error, Reader, Rights};

    const LIMIT: ReadLimit =
        ReadLimit { reply_bytes: 1_000, scanned_bytes: Some(1 << 20), refuse: || Error::new("no") };

    #[test]
    fn only_allowed_large_strings_are_shared_and_none_is_copied() {
        let reader = Reader::default();
        for (key, len) in [("large", 5_000), ("small", 1)] {
            reader.write().databases[0]
                .insert(key.as_bytes(), Entry::new(Value::string(&vec![b'x'; len]), None, 0));
        }
        let mut batch = Batch::default();
        for key in ["large", "small", "none", "large"] {
            batch.commands.push(&[b"get", key.as_bytes()]);
        }
        let read = |batch: &Batch, bytes_max| reader.lock().read_by_reference(batch, 9, 0, LIMIT, bytes_max);

        let outcome = read(&batch, 10_000).unwrap();
        assert_eq!(
            (&outcome.replies[..], &outcome.ends[..]),
            (&b"$1\r\nx\r\n$-1\r\n"[..], &[0, 7, 12, 12][..])
        );
        assert_eq!((outcome.hits, outcome.misses), (3, 1));
        let values = outcome.large_values.unwrap().0;
        assert!(
            matches!(&values[..], [(0, first), (3, last)] if first.len() == 5_000 && first.as_ptr() == last.as_ptr())
        );

        assert_eq!(read(&batch, 9_999), None);
        let denied = read(&Batch { rights: Some(Rights::default()), ..batch }, 10_000).unwrap();
        assert!(denied.replies.starts_with(b"-NOPERM") && denied.large_values.unwrap().0.is_empty());
    }
}
