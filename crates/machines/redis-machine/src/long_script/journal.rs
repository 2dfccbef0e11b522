//! An undo log of the commands of one step.
//!
//! A clone of the state would do, but every write would then copy its path through the keys, and `SETBIT` its whole string.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::args::is;
use crate::number::parse_i64;
use crate::settings::Policy;
use crate::spec::{Route, Spec, flag};
use crate::state::State;
use crate::store::{Database, Entry, Name, Value};

/// This many records are searched one by one, which spares most scripts an index.
const UNINDEXED_RECORDS: usize = 8;

#[derive(Debug, Default)]
pub(crate) struct Journal {
    /// Each with its database and key, oldest first.
    records: Vec<(u8, Name, Before)>,
    /// The keys that have a [`Before::Entry`] after the first [`UNINDEXED_RECORDS`].
    saved: BTreeSet<(u8, Name)>,
    /// The state before the first command that reaches beyond its keys. Nothing is recorded after it.
    whole: Option<Box<State>>,
}

#[derive(Debug)]
enum Before {
    Entry(Option<Entry>),
    Usage(u32),
    Expiry(Option<i64>),
    /// A string's length, and its bytes at some offsets.
    Bytes(usize, Vec<(usize, Vec<u8>)>),
}

impl Journal {
    /// Saves what a command that is about to run in `db` may change.
    pub(super) fn save(&mut self, state: &State, db: u8, spec: &Spec, args: &[&[u8]]) {
        if self.whole.is_some() {
            return;
        }
        let is_logged = spec.route() == Route::Log && !super::is_script_call(spec.name.as_bytes());
        if is_logged && (spec.has(flag::ALL_KEYS | flag::ALL_SHARDS) || matches!(spec.name, "move" | "copy"))
        {
            self.whole = Some(Box::new(state.clone()));
            return;
        }
        let database = &state.databases[usize::from(db)];
        let tracks_usage = matches!(state.settings.policy, Policy::Lru | Policy::Lfu);
        if !is_logged && !tracks_usage && !database.has_expired(state.now_ms) {
            return;
        }
        for (position, key) in spec.keys_of(args).enumerate() {
            let place = (db, Name::new(key));
            if self.has_entry_of(&place) {
                continue;
            }
            let entry = database.get(key);
            let live = entry
                .filter(|entry| !entry.is_expired(state.now_ms) && !entry.has_expired_field(state.now_ms));
            // A clone of a string would make the next edit copy all of it.
            let part = live.and_then(|entry| {
                bytes_before(&entry.value, spec, args)
                    .or_else(|| expiry_before(entry, spec, args, state.now_ms))
            });
            let is_only_read = !is_logged
                || (spec.has(flag::STORE) && position > 0)
                || matches!(spec.name, "touch" | "setnx");
            if let Some(entry) = live.filter(|_| is_only_read || part.is_some()) {
                self.records.push((db, place.1.clone(), Before::Usage(entry.usage)));
                self.records.extend(part.map(|part| (db, place.1, part)));
            } else {
                self.records.push((db, place.1.clone(), Before::Entry(entry.cloned())));
                if self.records.len() > UNINDEXED_RECORDS {
                    self.saved.insert(place);
                }
            }
        }
    }

    /// Whether a key has a [`Before::Entry`], and so needs no later record.
    fn has_entry_of(&self, place: &(u8, Name)) -> bool {
        let mut first = self.records.iter().take(UNINDEXED_RECORDS);
        first.any(|(db, key, before)| *db == place.0 && *key == place.1 && matches!(before, Before::Entry(_)))
            || self.saved.contains(place)
    }

    pub(super) fn undo(self, state: &mut State) {
        if let Some(whole) = self.whole {
            *state = *whole;
        }
        for (db, key, before) in self.records.into_iter().rev() {
            restore(&mut state.databases[usize::from(db)], &key, before);
        }
    }
}

fn restore(database: &mut Database, key: &[u8], before: Before) {
    let mut entry = database.remove(key);
    match (before, &mut entry) {
        (Before::Entry(old), entry) => *entry = old,
        (Before::Usage(usage), Some(entry)) => entry.usage = usage,
        (Before::Expiry(expires_ms), Some(entry)) => entry.set_expiry(expires_ms),
        (Before::Bytes(len, parts), Some(Entry { value: Value::String(string), .. })) => {
            let bytes = string.to_mut();
            bytes.truncate(len);
            bytes.shrink_to(2 * len);
            parts.iter().for_each(|(offset, old)| bytes[*offset..][..old.len()].copy_from_slice(old));
        }
        _ => unreachable!("later changes of the key have been undone"),
    }
    if let Some(entry) = entry {
        database.insert(key, entry);
    }
}

/// For a command that edits a string in place, the bytes that it may overwrite.
fn bytes_before(value: &Value, spec: &Spec, args: &[&[u8]]) -> Option<Before> {
    let Value::String(bytes) = value else { return None };
    let number = |text: &[u8]| usize::try_from(parse_i64(text)?).ok();
    let part = |range: Range<usize>| {
        let start = range.start.min(bytes.len());
        (start, bytes[start..range.end.min(bytes.len())].to_vec())
    };
    // A field has up to 64 bits, and need not start with a byte.
    let field_at = |bit: usize| part(bit / 8..bit / 8 + 9);
    let field = |operation: &[&[u8]]| match operation[2].strip_prefix(b"#") {
        Some(index) => number(index)?.checked_mul(number(operation[1].get(1..)?)?).map(field_at),
        None => number(operation[2]).map(field_at),
    };
    let parts = match spec.name {
        "append" => Vec::new(),
        "setbit" => vec![field_at(number(args[2])?)],
        "setrange" => vec![number(args[2]).map(|offset| part(offset..offset + args[3].len()))?],
        "bitfield" => {
            let writes = args[2..].windows(3).filter(|it| is(it[0], "set") || is(it[0], "incrby"));
            writes.map(field).collect::<Option<_>>()?
        }
        _ => return None,
    };
    Some(Before::Bytes(bytes.len(), parts))
}

/// For a command that changes only when a key expires, and cannot delete it, the time that it replaces.
fn expiry_before(entry: &Entry, spec: &Spec, args: &[&[u8]], now_ms: i64) -> Option<Before> {
    let is_future = match (spec.name, args.get(2).and_then(|amount| parse_i64(amount))) {
        ("persist", _) => true,
        ("expire" | "pexpire", Some(amount)) => amount > 0,
        ("expireat", Some(seconds)) => seconds.saturating_mul(1000) > now_ms,
        ("pexpireat", Some(ms)) => ms > now_ms,
        _ => false,
    };
    is_future.then(|| Before::Expiry(entry.expires_ms()))
}
