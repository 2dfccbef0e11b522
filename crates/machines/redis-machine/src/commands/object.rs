//! `OBJECT` and `MEMORY USAGE`.

use crate::args::Options;
use crate::error::{Error, Result};
use crate::number::parse_i64;
use crate::output::Output;
use crate::settings::{Policy, Settings};
use crate::spec::flag::NO_TOUCH;
use crate::spec::{Keys, Spec};
use crate::store::{List, Value};
use crate::usage;
use crate::view::View;

pub(super) const COMMANDS: &[Spec] = &[
    Spec::subcommands("object"),
    Spec::read("object|encoding", 3, Keys::SECOND, NO_TOUCH, encoding),
    Spec::read("object|refcount", 3, Keys::SECOND, NO_TOUCH, refcount),
    Spec::read("object|idletime", 3, Keys::SECOND, NO_TOUCH, idletime),
    Spec::read("object|freq", 3, Keys::SECOND, NO_TOUCH, freq),
    Spec::front_end("object|help", 2, 0),
    Spec::subcommands("memory"),
    Spec::read("memory|usage", -3, Keys::SECOND, NO_TOUCH, memory_usage),
    Spec::front_end("memory|help", 2, 0),
];

fn encoding(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional(view.entry(args[2]).map(|entry| encoding_of(&entry.value, view).as_bytes()));
    Ok(())
}

/// The encoding that Redis would choose for this content.
fn encoding_of(value: &Value, view: View<'_>) -> &'static str {
    let (settings, is_7_4) = (&view.state.settings, view.has_7_4_results());
    let fits = |len: usize, setting: &str| len as i64 <= settings.number(setting);
    match value {
        Value::String(bytes) if parse_i64(bytes).is_some() => "int",
        Value::String(bytes) if bytes.len() <= 44 => "embstr",
        Value::String(_) => "raw",
        Value::List(list) if is_7_4 && fits_one_listpack(list, settings) => "listpack",
        Value::List(_) => "quicklist",
        Value::Set(set) if fits(set.len(), "set-max-intset-entries") && set.has_only_integers() => "intset",
        Value::Set(set)
            if is_7_4
                && fits(set.len(), "set-max-listpack-entries")
                && set.iter().all(|member| fits(member.len(), "set-max-listpack-value")) =>
        {
            "listpack"
        }
        Value::Hash(hash)
            if fits(hash.len(), "hash-max-listpack-entries")
                && hash.range(0..hash.len()).all(|field| {
                    fits(field.name.len().max(field.value.len()), "hash-max-listpack-value")
                }) =>
        {
            if is_7_4 && hash.first_deadline().is_some() {
                "listpackex"
            } else {
                "listpack"
            }
        }
        Value::Set(_) | Value::Hash(_) => "hashtable",
        Value::SortedSet(set)
            if fits(set.len(), "zset-max-listpack-entries")
                && set.iter().all(|(member, _)| fits(member.len(), "zset-max-listpack-value")) =>
        {
            "listpack"
        }
        Value::SortedSet(_) => "skiplist",
        Value::Stream(_) => "stream",
    }
}

/// A positive `list-max-listpack-size` limits the length. The values from -1 to -5 limit the size, to 4 KiB and its doubles.
fn fits_one_listpack(list: &List, settings: &Settings) -> bool {
    const ELEMENT_OVERHEAD: usize = 2;
    let (len_max, bytes_max) = match settings.number("list-max-listpack-size") {
        len @ 0.. => (len.max(1) as usize, 8_usize << 10),
        class => (usize::MAX, 2_048_usize << class.unsigned_abs().min(5)),
    };
    list.len() <= len_max
        && list
            .iter()
            .try_fold(bytes_max, |left, item| left.checked_sub(item.len() + ELEMENT_OVERHEAD))
            .is_some()
}

fn refcount(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    out.optional_integer(view.entry(args[2]).map(|_| 1));
    Ok(())
}

fn idletime(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let entry = view.entry(args[2]);
    if entry.is_some() && view.state.settings.policy == Policy::Lfu {
        return Err(Error::new("An LFU maxmemory policy is selected, idle time not tracked."));
    }
    out.optional_integer(entry.map(|entry| usage::idle_ms(entry.usage, view.now_ms) / 1000));
    Ok(())
}

fn freq(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let entry = view.entry(args[2]);
    if entry.is_some() && view.state.settings.policy != Policy::Lfu {
        return Err(Error::new("An LFU maxmemory policy is not selected, access frequency not tracked."));
    }
    out.optional_integer(
        entry.map(|entry| usage::frequency(entry.usage, &view.state.settings, view.now_ms).into()),
    );
    Ok(())
}

fn memory_usage(view: View<'_>, args: &[&[u8]], out: &mut Output) -> Result {
    let mut options = Options(&args[3..]);
    if options.accept("samples") {
        options.integer()?;
    }
    options.finish()?;
    let size = view.entry(args[2]).map(|entry| entry.measure(args[2]).size);
    out.optional_integer(size.map(|size| size.in_version(view.state.version()) as i64));
    Ok(())
}
