//! Parses the classic text commands.

use bytes::Bytes;
use redis_machine::memcached::{Action, Count, Delete, Expiry, Get, Mode, Store};

use super::reply::Format;
use super::request::{
    BAD_FORMAT, Parsed, Request, UNKNOWN, Upload, client_flags, expiry, key, length, number, say,
};
use crate::command::{Command, VERSION};

pub(super) const BAD_EXPIRY: &str = "CLIENT_ERROR invalid exptime argument";
/// memcached's bounds of `cache_memlimit`.
const MEMORY_MIB: std::ops::RangeInclusive<u32> = 8..=1_000_000_000;
/// memcached's numbers for them.
const SLAB_CLASSES: std::ops::Range<i64> = 1..64;

pub(super) fn parse(name: &[u8], args: &[Bytes]) -> Parsed {
    match (name, args) {
        (b"stats", _) => Ok(Request::Ready(vec![Command::Stats(
            args.first().cloned().unwrap_or_default(),
            Format::Silent,
        )])),
        (b"lru_crawler", [word, classes]) if word == "metadump" => dump(classes),
        (b"version", _) => Ok(Request::Ready(vec![say(&format!("VERSION {VERSION}"))])),
        (b"quit", _) => Ok(Request::Ready(vec![Command::Close])),
        // A key may be called "noreply".
        (b"delete", [_]) => parse_change(name, args, false),
        (_, [args @ .., last]) if last == "noreply" => Ok(silenced(parse_change(name, args, true))),
        _ => parse_change(name, args, false),
    }
}

/// There are no slabs, so class 1 has every item.
fn dump(classes: &[u8]) -> Parsed {
    let mut has_items = matches!(classes, b"all" | b"hash");
    if !has_items {
        for class in classes.split(|byte| *byte == b',') {
            let class = redis_machine::parse_i64(class).filter(|class| SLAB_CLASSES.contains(class));
            has_items |= class.ok_or("BADCLASS invalid class id")? == 1;
        }
    }
    Ok(Request::Ready(vec![if has_items { Command::Dump(Format::Silent) } else { say("END") }]))
}

/// With `noreply` a client reads nothing, so even an error would put it out of step.
fn silenced(parsed: Parsed) -> Request {
    match parsed {
        Ok(request) => request,
        Err(UNKNOWN) => Request::Refused { message: UNKNOWN, skip: 0 },
        Err(_) => Request::Ready(Vec::new()),
    }
}

fn parse_change(name: &[u8], args: &[Bytes], is_silent: bool) -> Parsed {
    let format = |done| if is_silent { Format::Silent } else { Format::Word(done) };
    let everything = |action| Request::run(Bytes::new(), action, format("OK"));
    match (name, args) {
        (b"set", [_, _, _, _]) | (b"cas", [_, _, _, _, _]) => store(Mode::Set, args, format("STORED")),
        (b"add", [_, _, _, _]) => store(Mode::Add, args, format("STORED")),
        (b"replace", [_, _, _, _]) => store(Mode::Replace, args, format("STORED")),
        (b"append", [_, _, _, _]) => store(Mode::Append, args, format("STORED")),
        (b"prepend", [_, _, _, _]) => store(Mode::Prepend, args, format("STORED")),
        (b"delete", [_, hold_time]) if hold_time != "0" => {
            Err("CLIENT_ERROR bad command line format.  Usage: delete <key> [noreply]")
        }
        (b"delete", [word] | [word, _]) => {
            Ok(Request::run(key(word)?, Action::Delete(Delete::default()), format("DELETED")))
        }
        (b"touch", [word, lifetime]) => {
            let get = Get { touch: Some(expiry(lifetime, BAD_EXPIRY)?), ..Get::default() };
            Ok(Request::run(key(word)?, Action::Get(get), format("TOUCHED")))
        }
        (b"incr" | b"decr", [word, delta]) => {
            let delta = number(delta, "CLIENT_ERROR invalid numeric delta argument")?;
            let count = Count { is_decrement: name == b"decr", delta, ..Count::default() };
            Ok(Request::run(
                key(word)?,
                Action::Count(count),
                if is_silent { Format::Silent } else { Format::Number },
            ))
        }
        (b"flush_all", []) => Ok(everything(Action::Flush(Expiry(0)))),
        (b"flush_all", [delay]) => Ok(everything(Action::Flush(expiry(delay, BAD_EXPIRY)?))),
        (b"cache_memlimit", [mib]) => match number(mib, BAD_FORMAT)? {
            mib if MEMORY_MIB.contains(&mib) => Ok(everything(Action::LimitMemory(mib))),
            _ => Err("CLIENT_ERROR the limit must be 8 to 1000000000 megabytes"),
        },
        (b"verbosity", [] | [_]) if is_silent => Ok(Request::Ready(Vec::new())),
        (b"verbosity", [level]) => number::<u32>(level, BAD_FORMAT).map(|_| Request::Ready(vec![say("OK")])),
        _ => Err(UNKNOWN),
    }
}

/// `KEY FLAGS EXPIRY LENGTH [CAS]`.
fn store(mode: Mode, args: &[Bytes], format: Format) -> Parsed {
    let len = length(&args[3])?;
    let upload = || {
        let flags = client_flags(&args[1])?;
        let expiry = expiry(&args[2], BAD_FORMAT)?;
        let cas = args.get(4).map(|cas| number(cas, BAD_FORMAT)).transpose()?;
        let store = Store { mode, value: Bytes::new(), flags, expiry, cas, invalidates: false };
        Ok(Upload { key: key(&args[0])?, store, len, format })
    };
    Ok(Request::upload(len, upload()))
}
