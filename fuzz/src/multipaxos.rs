//! Multi-Paxos' own words.

use multipaxos::{Message, Meta, MultiPaxos};
use types::{Epoch, NodeId, Slot};

use crate::Input;
use crate::core::{Sight, Talk, bounded, disk, hard_state, record, stamp};

impl Talk for MultiPaxos {
    fn own(sight: &Sight, kind: u8, number: u64, input: &mut Input<'_>) -> Message {
        let ballot = Epoch { number, proposer: NodeId(input.below(4) as u64) };
        let (incarnation, first) = (disk(input), sight.slot(input));
        match kind {
            0 if input.flag() => Message::Canvass { ballot, incarnation, first },
            0 => Message::Support { ballot, incarnation },
            1 => {
                let (chosen, last) = (sight.slot(input), sight.slot(input));
                let accepted = (0..input.below(5)).map(|_| {
                    let number = input.near(number);
                    record::<MultiPaxos>(input, number)
                });
                let accepted = accepted.collect();
                Message::Promise { ballot, incarnation, chosen, first, last, accepted }
            }
            _ if input.flag() => Message::Prepare { ballot, incarnation, told: input.flag(), first },
            _ => Message::Accepted { ballot, by: stamp(input), first, last: sight.slot(input) },
        }
    }

    /// Mostly one candidate for each number.
    fn epoch(number: u64) -> Epoch {
        let proposer = NodeId(if number == 0 { 0 } else { 1 + number % 3 });
        Epoch { number, proposer }
    }

    fn any_meta(input: &mut Input<'_>) -> Meta {
        let (promised, chosen) = (MultiPaxos::epoch(bounded(input)), Slot(bounded(input)));
        Meta { promised, chosen, hard_state: hard_state(input) }
    }
}

/// Messages, timers, crashes and whatever else happens to a replica, in any order.
pub fn multipaxos_steps(data: &[u8]) {
    crate::core::steps::<MultiPaxos>(data);
}

/// A replica starts from what a disk holds, and then hears something.
pub fn multipaxos_recovery(data: &[u8]) {
    crate::core::recovery::<MultiPaxos>(data);
}
