//! What leaves with the next flush, and what it waits for.
//!
//! Whatever a replica signs about slots and views rests on everything it has written so far. So there is one gate for
//! all of it: the latest write (P3). Questions, and answers that promise nothing, wait for nothing.

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use types::NodeId;

use super::Pbft;
use crate::message::Body;
use crate::{Message, Signature, Statement};

/// What leaves with the next flush.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Outbox {
    /// For everybody, in one message.
    votes: Vec<(Statement, Signature)>,
    messages: Vec<(Vec<NodeId>, Body)>,
}

impl Pbft {
    /// Signs a statement and tells everybody. The caller has checked that it may.
    pub(crate) fn broadcast_vote(&mut self, statement: Statement) -> Signature {
        let signature = statement.sign(&self.config.common.keys);
        self.outbox.votes.push((statement, signature));
        signature
    }

    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        self.outbox.messages.push((vec![to], body));
    }

    pub(crate) fn send_others(&mut self, body: Body) {
        self.outbox.messages.push((self.config.others(), body));
    }

    /// Hands everything to the driver.
    pub(crate) fn send_all(&mut self, out: &mut Out<Pbft>) {
        let votes = std::mem::take(&mut self.outbox.votes);
        if !votes.is_empty() {
            self.send_others(Body::Votes(votes));
        }
        for (mut to, body) in std::mem::take(&mut self.outbox.messages) {
            let (gated, lane) = send_policy(&body);
            let after = if gated { self.gate_of(&body) } else { WriteSeq::NONE };
            let to = match to.len() {
                0 => continue,
                1 => Dest::Node(to.remove(0)),
                _ => Dest::Nodes(to),
            };
            out.actions.push(Action::Send { to, message: Message::new(body), after, lane });
        }
    }

    fn gate_of(&self, body: &Body) -> WriteSeq {
        let gate = self.writes.gate();
        match body {
            Body::PrePrepare { .. } => gated!(self, ProposesEarly, gate),
            Body::ViewChange(_) => gated!(self, LeavesViewEarly, gate),
            Body::Votes(_) => gated!(self, VotesEarly, gate),
            _ => gate,
        }
    }
}

/// Whether a message rests on what is durable, and what it may queue behind. A proof rests on it too: this replica's own
/// vote may be among those that it collects, and must not get out that way before it may (P3).
fn send_policy(body: &Body) -> (bool, Lane) {
    match body {
        Body::Votes(_) | Body::ViewChange(_) | Body::NewView(_) => (true, Lane::Control),
        Body::Stable(_) | Body::Committed(_) | Body::State { .. } => (true, Lane::Control),
        Body::PrePrepare { .. } => (true, Lane::Bulk),
        Body::Status(_) | Body::Fetch { .. } | Body::FetchChunk { .. } => (false, Lane::Control),
        Body::Requests(_) | Body::Fetched { .. } | Body::Chunk { .. } => (false, Lane::Bulk),
    }
}
