//! What the stories of this protocol need besides the world of the conformance suite.

use consensus::conformance::{self, Envelope, TIMEOUT, n};
use consensus::{Config, Entry, EntryKind, Input, Membership};
use leader_log::{Common, HardState, Record};
use types::{Batch, Epoch, Slot, SlotState, WallTime, Wire};

use crate::{Message, Meta, Zab};

pub type World = conformance::World<Zab>;

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, $bug:path, $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(&dyn Fn(&mut consensus::Config)) -> super::stage::World = $tell;
            tell(&|_| {}).assert_sound();
            #[cfg(feature = "planted")]
            {
                let bug = $bug;
                let world = tell(&|config| config.planted = Some(bug.id()));
                assert!(world.judge.violation.is_some(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// A history: the accepted epoch, the current one, and the epoch of each entry, of which the first says who takes part.
pub type Given = (u64, u64, &'static [u64]);

/// A group whose replicas have the given histories. Nobody runs yet.
pub fn histories(given: &[Given], plant: &dyn Fn(&mut Config)) -> World {
    let mut world = World::with(given.len() as u64, plant);
    for (id, (accepted, current, epochs)) in (1..).zip(given) {
        world.crash(id);
        let hard_state = HardState { incarnation: id, founded: true, ..HardState::default() };
        let disk = &mut world.machine(id).disk;
        disk.meta = SlotState::Ok(Meta { accepted: *accepted, current: *current, hard_state });
        let mut records: Vec<Record> =
            epochs.iter().zip(0..).map(|(epoch, at)| proposal(*epoch, at)).collect();
        if let Some(first) = records.first_mut() {
            let members = Membership::of_disks((1..=given.len() as u64).map(|node| (n(node), node)));
            first.entry = Entry { kind: EntryKind::Membership, payload: members.to_bytes() };
        }
        disk.log = (1..).map(Slot).zip(records.into_iter().map(SlotState::Ok)).collect();
    }
    world.bag.clear();
    world
}

/// What the leader of `epoch` proposed at this place.
fn proposal(epoch: u64, at: u64) -> Record {
    let commands = vec![conformance::command(1_000_000 + 100 * epoch + at, &format!("{at} of {epoch}"))];
    let payload = Batch { wall: WallTime(0), commands }.to_bytes();
    let entry = Entry { kind: EntryKind::Commands, payload };
    Record { epoch: Epoch::of(epoch), entry }
}

/// Starts these nodes.
pub fn start(world: &mut World, ids: &[u64]) {
    ids.iter().for_each(|id| world.restart(*id));
}

/// Delivers messages until the next one matches.
pub fn deliver_until(world: &mut World, matches: impl Fn(&Envelope<Zab>) -> bool) {
    while world.bag.front().is_some_and(|next| !matches(next))
        && let Some(next) = world.bag.pop_front()
    {
        world.deliver(next);
    }
}

/// Lets things happen until such a message is on its way.
pub fn await_message(world: &mut World, matches: impl Fn(&Envelope<Zab>) -> bool) {
    while !world.bag.iter().any(&matches) {
        world.advance();
    }
}

/// These crash, and nothing that is on its way arrives.
pub fn lose(world: &mut World, ids: &[u64]) {
    ids.iter().for_each(|id| world.crash(*id));
    world.bag.clear();
}

/// Whoever is left goes on.
pub fn go_on(mut world: World) -> World {
    if !world.try_commit("after", TIMEOUT) {
        let broken = format!("nobody goes on\n{}", world.portrait());
        world.judge.accuse(broken);
    }
    world
}

/// Takes the messages that match out of the bag.
pub fn take(world: &mut World, matches: impl Fn(&Envelope<Zab>) -> bool) -> Vec<Envelope<Zab>> {
    let (taken, left) = std::mem::take(&mut world.bag).into_iter().partition(|it| matches(it));
    world.bag = left;
    taken.into()
}

/// Whether this message brings a follower the leader's history.
pub fn is_history(envelope: &Envelope<Zab>) -> bool {
    matches!(envelope.message, Message::Common(Common::Append { .. }))
}

/// `from`, whom `id` takes for the leader, tells it to take over.
pub fn tell_to_lead(world: &mut World, from: u64, id: u64) {
    let epoch = world.machine(id).core.epoch;
    let message = Message::Common(Common::TimeoutNow { epoch });
    world.step(id, Input::Recv { from: n(from), message });
}
