//! Answers `GET` and `MGET` of large values with references to them, so that a front-end can send them without a copy.

use bytes::Bytes;
use types::Rng;

use super::{ReadLimit, StateGuard, note_used_keys};
use crate::commands::table_of;
use crate::limits::REPLY_BYTES_MAX;
use crate::output::Output;
use crate::request::{Batch, Commands, Outcome};
use crate::spec::{Spec, flag};
use crate::store::{Blob, Value};
use crate::view::{Caller, View};

/// A value is large if this many of them would exceed the limit on copied replies.
const COPIED_VALUES_MAX: usize = 128;

/// An `MGET` of more keys is a long read.
const KEYS_MAX: usize = 4_096;

/// The bulk strings that are missing from [`Outcome::replies`], in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LargeValues(pub Vec<LargeValue>);

/// A stored string, and its place among the replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargeValue {
    /// How many steps come before its own.
    pub step: usize,
    /// How many bytes of the replies come before it.
    pub offset: usize,
    /// It shares its memory with the state.
    pub bytes: Bytes,
}

impl StateGuard<'_> {
    /// As [`read_within`](Self::read_within), but large values do not count towards `limit`.
    /// `None` unless all commands are quick reads that run and fit.
    pub fn read_by_reference(
        &self,
        batch: &Batch,
        now_ms: i64,
        seed: u64,
        limit: ReadLimit,
    ) -> Option<Outcome> {
        let mut step = Batch { commands: Commands::default(), rights: batch.rights.clone(), ..*batch };
        // It makes the checks that concern the whole batch.
        let mut outcome = self.read_within(&step, now_ms, seed, limit, None)?.ok()?;
        let caller = Caller::of_batch(batch, Rng::new(seed));
        let view = View { state: &self.0, caller: &caller, now_ms: now_ms.max(self.0.now_ms) };
        let mut values = LargeValues::default();
        let mut used = Vec::new();
        let (mut cursor, mut args) = (batch.commands.cursor(), Vec::new());
        while cursor.read(&mut args) {
            let spec =
                table_of(view.state.version()).resolve(&args).ok().filter(|spec| spec.has(flag::FAST))?;
            view.state.check_routing(batch.shard, spec, &args).ok()?;
            if gets_large_value(view, spec, &args, limit) {
                let mut out = Output::new(batch.is_resp3);
                out.bytes = std::mem::take(&mut outcome.replies);
                if spec.name == "mget" {
                    out.array(args.len() - 1);
                }
                values.get_all(view, &args[1..], outcome.ends.len(), limit, &mut out)?;
                outcome.ends.push(out.bytes.len());
                outcome.replies = out.bytes;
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
        outcome.hits += caller.hits.get();
        outcome.misses += caller.misses.get();
        let must_publish_miss = outcome.misses > 0 && view.state.settings.event_classes.contains('m');
        let is_too_long = values.0.iter().map(|value| value.bytes.len()).sum::<usize>() > REPLY_BYTES_MAX;
        if caller.needs_log.get() || must_publish_miss || is_too_long {
            return None;
        }
        Some(Outcome { used, large_values: Some(Box::new(values)), ..outcome })
    }
}

impl LargeValues {
    /// Takes the large strings of `keys`, and writes the others to `out`. `None` if those do not fit.
    fn get_all(
        &mut self,
        view: View<'_>,
        keys: &[&[u8]],
        step: usize,
        limit: ReadLimit,
        out: &mut Output,
    ) -> Option<()> {
        for key in keys {
            match view.get::<Blob>(key).unwrap_or(None) {
                Some(value) if is_large(value, limit) => {
                    self.0.push(LargeValue {
                        step,
                        offset: out.bytes.len(),
                        bytes: Bytes::from_owner(value.clone()),
                    });
                }
                other => out.optional(other.map(|value| &**value)),
            }
            if out.bytes.len() > limit.reply_bytes {
                return None;
            }
        }
        Some(())
    }
}

/// Whether a command is an allowed `GET` or `MGET` that names a large string.
fn gets_large_value(view: View<'_>, spec: &Spec, args: &[&[u8]], limit: ReadLimit) -> bool {
    let mut entries = args[1..].iter().filter_map(|key| view.database().get(key));
    matches!(spec.name, "get" | "mget")
        && args.len() <= KEYS_MAX
        && view.caller.rights.is_none_or(|rights| spec.authorise(rights, args).is_ok())
        && entries.any(|entry| matches!(&entry.value, Value::String(value) if is_large(value, limit)))
}

fn is_large(value: &Blob, limit: ReadLimit) -> bool {
    value.len() >= limit.reply_bytes / COPIED_VALUES_MAX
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
        for command in ["get large", "get small", "mget none large small"] {
            batch.commands.push(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
        }
        let read = |batch: &Batch| reader.lock().read_by_reference(batch, 9, 0, LIMIT);

        let outcome = read(&batch).unwrap();
        assert_eq!(outcome.replies, b"$1\r\nx\r\n*3\r\n$-1\r\n$1\r\nx\r\n");
        assert_eq!((&outcome.ends[..], outcome.hits, outcome.misses), (&[0, 7, 23][..], 4, 1));
        let values = outcome.large_values.unwrap().0;
        assert!(
            values.iter().map(|it| (it.step, it.offset, it.bytes.len())).eq([(0, 0, 5_000), (2, 16, 5_000)])
        );
        assert_eq!(values[0].bytes.as_ptr(), values[1].bytes.as_ptr());

        let denied = read(&Batch { rights: Some(Rights::default()), ..batch }).unwrap();
        assert!(denied.replies.starts_with(b"-NOPERM") && denied.large_values.unwrap().0.is_empty());
    }
}
