//! The meta record that a survivor needs to continue alone, for each protocol.

use bytes::Bytes;
use consensus_dispatch::{ProtocolName, ProtocolNumber, cores};
use leader_log::{Core, HardState, Integrity};
use types::{Epoch, SlotState, Wire};

/// How one protocol lets a survivor continue alone.
pub(super) struct Rules {
    /// Whether epochs never decrease along its log.
    pub(super) is_ordered: bool,
    /// Computes the survivor's new epoch from its meta record and the latest epoch in its log.
    pub(super) next_epoch: fn(SlotState<Bytes>, Epoch) -> NewEpoch,
}

/// The epoch in which a survivor continues.
pub(super) struct NewEpoch {
    /// Above every epoch that the survivor knows of.
    pub(super) epoch: Epoch,
    /// The number that identifies its disk.
    pub(super) incarnation: u64,
    /// Its new meta record.
    pub(super) meta: Bytes,
}

/// The rules of a protocol; `None` if its survivors cannot continue alone.
pub(super) fn of(protocol: ProtocolNumber) -> Option<Rules> {
    // Not by `dispatch!`: a protocol that is not built on `Core` needs its own decision here.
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
        Rules { is_ordered: C::IS_LOG_ORDERED, next_epoch: next_epoch::<C> }
    }
}

fn next_epoch<C: Core>(meta: SlotState<Bytes>, last: Epoch) -> NewEpoch {
    let found = meta.ok().and_then(|bytes| C::Meta::from_bytes(bytes).ok());
    let (known, hard_state) = found.as_ref().map(C::remembered).unwrap_or_default();
    // No replica is elected in this epoch: the operator has decided its history.
    let epoch = Epoch::of(known.max(last).number + 1);
    let incarnation =
        if hard_state.incarnation == 0 { rand::random::<u64>() | 1 } else { hard_state.incarnation };
    let hard_state = HardState { integrity: Integrity::Intact, incarnation, founded: true, ..hard_state };
    NewEpoch { epoch, incarnation, meta: C::alone(epoch, hard_state).to_bytes() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use types::{NodeId, WallTime};

    fn continued(meta: SlotState<Bytes>, last: u64) -> (NewEpoch, raft::Meta) {
        let new_epoch = next_epoch::<cores::Raft>(meta, Epoch::of(last));
        let meta = raft::Meta::from_bytes(new_epoch.meta.clone()).unwrap();
        (new_epoch, meta)
    }

    /// Its old vote does not bind it in an epoch that no other member knows, and its disk keeps its incarnation.
    #[test]
    fn a_survivor_begins_above_all_that_it_has_heard_of_with_the_disk_that_it_has() {
        let hard_state =
            HardState { wall: WallTime(5), integrity: Integrity::LogLost, incarnation: 11, founded: false };
        let found = raft::Meta { term: 7, vote: Some(NodeId(2)), hard_state };
        for (last, next) in [(3, 8), (9, 10)] {
            let (new_epoch, meta) = continued(SlotState::Ok(found.to_bytes()), last);
            assert_eq!((new_epoch.epoch, new_epoch.incarnation), (Epoch::of(next), 11));
            let hard_state = HardState { integrity: Integrity::Intact, founded: true, ..hard_state };
            assert_eq!(meta, raft::Meta { term: next, vote: None, hard_state });
        }
    }

    #[test]
    fn a_survivor_that_lost_its_memory_gets_a_new_number_for_its_disk() {
        for lost in [SlotState::Missing, SlotState::Damaged, SlotState::Ok(Bytes::from_static(b"?"))] {
            let (new_epoch, meta) = continued(lost, 4);
            assert_eq!((new_epoch.epoch, meta.term), (Epoch::of(5), 5));
            assert!(new_epoch.incarnation != 0 && meta.hard_state.incarnation == new_epoch.incarnation);
        }
    }
}
