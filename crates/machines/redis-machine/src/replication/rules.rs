//! How each command reaches followers.
//!
//! The stream has only commands that Redis 7.4 and Valkey 9 both know, and whose effects depend on no clock, chance, setting or rounding.

use crate::context::Context;
use crate::spec::Spec;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// The keys that it touched are sent whole. That is always right, and costs the size of their values.
    Copy,
    /// It is sent as it is.
    Repeat,
    /// The expiry times of the keys that it touched are sent.
    Lifetime,
    /// Its code records its effects.
    Recorded,
}

fn rule_of(name: &str) -> Rule {
    match name {
        "append"
        | "setrange"
        | "setbit"
        | "bitfield"
        | "rename"
        | "renamenx"
        | "copy"
        | "move"
        | "lset"
        | "linsert"
        | "ltrim"
        | "sadd"
        | "srem"
        | "smove"
        | "sinterstore"
        | "sunionstore"
        | "sdiffstore"
        | "zrem"
        | "hset"
        | "hmset"
        | "hsetnx"
        | "hdel"
        | "xdel"
        | "xack"
        | "xgroup|destroy"
        | "xgroup|createconsumer"
        | "xgroup|delconsumer" => Rule::Repeat,
        "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" | "getex" => Rule::Lifetime,
        "lpush" | "rpush" | "lpushx" | "rpushx" | "lpop" | "rpop" | "blpop" | "brpop" | "lmpop"
        | "blmpop" | "rpoplpush" | "brpoplpush" | "lmove" | "blmove" | "lrem" | "spop" | "pfadd" | "zadd"
        | "zincrby" | "geoadd" | "zpopmin" | "zpopmax" | "bzpopmin" | "bzpopmax" | "zmpop" | "bzmpop"
        | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex" | "hincrby" | "hincrbyfloat"
        | "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "hgetdel" | "hgetex"
        | "hsetex" | "xadd" | "xtrim" | "xdelex" | "xackdel" | "xreadgroup" | "xclaim" | "xautoclaim"
        | "xgroup|create" | "xgroup|setid" => Rule::Recorded,
        _ => Rule::Copy,
    }
}

/// Records the effects of a command that has just run. `has_effect` is false if it failed without reporting a change.
pub(crate) fn replicate_command(cx: &mut Context<'_>, spec: &Spec, args: &[&[u8]], has_effect: bool) {
    let touched = cx.effects.recorder.take_touched();
    if touched.is_empty() || !has_effect {
        return;
    }
    match rule_of(spec.name) {
        Rule::Copy => touched.iter().for_each(|(db, key)| cx.replicate_value(*db, key)),
        Rule::Lifetime => touched.iter().for_each(|(db, key)| cx.replicate_lifetime(*db, key)),
        Rule::Repeat => cx.replicate(args),
        Rule::Recorded => {}
    }
    // A hash goes with its last live field, and a follower would keep it for its expired ones.
    if spec.group == "hash" && cx.entry(args[1]).is_none() {
        cx.replicate(&[b"DEL", args[1]]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::flag;

    /// These replace their keys or change none, so a copy costs about what they do. `XSETID` is rare.
    const COPIED: &str = "set setnx setex psetex mset msetnx msetex getset getdel incr decr incrby decrby incrbyfloat delifeq \
        delex bitop pfmerge zrangestore zunionstore zinterstore zdiffstore geosearchstore georadius georadiusbymember \
        xsetid del unlink sort restore";

    #[test]
    fn no_command_that_edits_a_collection_is_left_to_a_copy() {
        let writes =
            crate::table().specs().iter().filter(|it| it.has(flag::WRITE) && it.keys != crate::Keys::None);
        let mut copied = Vec::from_iter(writes.map(|it| it.name).filter(|it| rule_of(it) == Rule::Copy));
        let mut expected = Vec::from_iter(COPIED.split(' '));
        copied.sort_unstable();
        expected.sort_unstable();
        assert_eq!(copied, expected);
    }
}
