//! Redis' commands for persistence. The replicated log has always done their work already, unless the keyspace has no files.

use redis_machine::args::{integer, is};
use redis_machine::{Error, Output, Result};
use redis_store::{RedisModel, unix_ms};

use crate::hub::Hub;

/// Why a keyspace without files refuses to save.
pub(super) const NO_FILES: &str =
    "this keyspace has the durability none, and writes no files; use `althing snapshot save` for a copy";

/// The keyspace's option `durability`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// A write is answered once it is on the disks of a majority.
    Disk,
    /// It is written to the log, but its answer waits for no disk.
    Memory,
    /// There are no files.
    None,
}

impl Durability {
    pub(super) fn of(hub: &Hub) -> Durability {
        let catalog = hub.keyspaces.catalog();
        let option = catalog.keyspace(&hub.name).and_then(|it| it.options.get(RedisModel::DURABILITY_OPTION));
        match option.map(String::as_str) {
            Some("none") => Durability::None,
            Some("memory") => Durability::Memory,
            _ => Durability::Disk,
        }
    }
}

/// Seconds since 1970. As Redis does, a keyspace that has never saved gives the time of its start.
pub(super) fn last_save_time(hub: &Hub, durability: Durability) -> i64 {
    let saved_ms =
        if durability == Durability::None { hub.origin.incarnation.cast_signed() } else { unix_ms() };
    saved_ms / 1000
}

pub(super) fn run(hub: &Hub, name: &str, args: &[&[u8]], out: &mut Output) -> Result {
    let durability = Durability::of(hub);
    match (name, &args[1..]) {
        ("waitaof", _) => wait_for_disks(hub, durability == Durability::Disk, args, out)?,
        ("lastsave", _) => out.integer(last_save_time(hub, durability)),
        ("bgsave", [word, rest @ ..]) if !is(word, "schedule") || !rest.is_empty() => {
            return Err(Error::SYNTAX);
        }
        _ if durability == Durability::None => return Err(Error::new(NO_FILES)),
        ("bgsave", _) => out.status("Background saving started"),
        ("bgrewriteaof", _) => out.status("Background append only file rewriting started"),
        _ => out.ok(),
    }
    Ok(())
}

/// If the keyspace `syncs`, every acknowledged write is on the disks of a majority already.
fn wait_for_disks(hub: &Hub, syncs: bool, args: &[&[u8]], out: &mut Output) -> Result {
    let (local, _replicas) = (integer(args[1])?, integer(args[2])?);
    if integer(args[3])? < 0 {
        return Err(Error::new("timeout is negative"));
    }
    if local > 0 && !syncs {
        return Err(Error::new("WAITAOF cannot be used when numlocal is set but appendonly is disabled."));
    }
    out.array(2);
    out.flag(syncs);
    out.count(if syncs { hub.shards().link(0).leadership().voters as usize / 2 } else { 0 });
    Ok(())
}
