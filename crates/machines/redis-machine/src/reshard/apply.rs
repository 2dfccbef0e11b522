//! Applies the steps of a reshard to a shard's keys and clients.

use bytes::Bytes;
use state_machine::Feature;
use types::Reader;

use super::ownership::{ChunkOrder, Ownership};
use super::slot_set::{SlotRange, SlotSet};
use super::step::{Chunk, Report, Step};
use crate::clients::Waiter;
use crate::context::Context;
use crate::execute::execute;
use crate::output::Output;
use crate::request::{ClientId, Commands, EventKind};
use crate::slot::slot_of;
use crate::snapshot::{Assembly, Piece};
use crate::state::State;
use crate::store::Database;

/// A step that seeds a shard ends with the first command that reaches this size.
const SEED_BYTES: usize = 1 << 20;

pub(crate) fn apply(cx: &mut Context<'_>, step: &Step) -> Report {
    let is_accepted = match (step, &mut cx.state.ownership) {
        (Step::Inspect, _) | (Step::Seed(_), Some(_)) => true,
        (Step::Seed(commands), None) => seed(cx, commands),
        (Step::Assign { epoch, slots }, None) => assign(cx.state, *epoch, slots),
        (Step::Assign { epoch, .. }, Some(ownership)) => {
            ownership.epoch = ownership.epoch.max(*epoch);
            true
        }
        (Step::Share(share), _) => {
            let is_known = cx.state.version().has(Feature::ElasticShards);
            is_known.then(|| cx.state.memory_share = *share).is_some()
        }
        (_, None) => false,
        (Step::Surrender(attempt), Some(ownership)) => {
            let is_accepted = cx.at.has(Feature::RepairableReshards) && ownership.surrender(*attempt);
            is_accepted.then(|| hide_keys(cx.state, attempt.slots)).is_some()
        }
        (Step::Release(attempt), Some(ownership)) if ownership.has_surrendered() => {
            ownership.release(*attempt).then(|| cx.state.staged = Database::default()).is_some()
        }
        (Step::Freeze { epoch, slots }, Some(ownership)) => {
            ownership.freeze(*epoch, *slots).then(|| dismiss_clients(cx, *slots)).is_some()
        }
        (Step::Load(chunk), Some(ownership)) => load(ownership, &mut cx.state.staged, chunk).is_some(),
        (Step::Release(attempt), Some(ownership)) => {
            ownership.release(*attempt).then(|| cx.state.databases[0].remove_slots(attempt.slots)).is_some()
        }
        (Step::Activate { attempt, now_ms }, Some(ownership)) => {
            ownership.activate(*attempt).then(|| adopt_staged(cx.state, *now_ms)).is_some()
        }
    };
    if is_accepted && matches!(step, Step::Surrender(_) | Step::Release(_) | Step::Activate { .. }) {
        // Followers keep what they have. In the streams of two shards, a removal could overtake its copy.
        cx.effects.recorder.interrupt();
    }
    cx.state.ownership.as_ref().unwrap_or(&Ownership::default()).report(is_accepted, cx.state.now_ms)
}

/// The steps that give a new shard what all shards have in common.
pub(crate) fn seed_steps(state: &State) -> Vec<Step> {
    let (mut steps, mut commands) = (Vec::new(), Commands::default());
    let mut push = |args: &[&[u8]]| {
        commands.push(args);
        if commands.size() >= SEED_BYTES {
            steps.push(Step::Seed(std::mem::take(&mut commands)));
        }
    };
    state.libraries().values().for_each(|library| push(&[b"function", b"load", b"replace", &library.code]));
    state.scripts.bodies().for_each(|body| push(&[b"script", b"load", body]));
    state
        .settings
        .changed()
        .for_each(|(name, value)| push(&[b"config", b"set", name.as_bytes(), value.as_bytes()]));
    steps.push(Step::Seed(commands));
    steps
}

fn seed(cx: &mut Context<'_>, commands: &Commands) -> bool {
    let (mut cursor, mut args) = (commands.cursor(), Vec::new());
    while cursor.read(&mut args) {
        let spec = cx.table.resolve(&args);
        if spec.and_then(|spec| execute(cx, spec, &args, &mut Output::new(false))).is_err() {
            return false;
        }
    }
    true
}

fn assign(state: &mut State, epoch: u32, slots: &SlotSet) -> bool {
    let is_possible = state.databases.iter().skip(1).all(|database| database.entries().is_empty());
    if is_possible {
        state.ownership = Some(Ownership { epoch, owned: slots.clone(), ..Ownership::default() });
    }
    is_possible
}

/// Ends the watches and waits that concern frozen slots. Serving a wait could change a key that has been copied.
fn dismiss_clients(cx: &mut Context<'_>, slots: SlotRange) {
    let is_frozen = |key: &[u8]| slots.contains(slot_of(key));
    let uses_frozen_key = |waiter: &Waiter| {
        let mut args = Vec::new();
        waiter.blocked.command.cursor().read(&mut args)
            && cx.table.resolve(&args).is_ok_and(|spec| spec.keys_of(&args).any(is_frozen))
    };
    let clients = &mut cx.state.clients;
    let known: Vec<ClientId> = clients.sessions().keys().copied().collect();
    for client in known {
        // Its `EXEC` then finds fewer watches than it expects, and fails.
        if clients.watched_by(client).iter().any(|watched| is_frozen(&watched.key)) {
            clients.unwatch(client);
        }
        let waiter = clients.sessions().get(&client).and_then(|session| session.waiter.as_ref());
        if waiter.is_some_and(uses_frozen_key)
            && let Some(waiter) = clients.unblock(client)
        {
            cx.effects.outbox.push(EventKind::Moved(client, waiter.blocked.command));
        }
    }
    clients.offers.retain(|offered, _| !is_frozen(&offered.key));
}

fn load(ownership: &mut Ownership, staged: &mut Database, chunk: &Chunk) -> Option<()> {
    let continued = match ownership.order_of(chunk) {
        ChunkOrder::Refused => return None,
        ChunkOrder::Repeated => return Some(()),
        ChunkOrder::Next => ownership.incoming.as_ref().map(|incoming| incoming.last_key.clone()),
        ChunkOrder::First => {
            *staged = Database::default();
            None
        }
    };
    match stage(staged, continued, chunk.pieces.clone()) {
        Some(last_key) => ownership.note_staged(chunk, last_key),
        None => {
            (ownership.incoming, *staged) = (None, Database::default());
            return None;
        }
    }
    Some(())
}

/// Adds pieces to the staged keys, and returns the name of the last key. `None` if they are malformed.
fn stage(staged: &mut Database, continued: Option<Bytes>, pieces: Bytes) -> Option<Bytes> {
    let mut open = continued.and_then(|key| staged.remove(&key).map(|entry| (key, Assembly::new(entry))));
    let mut input = Reader::new(pieces);
    while input.remaining() > 0 {
        match Piece::decode(&mut input).ok()? {
            Piece::Head(key, entry) => {
                if let Some((key, entry)) = open.replace((Bytes::copy_from_slice(&key), Assembly::new(entry)))
                {
                    staged.insert(&key, entry.finish());
                }
            }
            piece => open.as_mut()?.1.add(piece)?,
        }
    }
    let Some((key, entry)) = open else { return Some(Bytes::new()) };
    staged.insert(&key, entry.finish());
    Some(key)
}

fn hide_keys(state: &mut State, slots: SlotRange) {
    let visible = &state.databases[0];
    for (key, entry) in visible.entries().range(visible.ranks_of(slots)) {
        state.staged.insert(key, entry.clone());
    }
    state.databases[0].remove_slots(slots);
}

fn adopt_staged(state: &mut State, source_now_ms: i64) {
    state.now_ms = state.now_ms.max(source_now_ms);
    for (key, entry) in std::mem::take(&mut state.staged).entries().iter() {
        state.databases[0].insert(key, entry.clone());
    }
}
