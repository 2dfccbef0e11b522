//! `SCAN` and `KEYS` in a Redis Cluster. A client asks each primary in turn, while leaders change and slots move.
//!
//! A member lists slots, and not shards: those of which the client may take it for the primary. It reads each slot from the shard that
//! owns it at that moment. A slot that has moved is listed by its old primary until the catalog records the move, and then by its new one.
//! Both list it only for a client that may have asked the new one too early, or may not know of it.
//!
//! A shard keeps its keys in the order of their slots, so one cursor is valid in all shards and on all members.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use redis_machine::reshard::{SlotRange, SlotSet};
use redis_machine::{Commands, Error, Output, SLOT_SHIFT, SLOTS, parse_i64, slot_of};
use redis_store::Mode;
use sim_hooks::{planted, reached};
use types::sync::lock;

use crate::batches::{Failure, execute};
use crate::hub::Hub;
use crate::moves::{PAUSE_MAX, WAIT_MAX};
use crate::past_leaders::CLIENT_MAP_AGE_MAX;
use crate::reply_elements::elements;
use crate::session::Session;
use crate::sharded::{Attempt, rounds, run_round, split_header};
use crate::shards::Shards;

/// How long a client may take to send `KEYS` to all primaries, during a reshard. Unlike `SCAN`, its reply has no duplicates in Redis,
/// so this is short.
const KEYS_SPREAD_MAX: Duration = Duration::from_secs(2);

/// The slots that reshards have taken from this member's shards.
#[derive(Default)]
pub(crate) struct GivenSlots {
    /// Each with the time at which this member learned of that. The latest are last.
    slots: Mutex<Vec<(SlotSet, Instant)>>,
    reshard_ended_at: Mutex<Option<Instant>>,
}

/// The keys of a reply that is being put together.
#[derive(Default)]
struct Listed {
    count: usize,
    bytes: Vec<u8>,
}

impl GivenSlots {
    /// Records the moves between two layouts.
    pub(crate) fn note(&self, hub: &Hub, old: &Shards, new: &Shards) {
        // A keyspace that was emptied has other groups, and no slot has moved.
        if !new.shares(0, old) {
            return;
        }
        let now = Instant::now();
        if old.layout.is_moving() && !new.layout.is_moving() {
            *lock(&self.reshard_ended_at) = Some(now);
        }
        let mut given = SlotSet::default();
        for transfer in old.layout.map.transfers(&new.layout.map) {
            if hub.is_primary(old, transfer.source) || was_primary(hub, old, transfer.source, now) {
                given.insert(transfer.slots);
            }
        }
        if !given.is_empty() {
            // Each slot is kept once, which bounds the list.
            let mut all = lock(&self.slots);
            all.iter_mut().for_each(|(slots, _)| *slots = slots.without(&given));
            all.retain(|(slots, _)| !slots.is_empty());
            all.push((given, now));
        }
    }
}

/// The slots of which the client may take this member for the primary. That includes those which a reshard has taken away since the
/// client connected. If it has met a reshard, that also includes those of up to `before` earlier, since the client may have asked
/// another primary first. A client that connects after a reshard gets no duplicates.
pub(crate) fn covered_slots(session: &Session, before: Duration) -> SlotSet {
    let Session { hub, shards, .. } = session;
    if shards.count() == 1 {
        return SlotRange::ALL.into();
    }
    let connected = session.client.connected;
    let has_met_reshard = shards.layout.is_moving()
        || lock(&hub.given_slots.reshard_ended_at).is_some_and(|end| connected < end);
    let before = if has_met_reshard { before } else { Duration::ZERO };
    let mut covered = SlotSet::default();
    let mut add = |slots: &SlotSet| slots.ranges().iter().for_each(|range| covered.insert(*range));
    for shard in 0..shards.count() {
        if hub.is_primary(shards, shard) || was_primary(hub, shards, shard, connected) {
            add(&shards.layout.map.slots_of(shard));
        }
    }
    for (slots, _) in lock(&hub.given_slots.slots).iter().rev().take_while(|(_, at)| *at + before > connected)
    {
        add(slots);
    }
    covered
}

/// Whether a client may still take this member for a shard's primary. Nothing tells it otherwise while it names no key, so it
/// would miss the shard. A former primary of Redis still has its keys, too.
fn was_primary(hub: &Hub, shards: &Shards, shard: usize, connected: Instant) -> bool {
    planted!(ScanMissesMovedShard => return false);
    hub.past_leaders.includes(shards.link(shard).group(), hub.member(), connected)
}

pub(crate) async fn keys(session: &Session, args: &[&[u8]], out: &mut Output) -> Result<Attempt, Failure> {
    let layout = &session.shards.layout;
    let covered = covered_slots(session, KEYS_SPREAD_MAX);
    let covered_in = |shard| layout.map.slots_of(shard).intersection(&covered);
    let shards = Vec::from_iter((0..session.shards.count()).filter(|shard| !covered_in(*shard).is_empty()));
    let mut commands = Commands::default();
    commands.push(args);
    let mut listed = Listed::default();
    let mut missing = covered.clone();
    for round in rounds(&shards) {
        for (&shard, outcome) in round.iter().zip(run_round(session, round, &commands, Mode::Read).await) {
            let outcome = outcome?;
            if outcome.refusal.is_some() {
                return Ok(Attempt::Outdated);
            }
            if !outcome.replies.starts_with(b"*") {
                out.bytes = outcome.replies;
                return Ok(Attempt::Answered);
            }
            let slots = still_owned(session, shard, covered_in(shard)).await?;
            if !layout.is_moving() && slots == layout.map.slots_of(shard) {
                listed.add_all(&outcome.replies);
            } else {
                listed.add(&outcome.replies, &slots);
            }
            missing = missing.without(&slots);
        }
    }
    while let Some(first) = missing.ranges().first() {
        let Some((owned, reply)) = read_moved(session, first.start.into(), &mut commands.clone()).await?
        else {
            return Ok(Attempt::Outdated);
        };
        if !reply.starts_with(b"*") {
            out.bytes = reply;
            return Ok(Attempt::Answered);
        }
        listed.add(&reply, &missing.intersection(&owned));
        missing = missing.without(&owned);
    }
    listed.write(out);
    Ok(Attempt::Answered)
}

/// One page covers consecutive slots of one shard.
pub(crate) async fn scan(session: &Session, args: &[&[u8]], out: &mut Output) -> Result<Attempt, Failure> {
    let Some(cursor) = parse_i64(args[1]).filter(|cursor| *cursor >= 0) else {
        out.error(&Error::new("invalid cursor"));
        return Ok(Attempt::Answered);
    };
    // A larger cursor is one of release 0.8.0, and names a shard. Beginning again misses no key.
    let cursor = u32::try_from(cursor).unwrap_or(0);
    let covered = covered_slots(session, CLIENT_MAP_AGE_MAX);
    let Some(slot) = first_from(&covered, (cursor >> SLOT_SHIFT) as usize) else {
        out.array(2);
        out.field("0").array(0);
        return Ok(Attempt::Answered);
    };
    let position = cursor.max((slot as u32) << SLOT_SHIFT).to_string();
    let mut commands = Commands::default();
    commands.push(&[&[args[0], position.as_bytes()], &args[2..]].concat());

    let shard = session.shards.of_slot(slot);
    let Some(mut reply) = read(session, shard, &mut commands.clone()).await? else {
        return Ok(Attempt::Outdated);
    };
    let mut owned = still_owned(session, shard, session.shards.layout.map.slots_of(shard)).await?;
    if !owned.contains(slot) {
        let Some(moved) = read_moved(session, slot, &mut commands).await? else {
            return Ok(Attempt::Outdated);
        };
        (owned, reply) = moved;
    }
    let parts = Vec::from_iter(elements(&reply));
    let [next, keys] = parts[..] else {
        out.bytes = reply;
        return Ok(Attempt::Answered);
    };
    let page = owned.intersection(&covered).ranges().iter().copied().find(|range| range.contains(slot));
    let page = page.expect("the slot is owned and covered");
    let next = match parse_i64(text_of(next)) {
        Some(next @ 1..) if page.contains((next >> SLOT_SHIFT) as usize) => next as usize,
        _ => first_from(&covered, page.end.into()).map_or(0, |slot| slot << SLOT_SHIFT),
    };
    let mut listed = Listed::default();
    listed.add(keys, &page.into());
    out.array(2);
    out.field(&next.to_string());
    listed.write(out);
    Ok(Attempt::Answered)
}

/// `None` if the shard refuses this layout.
async fn read(session: &Session, shard: usize, commands: &mut Commands) -> Result<Option<Vec<u8>>, Failure> {
    let outcome = execute(session, shard, commands, Mode::Read).await?;
    Ok(outcome.refusal.is_none().then_some(outcome.replies))
}

/// Those of `slots` that `shard` has not given up. A slot moves once in a reshard, so a read that came before this call has seen them.
async fn still_owned(session: &Session, shard: usize, slots: SlotSet) -> Result<SlotSet, Failure> {
    planted!(ScanMissesMovingSlots => return Ok(slots));
    let reshard = session.shards.layout.reshard.as_ref().filter(|reshard| reshard.is_prepared);
    if reshard.is_none_or(|reshard| slots.without(&reshard.wanted.slots_of(shard)).is_empty()) {
        return Ok(slots);
    }
    Ok(slots.intersection(&session.shards.link(shard).owned_slots().await?))
}

/// Waits until a slot that its source has given up arrives, and then reads its new shard. Returns the slots that this shard owned
/// before the read, and the reply. `None` if the slot does not arrive in time.
async fn read_moved(
    session: &Session,
    slot: usize,
    commands: &mut Commands,
) -> Result<Option<(SlotSet, Vec<u8>)>, Failure> {
    reached!("a listing follows a slot to its new shard");
    let target = session.shards.layout.destination(slot);
    let started = Instant::now();
    while started.elapsed() < WAIT_MAX {
        let owned = session.shards.link(target).owned_slots().await?;
        if owned.contains(slot) {
            return Ok(read(session, target, commands).await?.map(|reply| (owned, reply)));
        }
        tokio::time::sleep(PAUSE_MAX).await;
    }
    Ok(None)
}

/// The first of `slots` that is not below `start`.
fn first_from(slots: &SlotSet, start: usize) -> Option<usize> {
    let later = slots.intersection(&SlotRange::from(start..SLOTS).into());
    later.ranges().first().map(|range| range.start.into())
}

/// The text of a bulk string.
fn text_of(bulk: &[u8]) -> &[u8] {
    let (len, rest) = split_header(bulk);
    rest.get(..len as usize).unwrap_or_default()
}

impl Listed {
    /// Adds the keys of an array that are in `slots`.
    fn add(&mut self, array: &[u8], slots: &SlotSet) {
        for key in elements(array).filter(|key| slots.contains(slot_of(text_of(key)))) {
            self.count += 1;
            self.bytes.extend_from_slice(key);
        }
    }

    fn add_all(&mut self, array: &[u8]) {
        let (count, keys) = split_header(array);
        self.count += count as usize;
        self.bytes.extend_from_slice(keys);
    }

    fn write(mut self, out: &mut Output) {
        out.array(self.count);
        out.bytes.append(&mut self.bytes);
    }
}
