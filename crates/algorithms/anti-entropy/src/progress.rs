//! Tells a lost question from one that waits behind others on a narrow link.
//!
//! A peer gets its questions in order. So while it keeps answering earlier ones, a question is still on its way, and once it has answered a
//! later one, the question is lost. A wrong verdict costs only a repeat, or delays one.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{NodeId, Time};

/// How far each peer has come with the coordinator's questions.
#[derive(Default)]
pub(crate) struct Progress {
    answered_at: BTreeMap<NodeId, Time>,
    /// When the latest of the answered questions was first sent.
    answered_upto: BTreeMap<NodeId, Time>,
}

impl Progress {
    /// Notes any answer, also one to an operation that has ended.
    pub fn heard(&mut self, peer: NodeId, now: Time) {
        self.answered_at.insert(peer, now);
    }

    pub fn answered(&mut self, peer: NodeId, asked_at: Time) {
        let upto = self.answered_upto.entry(peer).or_insert(asked_at);
        *upto = asked_at.max(*upto);
    }

    /// Whether `peer` has answered within `pause`, but no question from after `asked_at`.
    pub fn is_queued(&self, peer: NodeId, asked_at: Time, now: Time, pause: Duration) -> bool {
        self.answered_at.get(&peer).is_some_and(|at| now < *at + pause)
            && self.answered_upto.get(&peer).is_none_or(|upto| *upto <= asked_at)
    }
}
