//! Viewstamped Replication's own words.

use types::{Epoch, NodeId, Slot};
use vsr::{History, Message, Meta, Vsr};

use crate::Input;
use crate::core::{Sight, Talk, bounded, disk, hard_state, record};

impl Talk for Vsr {
    fn own(sight: &Sight, kind: u8, number: u64, input: &mut Input<'_>) -> Message {
        let (view, incarnation) = (Vsr::epoch(number), disk(input));
        match kind {
            0 => Message::StartViewChange { view, incarnation, agreed: input.flag() },
            1 => {
                let told = Vsr::epoch(if input.flag() { 0 } else { input.near(sight.term) });
                Message::DoViewChange { view, incarnation, told, history: history(sight, input) }
            }
            _ if input.flag() => {
                let (after, after_epoch) = (sight.slot(input), Vsr::epoch(input.near(sight.term)));
                Message::GetState { view, after, after_epoch, commit: sight.slot(input) }
            }
            _ => {
                let (prev, prev_epoch) = (sight.slot(input), Vsr::epoch(input.near(sight.term)));
                let entries = (0..input.below(5)).map(|_| record::<Vsr>(input, number)).collect();
                Message::NewState { view, prev, prev_epoch, entries }
            }
        }
    }

    /// A view names its primary.
    fn epoch(number: u64) -> Epoch {
        let proposer = NodeId(if number == 0 { 0 } else { 1 + number % 3 });
        Epoch { number, proposer }
    }

    fn any_meta(input: &mut Input<'_>) -> Meta {
        let (view, log_view) = (Vsr::epoch(bounded(input)), Vsr::epoch(bounded(input)));
        Meta { view, log_view, reach: Slot(bounded(input)), hard_state: hard_state(input) }
    }
}

fn history(sight: &Sight, input: &mut Input<'_>) -> History {
    let (log_view, last) = (Vsr::epoch(input.near(sight.term)), sight.slot(input));
    History { log_view, last, last_epoch: Vsr::epoch(input.near(sight.term)), is_whole: input.byte() < 200 }
}

/// Messages, timers, crashes and whatever else happens to a replica, in any order.
pub fn vsr_steps(data: &[u8]) {
    crate::core::steps::<Vsr>(data);
}

/// A replica starts from what a disk holds, and then hears something.
pub fn vsr_recovery(data: &[u8]) {
    crate::core::recovery::<Vsr>(data);
}
