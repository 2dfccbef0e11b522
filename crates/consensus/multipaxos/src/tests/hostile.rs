//! What no honest replica says or writes: it costs nobody a promise, whatever else it costs.

use bytes::Bytes;
use consensus::conformance::{Envelope, n};
use consensus::{CheckpointMeta, Membership, TransferId};
use leader_log::Common;
use types::{Epoch, Slot, SlotState, WallTime};

use super::stage::{ballot, give, stage, value};
use crate::Message;

/// R1: not even the ballot that nobody proposes, which every replica begins with.
#[test]
fn nobody_leads_in_a_ballot_that_names_another() {
    let mut cluster = stage(3, |_| {});
    cluster.in_flight.clear();
    for (from, epoch) in [(3, Epoch::default()), (0, Epoch::default()), (3, ballot(9, 2))] {
        let (prev, start, commit) = (Slot(5), Slot(5), Slot::ZERO);
        let (incarnation, prev_epoch, entries) = (3, epoch, vec![value("a", epoch)]);
        let append = Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries };
        cluster.deliver(Envelope { from: n(from), to: n(1), message: append.into() });
        assert!(cluster.node(1).core.window.is_empty());
    }
    cluster.assert_safe();
}

/// R8: the second value cannot have been known to be chosen. It may have been accepted, and is not forgotten.
#[test]
fn values_in_decreasing_ballots_are_not_taken_for_chosen() {
    let mut cluster = stage(3, |_| {});
    give(&mut cluster, 1, ballot(7, 1), &[Some((ballot(5, 1), "a")), Some((ballot(3, 1), "b"))]);
    cluster.crash(1);
    let SlotState::Ok(meta) = &mut cluster.node(1).disk.meta else { panic!("a whole disk") };
    meta.chosen = Slot(2);
    cluster.restart(1);
    let paxos = &cluster.node(1).core;
    assert_eq!((paxos.commit, paxos.window.keys().copied().collect()), (Slot(1), vec![Slot(2)]));
    cluster.assert_safe();
}

/// Seed 957: what was chosen in old ballots lies above the place where a later one begins, and proves nothing against it.
#[test]
fn a_checkpoint_is_taken_wherever_the_ballot_begins() {
    let mut cluster = stage(3, |_| {});
    give(&mut cluster, 3, ballot(5, 1), &[Some((ballot(5, 1), "a")), Some((ballot(5, 1), "b"))]);
    cluster.crash(3);
    let SlotState::Ok(meta) = &mut cluster.node(3).disk.meta else { panic!("a whole disk") };
    meta.chosen = Slot(2);
    cluster.restart(3);
    let chunk = Common::Chunk {
        epoch: ballot(9, 1),
        incarnation: 1,
        start: Slot(1),
        transfer: TransferId(1),
        meta: CheckpointMeta { at: Slot(7), epoch: Epoch::default(), membership: Membership::of([n(1)]) },
        wall: WallTime(0),
        index: 0,
        chunk: Bytes::new(),
        last: false,
    };
    cluster.deliver(Envelope { from: n(1), to: n(3), message: chunk.into() });
    let acks = |it: &Envelope<_>| matches!(it.message, Message::Common(Common::ChunkAck { next: 1, .. }));
    assert!(cluster.in_flight.iter().any(acks), "{:?}", cluster.in_flight);
}
