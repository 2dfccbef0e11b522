//! Tells the other members while this one is short of disk, so that they stop adding to the keyspaces that it holds.
//!
//! That gives deletes and moves the time to make room. If the shortage lasts, the member is *spared*: all members accept writes again, as long as
//! each of its groups has a quorum of members that are in sync and have room. If its disk then fills, it withdraws.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use budget::{Resource, disk, memory};
use futures_util::future::ready;
use keyspaces::{DEFAULT, Keyspaces, SYSTEM};
use rpc::{Codec, Method};
use serving::supervise;
use types::NodeId;
use types::sync::lock;

use crate::Context;

const INTERVAL: Duration = Duration::from_millis(250);

/// With less room than this, a fast writer could fill the disk between two ordinary looks.
const NEAR_BYTES: u64 = 256 << 20;
const NEAR_INTERVAL: Duration = Duration::from_millis(20);

/// The others forget a shortage that is not repeated.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
const TELL_TIMEOUT: Duration = Duration::from_millis(200);

/// A member whose disk has been full for this long has nothing left to protect, and lets the others go on without it.
const FULL_TIME: Duration = Duration::from_secs(5);

/// A member that has been short for this long is spared, unless `--replace-dead-after` is 0.
const SHORT_TIME: Duration = Duration::from_secs(10);

/// Another member counts as short for this long after it last said so.
const HEARD_FOR: Duration = Duration::from_secs(4);

/// An eventual keyspace with fewer replicas needs each of them.
const RING_REPLICAS_MIN: u32 = 3;

/// A member's name, its free bytes, and the keyspaces that it has no room for.
const SHORTAGE: Method<(String, u64, Vec<String>), ()> =
    Method::new("disk.shortage", Codec::JSON, Codec::EMPTY);

/// The id of a member that is short, whether or not it is spared.
const STILL_SHORT: Method<u64, ()> = Method::new("disk.short", Codec::JSON, Codec::EMPTY);

/// When each other member last said that it is short.
#[derive(Clone, Default)]
struct ShortMembers(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

/// Under BFT nothing is exchanged: a lie could stop all writes.
pub(crate) fn start(context: &Context) {
    if context.keyspaces.default_store().trusts_peers() {
        context.host.serve_peers(&SHORTAGE, |(member, free_bytes, keyspaces)| {
            disk::hear(member, free_bytes, keyspaces);
            ready(Ok(()))
        });
        let others = ShortMembers::default();
        let heard = others.clone();
        context.host.serve_peers(&STILL_SHORT, move |member| {
            lock(&heard.0).insert(NodeId(member), Instant::now());
            ready(Ok(()))
        });
        let state = (context.clone(), others);
        context.host.spawn(supervise("disk reports", state, |(context, others)| report(context, others)));
    }
}

async fn report(Context { host, keyspaces, config, .. }: Context, others: ShortMembers) {
    let (mut told, mut told_at) = (Vec::new(), Instant::now());
    let mut had_room_at = Instant::now();
    let mut short_since: Option<Instant> = None;
    let mut repeat_at = Instant::now();
    loop {
        disk::set_pending(keyspaces.unwritten_bytes());
        if !disk::is_full() {
            had_room_at = Instant::now();
        }
        let mut short = short_keyspaces(&keyspaces);
        let is_short = !short.is_empty();
        short_since = is_short.then(|| short_since.unwrap_or_else(Instant::now));
        if is_short && Instant::now() >= repeat_at {
            host.ask_peers(&STILL_SHORT, &host.member_id(), TELL_TIMEOUT).await;
            repeat_at = Instant::now() + REPEAT_INTERVAL;
        }
        let is_spared = short_since.is_some_and(|since| since.elapsed() >= SHORT_TIME)
            && keyspaces.replace_dead_after().is_some()
            && others.can_do_without_this_one(&keyspaces);
        sim_hooks::planted!(ShortDiskStopsAll => let is_spared = false);
        if disk::set_spared(is_spared) && is_spared {
            tracing::warn!("the disk stays nearly full: the members accept writes again, which may fill it");
        }
        if is_spared || had_room_at.elapsed() >= FULL_TIME {
            short.clear();
        }
        // A member with room says nothing, so that an idle cluster stays silent.
        if short != told || (!short.is_empty() && told_at.elapsed() >= REPEAT_INTERVAL) {
            let notice =
                (config.members.name.clone(), disk::space().map_or(0, |space| space.free_bytes), short);
            host.ask_peers(&SHORTAGE, &notice, TELL_TIMEOUT).await; // one that is lost is repeated, or expires
            (told, told_at) = (notice.2, Instant::now());
        }
        tokio::time::sleep(if disk::shortage(NEAR_BYTES).is_some() { NEAR_INTERVAL } else { INTERVAL }).await;
    }
}

impl ShortMembers {
    fn can_do_without_this_one(&self, keyspaces: &Keyspaces) -> bool {
        let mut short = lock(&self.0);
        short.retain(|_, at| at.elapsed() < HEARD_FOR);
        let default = keyspaces.default_store();
        let has_room = |member: NodeId| member != default.id() && !short.contains_key(&member);
        let has_quorum = |node: &node::Handle| {
            let (voters, quorum) = node.voters();
            voters.into_iter().filter(|voter| has_room(*voter) && node.is_in_sync(*voter)).count() >= quorum
        };
        // Any two members of a ring share some keys.
        let is_fit =
            |member: &NodeId| *member == default.id() || has_room(*member) && default.is_in_sync(*member);
        let ring_can = |keyspace: &keyspaces::Keyspace| {
            let ring = keyspace.ring.as_ref().filter(|ring| ring.hosts.contains(&default.id()));
            ring.is_none_or(|ring| {
                keyspace.replicas >= Some(RING_REPLICAS_MIN) && ring.hosts.iter().all(is_fit)
            })
        };
        keyspaces.groups().iter().all(|group| has_quorum(&group.node))
            && keyspaces.catalog().keyspaces().iter().all(ring_can)
    }
}

/// The keyspaces with a replica here for whose growth this member has no room.
fn short_keyspaces(keyspaces: &Keyspaces) -> Vec<String> {
    let (is_short, is_nearly_full, in_memory) =
        (disk::shortage(0).is_some(), disk::essential_shortage().is_some(), memory::shortages());
    if !is_short && in_memory.is_empty() {
        return Vec::new();
    }
    let mut names: BTreeSet<_> = keyspaces.replicas().into_iter().map(|replica| replica.keyspace).collect();
    let catalog = keyspaces.catalog();
    names.retain(|name| match name.as_str() {
        DEFAULT | SYSTEM => is_nearly_full,
        _ if catalog.keyspace(name).is_some_and(|keyspace| keyspace.is_memory_only()) => false,
        _ => is_short || in_memory.get(name).is_some_and(|shortage| shortage.resource == Resource::Disk),
    });
    names.into_iter().collect()
}
