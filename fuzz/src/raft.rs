//! Raft's own words.

use raft::{Message, Meta, Raft};
use types::NodeId;

use crate::Input;
use crate::core::{Sight, Talk, bounded, disk, hard_state};

impl Talk for Raft {
    fn own(sight: &Sight, kind: u8, term: u64, input: &mut Input<'_>) -> Message {
        if kind == 0 {
            let (pre, last, last_term) = (input.flag(), sight.slot(input), input.near(sight.term));
            let (told, incarnation) = (input.flag(), disk(input));
            return Message::RequestVote { term, pre, told, incarnation, last, last_term };
        }
        let (pre, incarnation) = (input.flag(), disk(input));
        Message::Vote { term, pre, incarnation, granted: input.byte() < 200 }
    }

    fn any_meta(input: &mut Input<'_>) -> Meta {
        let (term, vote) = (bounded(input), input.flag().then(|| NodeId(1 + input.below(3) as u64)));
        Meta { term, vote, hard_state: hard_state(input) }
    }
}

/// Messages, timers, crashes and whatever else happens to a replica, in any order.
pub fn raft_steps(data: &[u8]) {
    crate::core::steps::<Raft>(data);
}

/// A replica starts from what a disk holds, and then hears something.
pub fn raft_recovery(data: &[u8]) {
    crate::core::recovery::<Raft>(data);
}
