//! ZAB's own words.

use types::NodeId;
use zab::{Acceptor, Ballot, History, Message, Meta, Zab, Zxid};

use crate::Input;
use crate::core::{Sight, Talk, bounded, disk, hard_state};

impl Talk for Zab {
    fn own(sight: &Sight, kind: u8, epoch: u64, input: &mut Input<'_>) -> Message {
        let incarnation = disk(input);
        match kind {
            0 => Message::Vote {
                round: input.near(2),
                incarnation,
                ballot: Ballot {
                    accepted: input.near(sight.term),
                    history: history(sight, input),
                    stands: input.flag(),
                    choice: input.flag().then(|| node(input)),
                },
                asks: input.flag(),
            },
            1 => Message::AckEpoch { epoch, incarnation, history: history(sight, input) },
            _ if input.flag() => Message::NewEpoch { epoch, incarnation, told: input.flag() },
            _ => {
                let acceptor =
                    |input: &mut Input<'_>| Acceptor { node: node(input), incarnation: disk(input) };
                Message::Lead { epoch, accepted_by: (0..input.below(4)).map(|_| acceptor(input)).collect() }
            }
        }
    }

    fn any_meta(input: &mut Input<'_>) -> Meta {
        Meta { accepted: bounded(input), current: bounded(input), hard_state: hard_state(input) }
    }
}

fn node(input: &mut Input<'_>) -> NodeId {
    NodeId(1 + input.below(3) as u64)
}

fn history(sight: &Sight, input: &mut Input<'_>) -> History {
    let (current, epoch) = (input.near(sight.term), input.near(sight.term));
    History { current, last: Zxid { epoch, slot: sight.slot(input) } }
}

/// Messages, timers, crashes and whatever else happens to a replica, in any order.
pub fn zab_steps(data: &[u8]) {
    crate::core::steps::<Zab>(data);
}

/// A replica starts from what a disk holds, and then hears something.
pub fn zab_recovery(data: &[u8]) {
    crate::core::recovery::<Zab>(data);
}
