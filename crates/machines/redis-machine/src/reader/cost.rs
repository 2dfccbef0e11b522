//! Estimates what a command takes before it runs, so that a member can move it to another thread or refuse it. No effect depends on this.

use crate::args::is;
use crate::limits::STRING_BYTES_MAX;
use crate::number::parse_i64;
use crate::spec::{Spec, flag};
use crate::view::View;

/// What visiting one key or element counts as.
const ELEMENT_BYTES: u64 = 64;

/// About how many bytes a read visits. Reads that visit only what they return count as 0, because the reply has its own limit.
pub(crate) fn scanned_bytes(view: View<'_>, spec: &Spec, args: &[&[u8]]) -> u64 {
    if spec.has(flag::FAST) {
        return 0;
    }
    let database = view.database();
    let sizes = || spec.keys_of(args).filter_map(|key| Some(database.get(key)?.size(key)));
    let elements = |count: Option<i64>| count.map_or(0, i64::unsigned_abs).saturating_mul(ELEMENT_BYTES);
    let number = |position: usize| parse_i64(args.get(position)?);
    let option =
        |name, offset| number(args.iter().rposition(|arg| is(arg, name))? + offset).filter(|it| *it >= 0);
    match spec.name {
        "keys" => database.entries().len() as u64 * ELEMENT_BYTES,
        "scan" | "hscan" | "sscan" | "zscan" => elements(option("count", 1)),
        "hrandfield" if database.get(args[1]).is_some_and(|it| it.has_expired_field(view.now_ms)) => {
            sizes().sum::<u64>().max(elements(number(2)))
        }
        "srandmember" | "hrandfield" | "zrandmember" => elements(number(2)),
        "sinter" | "sintercard" | "zinter" | "zintercard" => {
            sizes().min().unwrap_or(0).saturating_mul(sizes().count() as u64)
        }
        "sdiff" | "zdiff" => sizes().next().unwrap_or(0).saturating_mul(sizes().count() as u64),
        "lcs" => sizes().fold(1, u64::saturating_mul),
        "lrange" | "zrange" | "zrevrange" if number(3) == Some(-1) && number(2) == Some(0) => sizes().sum(),
        "xrange" | "xrevrange" if option("count", 1).is_none() && args[2].len() + args[3].len() == 2 => {
            sizes().sum()
        }
        "zunion"
        | "sunion"
        | "smembers"
        | "hgetall"
        | "hkeys"
        | "hvals"
        | "sort_ro"
        | "lpos"
        | "dump"
        | "bitcount"
        | "bitpos"
        | "pfcount"
        | "geosearch"
        | "georadius_ro"
        | "georadiusbymember_ro" => sizes().sum(),
        _ => 0,
    }
}

/// The length to which a write pads a string: a command of a few bytes can ask for 512 MiB. 0 for other commands, and invalid offsets.
pub fn padded_bytes(spec: &Spec, args: &[&[u8]]) -> usize {
    let number = |arg: &[u8]| usize::try_from(parse_i64(arg)?).ok();
    let field_offset = |field: &[&[u8]]| match field[2].strip_prefix(b"#") {
        _ if !is(field[0], "set") && !is(field[0], "incrby") => None,
        Some(index) => number(index)?.checked_mul(number(field[1].get(1..)?)?),
        None => number(field[2]),
    };
    let bytes = match (spec.name, args) {
        ("setrange", [_, _, offset, _]) => number(offset),
        ("setbit", [_, _, offset, _]) => number(offset).map(|bits| bits / 8),
        ("bitfield", _) => args.windows(3).filter_map(field_offset).max().map(|bits| bits / 8),
        _ => None,
    };
    bytes.filter(|bytes| *bytes < STRING_BYTES_MAX).unwrap_or(0)
}
