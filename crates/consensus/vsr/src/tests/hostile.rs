//! What no honest replica says or writes: it costs nobody a promise, whatever else it costs.

use consensus::conformance::{World, n};
use consensus::{CheckpointMeta, Entry, Input, Request, Role, TransferId};
use leader_log::{Common, Record};
use types::{Epoch, SlotState, WallTime};

use super::stage::{led, vsr};
use crate::{Message, Vsr};

/// Node 3 hears this from node 2, which leads the next view.
fn hear(world: &mut World<Vsr>, message: Common) {
    world.step(3, Input::Recv { from: n(2), message: Message::Common(message) });
}

fn next_view(world: &World<Vsr>) -> Epoch {
    Epoch { number: vsr(world, 3).epoch.number + 1, proposer: n(2) }
}

/// R2: had it believed where the view begins, it would have cut off what it had just learned to be committed.
#[test]
fn a_primary_that_contradicts_the_beginning_of_its_view_is_not_followed() {
    let mut world = led(3, |_| {});
    let (epoch, old, last) = (next_view(&world), vsr(&world, 3).epoch, vsr(&world, 3).log.last());
    let entries = vec![Record { epoch: old, entry: Entry::noop() }];
    let (prev, prev_epoch, start, commit, incarnation) = (last, old, last, last.next(), 2);
    hear(&mut world, Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries });
    assert_eq!(vsr(&world, 3).log.last(), last);
    world.assert_sound();
}

/// The same, said by a checkpoint: what it holds is committed, wherever the view is said to begin.
#[test]
fn a_checkpoint_from_above_the_beginning_of_its_view_stays_installed() {
    let mut world = led(3, |_| {});
    world.machine(3).is_lazy = true;
    let (old, start) = (vsr(&world, 3).epoch, vsr(&world, 3).log.last().next());
    let (epoch, transfer, index) = (next_view(&world), TransferId(1), 0);
    let meta =
        CheckpointMeta { at: start.next(), epoch: old, membership: vsr(&world, 3).membership().clone() };
    let (incarnation, wall, chunk, last) = (2, WallTime(0), Default::default(), true);
    hear(&mut world, Common::Chunk { epoch, incarnation, start, transfer, meta, wall, index, chunk, last });
    world.step(3, Input::Request(Request::ChunkStaged { transfer, index }));
    world.step(3, Input::Request(Request::CheckpointInstalled { transfer, installed: true }));
    assert_eq!(vsr(&world, 3).log.last(), start.next());
    world.assert_sound();
}

/// R3, R9: whoever wrote this may have promised anything.
#[test]
fn the_history_of_a_view_that_was_never_entered_is_as_good_as_lost() {
    let mut world = led(3, |_| {});
    world.crash(3);
    let SlotState::Ok(meta) = &mut world.machine(3).disk.meta else { panic!("a whole disk") };
    meta.log_view.number = meta.view.number + 1;
    world.restart(3);
    assert_eq!(world.role(3), Role::Recovering);
    world.commit("after");
    world.assert_sound();
}
