//! How a new primary gets what it lacks (Liskov and Cowling 2012, §5.2).

use std::time::Duration;

use consensus::conformance::{Cluster, n};
use consensus::{CheckpointMeta, Event, Input, TransferId};
use leader_log::Common;
use types::WallTime;

use super::stage::{leave_links, led, primary, vsr};
use crate::{Config, Message, Vsr};

/// Node 2, next in turn, lacks `count` commands that nodes 1 and 3 have. Then node 1 is lost.
fn the_next_in_turn_lacks(count: u64, adjust: impl Fn(&mut Config)) -> Cluster<Vsr> {
    let mut cluster = led(3, adjust);
    cluster.isolate(2);
    (0..count).for_each(|number| cluster.commit(&format!("{number}")));
    cluster.run_for(Duration::from_millis(500));
    cluster.crash(1);
    cluster.heal();
    cluster
}

/// In as many steps as its size asks for; and nobody gives the primary up meanwhile.
#[test]
fn a_primary_gets_what_it_lacks_before_it_leads() {
    for append_bytes in [1 << 20, 1] {
        let mut cluster = the_next_in_turn_lacks(30, |config| config.append_bytes_max = append_bytes);
        cluster.commit("after");
        assert_eq!((cluster.leader(), cluster.applied(2).len()), (Some(2), 32));
        assert_eq!(vsr(&cluster, 3).epoch.number, 2, "at the first attempt");
    }
}

/// Whoever has it reads it back.
#[test]
fn old_records_are_lent_from_the_disk() {
    let mut cluster = the_next_in_turn_lacks(30, |config| config.cache_bytes_max = 100);
    cluster.commit("after");
    assert_eq!((cluster.leader(), cluster.applied(2).len()), (Some(2), 32));
}

/// A checkpoint comes from a primary only, so that whoever has more must be it.
#[test]
fn whoever_has_compacted_what_is_missing_leads_itself() {
    let mut cluster = the_next_in_turn_lacks(30, |config| {
        config.checkpoint_entries = 10;
        config.retained_entries = 2;
    });
    cluster.commit("after");
    cluster.await_agreement();
    assert_eq!((cluster.leader(), cluster.applied(2).len()), (Some(3), 32));
    let events = &cluster.node(2).events;
    assert!(events.iter().any(|event| matches!(event, Event::InstallCheckpoint { .. })));
}

/// Only the primary of a view that has not begun is lent anything, and only by those who take part in it.
#[test]
fn nobody_else_is_lent_a_history() {
    let mut cluster = led(3, |_| {});
    leave_links(&mut cluster, &[(1, 2), (1, 3), (2, 3)]);
    let view = vsr(&cluster, 1).epoch;
    let (after, after_epoch) = (types::Slot(1), view);
    let message = Message::GetState { view, after, after_epoch, commit: after };
    for (from, to) in [(2, 3), (1, 3), (3, 1)] {
        let (from, message) = (types::NodeId(from), message.clone());
        cluster.step(to, consensus::Input::Recv { from, message });
    }
    assert_eq!((cluster.in_flight.len(), primary(&cluster, 3)), (0, 1));
}

/// Seed 49 of the simulator: a backup restarts, and the primary sends it a checkpoint that it does not need. It must be able
/// to say so, although it has not seen an entry of this view that tells it where the history ends.
#[test]
fn a_checkpoint_says_where_the_history_ends() {
    let mut cluster = led(3, |config| config.checkpoint_entries = 1);
    cluster.crash(3);
    cluster.restart(3);
    cluster.in_flight.clear();
    let (epoch, start) = (vsr(&cluster, 1).epoch, vsr(&cluster, 1).log.last());
    let (at, membership) = (vsr(&cluster, 3).commit, vsr(&cluster, 3).membership().clone());
    assert!(at.0 > 0 && vsr(&cluster, 3).following.start.is_none());
    let message = Message::Common(Common::Chunk {
        epoch,
        incarnation: 1,
        start,
        transfer: TransferId(1),
        meta: CheckpointMeta { at, epoch, membership },
        wall: WallTime(0),
        index: 0,
        chunk: Default::default(),
        last: true,
    });
    cluster.step(3, Input::Recv { from: n(1), message });
    let says_so = |message: &Message| matches!(message, Message::Common(Common::Appended { .. }));
    assert!(cluster.in_flight.iter().any(|it| says_so(&it.message)));
}
