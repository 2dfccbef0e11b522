//! Tells the other members while this one is short of disk, so that they stop adding to the keyspaces that it holds.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use budget::{Resource, disk, memory};
use futures_util::future::ready;
use keyspaces::{DEFAULT, Keyspaces, SYSTEM};
use rpc::{Codec, Method};
use serving::supervise;

use crate::Context;

const INTERVAL: Duration = Duration::from_millis(250);

/// With less room than this, a fast writer could fill the disk between two ordinary looks.
const NEAR_BYTES: u64 = 256 << 20;
const NEAR_INTERVAL: Duration = Duration::from_millis(20);

/// The others forget a shortage that is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
const TELL_TIMEOUT: Duration = Duration::from_millis(200);

/// A member whose disk has been full for this long cannot be spared any more, and lets the others go on without it.
const FULL_TIME: Duration = Duration::from_secs(5);

/// A member's name, its free bytes, and the keyspaces that it has no room for. An earlier release declines it.
const SHORTAGE: Method<(String, u64, Vec<String>), ()> =
    Method::new("disk.shortage", Codec::JSON, Codec::EMPTY);

/// Under BFT nothing is exchanged: a lie could stop all writes.
pub(crate) fn start(context: &Context) {
    if context.keyspaces.default_store().trusts_peers() {
        context.host.serve_peers(&SHORTAGE, |(member, free_bytes, keyspaces)| {
            disk::hear(member, free_bytes, keyspaces);
            ready(Some(()))
        });
        context.host.spawn(supervise("disk reports", context.clone(), report));
    }
}

async fn report(Context { host, keyspaces, config, .. }: Context) {
    let (mut told, mut told_at) = (Vec::new(), Instant::now());
    let mut had_room_at = Instant::now();
    loop {
        disk::set_pending(keyspaces.unwritten_bytes());
        if !disk::is_full() {
            had_room_at = Instant::now();
        }
        let short = if had_room_at.elapsed() < FULL_TIME { short_keyspaces(&keyspaces) } else { Vec::new() };
        // A member with room says nothing, so that an idle cluster stays silent.
        if host.rpc().is_enabled()
            && (short != told || !short.is_empty() && told_at.elapsed() >= REPEAT_INTERVAL)
        {
            let notice =
                (config.members.name.clone(), disk::space().map_or(0, |space| space.free_bytes), short);
            host.ask_peers(&SHORTAGE, &notice, TELL_TIMEOUT).await; // one that is lost is repeated, or expires
            (told, told_at) = (notice.2, Instant::now());
        }
        tokio::time::sleep(if disk::shortage(NEAR_BYTES).is_some() { NEAR_INTERVAL } else { INTERVAL }).await;
    }
}

/// The keyspaces with a replica here whose growth this member refuses to its own clients.
fn short_keyspaces(keyspaces: &Keyspaces) -> Vec<String> {
    let (is_short, is_nearly_full, in_memory) =
        (disk::shortage(0).is_some(), disk::essential_shortage().is_some(), memory::shortages());
    if !is_short && in_memory.is_empty() {
        return Vec::new();
    }
    let mut names: BTreeSet<_> = keyspaces.replicas().into_iter().map(|replica| replica.keyspace).collect();
    names.retain(|name| match name.as_str() {
        DEFAULT | SYSTEM => is_nearly_full,
        _ => is_short || in_memory.get(name).is_some_and(|shortage| shortage.resource == Resource::Disk),
    });
    names.into_iter().collect()
}
