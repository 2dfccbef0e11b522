//! The meta record that a survivor needs to continue alone, for each protocol.

use bytes::Bytes;
use consensus_dispatch::{ProtocolName, ProtocolNumber, cores};
use leader_log::{Core, HardState, Integrity};
use types::{Epoch, SlotState, Wire};

/// What a protocol says of a member that goes on alone.
pub(super) struct Rules {
    /// Whether epochs never decrease along its log.
    pub(super) is_ordered: bool,
    /// Says how a member begins anew that has found this meta record, and a log whose latest epoch is this one.
    pub(super) begin: fn(SlotState<Bytes>, Epoch) -> Beginning,
}

/// How a member begins anew.
pub(super) struct Beginning {
    /// Above every epoch that it has ever heard of.
    pub(super) epoch: Epoch,
    /// The number of its disk.
    pub(super) incarnation: u64,
    /// What it remembers besides its log.
    pub(super) meta: Bytes,
}

/// The rules of a protocol; `None` if its survivors cannot go on alone.
pub(super) fn of(protocol: ProtocolNumber) -> Option<Rules> {
    // Not by `dispatch!`: a protocol may stand on another base than `Core`, and then has to say here what it does.
    match protocol.name()? {
        ProtocolName::Raft => Some(Rules::of::<cores::Raft>()),
        ProtocolName::MultiPaxos => Some(Rules::of::<cores::MultiPaxos>()),
        ProtocolName::Vsr => Some(Rules::of::<cores::Vsr>()),
        ProtocolName::Zab => Some(Rules::of::<cores::Zab>()),
        // Under BFT no single replica is trusted.
        ProtocolName::Pbft => None,
    }
}

impl Rules {
    fn of<C: Core>() -> Rules {
        Rules { is_ordered: C::IS_LOG_ORDERED, begin: begin::<C> }
    }
}

fn begin<C: Core>(meta: SlotState<Bytes>, last: Epoch) -> Beginning {
    let found = meta.ok().and_then(|bytes| C::Meta::from_bytes(bytes).ok());
    let (known, hard_state) = found.as_ref().map(C::remembered).unwrap_or_default();
    // No replica leads in it: a person has decided what its history is.
    let epoch = Epoch::of(known.max(last).number + 1);
    let incarnation =
        if hard_state.incarnation == 0 { rand::random::<u64>() | 1 } else { hard_state.incarnation };
    let hard_state = HardState { integrity: Integrity::Intact, incarnation, founded: true, ..hard_state };
    Beginning { epoch, incarnation, meta: C::alone(epoch, hard_state).to_bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{NodeId, WallTime};

    fn begun(meta: SlotState<Bytes>, last: u64) -> (Beginning, raft::Meta) {
        let beginning = begin::<cores::Raft>(meta, Epoch::of(last));
        let meta = raft::Meta::from_bytes(beginning.meta.clone()).unwrap();
        (beginning, meta)
    }

    /// R1, R13: what it promised to others does not bind it in an epoch that none of them knows; its disk stays its disk.
    #[test]
    fn a_survivor_begins_above_all_that_it_has_heard_of_with_the_disk_that_it_has() {
        let hard_state =
            HardState { wall: WallTime(5), integrity: Integrity::LogLost, incarnation: 11, founded: false };
        let found = raft::Meta { term: 7, vote: Some(NodeId(2)), hard_state };
        for (last, next) in [(3, 8), (9, 10)] {
            let (beginning, meta) = begun(SlotState::Ok(found.to_bytes()), last);
            assert_eq!((beginning.epoch, beginning.incarnation), (Epoch::of(next), 11));
            let hard_state = HardState { integrity: Integrity::Intact, founded: true, ..hard_state };
            assert_eq!(meta, raft::Meta { term: next, vote: None, hard_state });
        }
    }

    #[test]
    fn a_survivor_that_lost_its_memory_gets_a_new_number_for_its_disk() {
        for lost in [SlotState::Missing, SlotState::Damaged, SlotState::Ok(Bytes::from_static(b"?"))] {
            let (beginning, meta) = begun(lost, 4);
            assert_eq!((beginning.epoch, meta.term), (Epoch::of(5), 5));
            assert!(beginning.incarnation != 0 && meta.hard_state.incarnation == beginning.incarnation);
        }
    }
}
