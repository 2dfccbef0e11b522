//! What a script pays for the work of commands. Too high a price only moves it out of the log sooner.
//!
//! A command whose work depends on the data reports it with `Caller::spend`. The others have a price here.

use state_machine::Feature;

use crate::args::is;
use crate::clients::Topic;
use crate::legacy;
use crate::number::parse_i64;
use crate::spec::Spec;
use crate::view::View;

/// The price of an element that is compared in passing.
pub(crate) const COMPARISON_FUEL: u64 = 1;

/// The price of an element that a scan looks at.
pub(crate) const ELEMENT_FUEL: u64 = 16;

/// The price of looking up, adding or removing one element.
pub(crate) const LOOKUP_FUEL: u64 = 32;

/// More than any budget in the log, and less than the limit of one call outside of it.
pub(crate) const FUEL_MAX: u64 = 1 << 28;

/// The price of the data that a command may go through without that showing in its reply, or being reported.
pub(crate) fn command_fuel(view: View<'_>, spec: &Spec, args: &[&[u8]]) -> u64 {
    if !view.state.version().has(Feature::BoundedRedisWork) {
        return legacy::long_script_fuel(view, spec, args).min(FUEL_MAX);
    }
    let database = view.database();
    let values = || spec.keys_of(args).filter_map(|key| Some(database.get(key)?.size(key)));
    let topics = |topic| view.state.clients.subscribers(topic).len() as u64;
    let fuel = match spec.name {
        "keys" => database.entries().len() as u64 * ELEMENT_FUEL,
        "publish" => topics(Topic::Pattern) * COMPARISON_FUEL,
        "pubsub|channels" => topics(Topic::Channel) * ELEMENT_FUEL,
        "pubsub|shardchannels" => topics(Topic::ShardChannel) * ELEMENT_FUEL,
        "scan" | "hscan" | "sscan" | "zscan" | "xautoclaim" => scan_count(args).saturating_mul(ELEMENT_FUEL),
        "lcs" => values().fold(1, u64::saturating_mul) / 4,
        "bitop" | "pfadd" | "pfcount" | "pfmerge" | "digest" | "delex" => values().sum::<u64>() / 32,
        _ => 0,
    };
    fuel.min(FUEL_MAX)
}

/// The highest `COUNT` of a scan.
pub(crate) fn scan_count(args: &[&[u8]]) -> u64 {
    let counts = args.windows(2).filter(|pair| is(pair[0], "count")).filter_map(|pair| parse_i64(pair[1]));
    counts.max().unwrap_or(10).unsigned_abs()
}

/// What a script pays after a command: for the work that it reported, and the memory that it filled.
pub(crate) fn fuel_after(view: View<'_>, memory_before: u64) -> u64 {
    let memory = view.state.used_memory();
    let fuel = match view.state.version().has(Feature::BoundedRedisWork) {
        true => view.caller.work.get() + memory.saturating_sub(memory_before) / 32,
        false => legacy::growth_fuel(memory_before, memory),
    };
    fuel.min(FUEL_MAX)
}
