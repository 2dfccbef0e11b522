//! Estimates what a command takes before it runs, so that a member can move it to another thread or refuse it. No effect depends on this.

use crate::args::is;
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
