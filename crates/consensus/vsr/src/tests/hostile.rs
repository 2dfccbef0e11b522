//! What no honest replica says or writes: it costs nobody a promise, whatever else it costs.

use consensus::conformance::{Cluster, n};
use consensus::{CheckpointMeta, Entry, Input, Request, Role, TransferId};
use leader_log::{Common, Record};
use types::{Epoch, SlotState, WallTime};

use super::stage::{led, vsr};
use crate::{Message, Vsr};

/// Node 3 hears this from node 2, which leads the next view.
fn hear(cluster: &mut Cluster<Vsr>, message: Common) {
    cluster.step(3, Input::Recv { from: n(2), message: Message::Common(message) });
}

fn next_view(cluster: &Cluster<Vsr>) -> Epoch {
    Epoch { number: vsr(cluster, 3).epoch.number + 1, proposer: n(2) }
}

/// R2: had it believed where the view begins, it would have cut off what it had just learned to be committed.
#[test]
fn a_primary_that_contradicts_the_beginning_of_its_view_is_not_followed() {
    let mut cluster = led(3, |_| {});
    let (epoch, old, last) = (next_view(&cluster), vsr(&cluster, 3).epoch, vsr(&cluster, 3).log.last());
    let entries = vec![Record { epoch: old, entry: Entry::noop() }];
    let (prev, prev_epoch, start, commit, incarnation) = (last, old, last, last.next(), 2);
    hear(&mut cluster, Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries });
    assert_eq!(vsr(&cluster, 3).log.last(), last);
    cluster.assert_safe();
}

/// The same, said by a checkpoint: what it holds is committed, wherever the view is said to begin.
#[test]
fn a_checkpoint_from_above_the_beginning_of_its_view_stays_installed() {
    let mut cluster = led(3, |_| {});
    cluster.node(3).defers_events = true;
    let (old, start) = (vsr(&cluster, 3).epoch, vsr(&cluster, 3).log.last().next());
    let (epoch, transfer, index) = (next_view(&cluster), TransferId(1), 0);
    let meta =
        CheckpointMeta { at: start.next(), epoch: old, membership: vsr(&cluster, 3).membership().clone() };
    let (incarnation, wall, chunk, last) = (2, WallTime(0), Default::default(), true);
    hear(&mut cluster, Common::Chunk { epoch, incarnation, start, transfer, meta, wall, index, chunk, last });
    cluster.step(3, Input::Request(Request::ChunkStaged { transfer, index }));
    cluster.step(3, Input::Request(Request::CheckpointInstalled { transfer, installed: true }));
    assert_eq!(vsr(&cluster, 3).log.last(), start.next());
    cluster.assert_safe();
}

/// R3, R9: whoever wrote this may have promised anything.
#[test]
fn the_history_of_a_view_that_was_never_entered_is_as_good_as_lost() {
    let mut cluster = led(3, |_| {});
    cluster.crash(3);
    let SlotState::Ok(meta) = &mut cluster.node(3).disk.meta else { panic!("a whole disk") };
    meta.log_view.number = meta.view.number + 1;
    cluster.restart(3);
    assert_eq!(cluster.role(3), Role::Recovering);
    cluster.commit("after");
    cluster.assert_safe();
}
