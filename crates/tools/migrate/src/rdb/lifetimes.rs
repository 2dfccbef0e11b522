//! Turns the lifetimes that Redis 6 replicates into expiry times. Later versions do that themselves.

use redis_machine::args::{Keyword, is};
use redis_machine::{Commands, parse_i64};

/// How far an expiry time that was computed from a lifetime may be off.
pub(super) const TOLERANCE_MS: u64 = 2_000;

/// The command `args`, with any lifetime in it counted from `now_ms`.
pub(super) fn with_expiry_time(args: &[&[u8]], now_ms: i64) -> Commands {
    let mut command = Commands::default();
    let Some((at, unit_ms)) = lifetime_in(args) else {
        command.push(args);
        return command;
    };
    let time = parse_i64(args[at]).unwrap_or(0).saturating_mul(unit_ms).saturating_add(now_ms).to_string();
    let (mut args, name): (Vec<&[u8]>, _) = (args.to_vec(), Keyword::new(args[0]));
    args[at] = time.as_bytes();
    match name.as_str() {
        "expire" | "pexpire" => args[0] = b"pexpireat",
        "setex" | "psetex" => args = vec![b"set", args[1], args[3], b"pxat", args[2]],
        "restore" => args.push(b"absttl"),
        _ => args[at - 1] = b"pxat",
    }
    command.push(&args);
    command
}

/// The position of a command's lifetime, and its unit.
fn lifetime_in(args: &[&[u8]]) -> Option<(usize, i64)> {
    let option_from = |first: usize| {
        let at = first
            + args.get(first..args.len() - 1)?.iter().position(|word| is(word, "ex") || is(word, "px"))?;
        Some((at + 1, if is(args[at], "ex") { 1000 } else { 1 }))
    };
    match (Keyword::new(args[0]).as_str(), args.len()) {
        ("expire", 3..) | ("setex", 4) => Some((2, 1000)),
        ("pexpire", 3..) | ("psetex", 4) => Some((2, 1)),
        ("restore", 4..) if args[2] != b"0" && !args[4..].iter().any(|word| is(word, "absttl")) => {
            Some((2, 1))
        }
        ("set", _) => option_from(3),
        ("getex", _) => option_from(2),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_lifetime_becomes_a_time() {
        for (given, expected) in [
            ("SET k ex NX PX 5", "SET k ex NX pxat 1005"),
            ("set k v ex 5", "set k v pxat 6000"),
            ("SET k px", "SET k px"),
            ("SET k v PXAT 7", "SET k v PXAT 7"),
            ("SETEX k 5 v", "set k v pxat 6000"),
            ("PSETEX k 5 v", "set k v pxat 1005"),
            ("EXPIRE k 5", "pexpireat k 6000"),
            ("PEXPIRE k 5", "pexpireat k 1005"),
            ("GETEX k EX 5", "GETEX k pxat 6000"),
            ("RESTORE k 5 dump REPLACE", "RESTORE k 1005 dump REPLACE absttl"),
            ("RESTORE k 0 dump", "RESTORE k 0 dump"),
            ("RESTORE k 5 dump ABSTTL", "RESTORE k 5 dump ABSTTL"),
        ] {
            let (command, mut args) =
                (with_expiry_time(&Vec::from_iter(given.split(' ').map(str::as_bytes)), 1000), Vec::new());
            command.cursor().read(&mut args);
            assert_eq!(args.join(&b' '), expected.as_bytes());
        }
    }
}
