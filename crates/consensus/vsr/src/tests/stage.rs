//! What the stories need besides the world that all protocols are tested in: messages held back by what they say, and
//! time-outs one at a time.

use consensus::Config;
use consensus::conformance::{Envelope, World, n};
use types::NodeId;

use crate::{Message, Vsr};

pub type Plant<'a> = &'a dyn Fn(&mut Config);

/// `nodes` replicas; the first leads the first view, and `before` is committed everywhere.
#[track_caller]
pub fn led(nodes: u64, adjust: impl Fn(&mut Config)) -> World<Vsr> {
    let mut world = World::with(nodes, adjust);
    assert_eq!(world.await_leader(), 1, "the first in turn");
    world.commit("before");
    world.await_agreement();
    world.bag.clear();
    world
}

pub fn vsr(world: &World<Vsr>, id: u64) -> &Vsr {
    &world.machines[&n(id)].core
}

/// Who leads the view that a replica takes part in.
pub fn primary(world: &World<Vsr>, id: u64) -> u64 {
    vsr(world, id).epoch.proposer.0
}

/// Moves the clock to the time-out of a replica and lets it happen, without delivering anything.
pub fn time_out(world: &mut World<Vsr>, id: u64) {
    let deadline = vsr(world, id).election_timer.deadline;
    world.now = world.now.max(world.world_time(id, deadline));
    world.timer(id);
}

/// Delivers everything, and what follows from it, except what is to be lost. Returns what was lost.
pub fn deliver_but(world: &mut World<Vsr>, is_lost: impl Fn(&Message) -> bool) -> Vec<Envelope<Vsr>> {
    let mut lost = Vec::new();
    while let Some(next) = world.bag.pop_front() {
        if is_lost(&next.message) { lost.push(next) } else { world.deliver(next) }
    }
    lost
}

/// Lets a replica, the leader, write something that nobody else hears of.
pub fn write_alone(world: &mut World<Vsr>, id: u64, text: &str) {
    world.propose(id, text);
    world.bag.clear();
}

/// Cuts every link that is not one of these.
pub fn leave_links(world: &mut World<Vsr>, links: &[(u64, u64)]) {
    let ids: Vec<NodeId> = world.machines.keys().copied().collect();
    for a in &ids {
        for b in ids.iter().filter(|b| *b > a) {
            if !links.contains(&(a.0, b.0)) && !links.contains(&(b.0, a.0)) {
                world.cut(a.0, b.0);
            }
        }
    }
}
