//! What commands did in older versions. A log of such a version must replay alike, so nothing here may change.

use crate::args::is;
use crate::long_script::scan_count;
use crate::spec::Spec;
use crate::state::State;
use crate::store::{Group, Stream, StreamId};
use crate::usage;
use crate::view::View;

/// The budget of a script without `Feature::LongScripts`. One that exceeds it is ended, and its writes stay.
pub(crate) const SCRIPT_FUEL: u64 = 200_000_000;

/// Commands that may go through the whole values of their keys for a short reply. A script is charged for that.
const SCANNING: [&str; 25] = [
    "bitcount",
    "bitop",
    "bitpos",
    "lcs",
    "linsert",
    "lpos",
    "lrem",
    "pfcount",
    "pfmerge",
    "sort",
    "sort_ro",
    "sdiff",
    "sdiffstore",
    "sinter",
    "sintercard",
    "sinterstore",
    "sunion",
    "sunionstore",
    "zdiff",
    "zdiffstore",
    "zinter",
    "zintercard",
    "zinterstore",
    "zunion",
    "zunionstore",
];

/// The usage of a key whose value is replaced, without `Feature::OverwriteKeepsFrequency`: it starts again as a new key's.
pub(crate) fn usage_after_overwrite(state: &State) -> u32 {
    usage::of_new_key(&state.settings, state.now_ms)
}

/// What a script pays for a command besides its reply, without `Feature::LongScripts`.
pub(crate) fn command_fuel(view: View<'_>, spec: &Spec, args: &[&[u8]]) -> u64 {
    let database = view.database();
    let scanned_bytes = match spec.name {
        "keys" => database.size(),
        "publish" => view.state.clients.size(),
        name if SCANNING.contains(&name) => {
            spec.keys_of(args).filter_map(|key| Some(database.get(key)?.size(key))).sum()
        }
        _ => 0,
    };
    scanned_bytes / 1024
}

/// The version of Redis that scripts see without `Feature::Redis74`.
pub(crate) const REDIS_VERSION: &str = "7.0.15";

/// What a key and its expiry time count as without `Feature::BoundedRedisWork`.
pub(crate) const KEY_SIZE: u64 = 80;
pub(crate) const DEADLINE_SIZE: u64 = 44;

/// The size of a collection in versions 1 and 2. Its `len` elements have strings of `bytes`, which take `heap` outside a tree. Each counts
/// as `slot` in a tree, and as `row` besides its strings when packed.
#[inline]
pub(crate) fn collection_sizes(len: u64, (bytes, heap): (u64, u64), (slot, row): (u64, u64)) -> (u64, u64) {
    let (unpacked, packed) = (112 + len * slot + heap, len * row + bytes);
    (unpacked, if len <= 128 && packed <= 4096 { 32 + packed } else { unpacked })
}

/// What a script pays before a command in version 2: for all of its operands.
pub(crate) fn long_script_fuel(view: View<'_>, spec: &Spec, args: &[&[u8]]) -> u64 {
    let database = view.database();
    let values = || spec.keys_of(args).filter_map(|key| Some(database.get(key)?.size(key)));
    match spec.name {
        "keys" => database.size() / 8,
        "publish" | "spublish" | "pubsub|channels" | "pubsub|shardchannels" => {
            view.state.clients.size() / 256
        }
        "scan" | "hscan" | "sscan" | "zscan" | "xautoclaim" => scan_count(args).saturating_mul(16),
        "lcs" => values().fold(1, u64::saturating_mul) / 4,
        "xtrim" | "xadd" if args.iter().any(|arg| is(arg, "acked")) => values().sum::<u64>() / 256,
        "lrem" | "lpos" | "linsert" | "bitpos" | "xpending" => values().sum::<u64>() / 256,
        "bitcount" | "bitop" | "pfadd" | "pfcount" | "pfmerge" | "digest" | "delex" => {
            values().sum::<u64>() / 32
        }
        name if name.starts_with("georadius") || name.starts_with("geosearch") => values().sum::<u64>() / 64,
        name if name.starts_with("sort")
            || ["diff", "inter", "union"].iter().any(|it| name[1..].starts_with(it)) =>
        {
            values().sum::<u64>() / 4
        }
        _ => 0,
    }
}

/// What a script pays in version 2 for the memory that a command has filled or freed.
pub(crate) fn growth_fuel(before: u64, after: u64) -> u64 {
    before.abs_diff(after) / 32
}

/// A score, or a number that a script passes to a command, without `Feature::Redis74Results`.
pub(crate) fn format_f64(number: f64) -> String {
    crate::number::format_general(number, 17)
}

/// What scripts may not call without `Feature::Redis74Results`, besides the commands with `NO_SCRIPT`.
pub(crate) fn is_refused_in_scripts(spec: &Spec) -> bool {
    matches!(spec.name, "blpop" | "brpop" | "brpoplpush" | "blmove" | "bzpopmin" | "bzpopmax")
}

/// A group's count of read entries once it has read `ids`, without `Feature::Redis74Results`.
pub(crate) fn entries_read(
    stream: &Stream,
    group: &Group,
    ids: impl Iterator<Item = StreamId>,
) -> Option<u64> {
    ids.fold(group.entries_read, |read, id| match read {
        Some(read) if !stream.has_gap_from(id) => Some(read.saturating_add(1)),
        _ => stream.entries_added_through(id),
    })
}

/// A group's lag without `Feature::Redis74Results`.
pub(crate) fn lag(stream: &Stream, group: &Group) -> Option<i64> {
    let counted =
        group.entries_read.filter(|_| stream.entries_added > 0 && !stream.has_gap_from(group.last_id));
    let read = counted.or_else(|| stream.entries_added_through(group.last_id));
    read.map(|read| stream.entries_added.wrapping_sub(read) as i64)
}
