//! Collects outgoing messages until the next flush, which ends a batch of inputs, and decides which disk write each must wait for.
//!
//! A signed message about slots (sequence numbers) or views may depend on anything written so far, so every such message waits for the
//! latest write (`DurableBeforeSend`). Otherwise a replica could crash, forget a vote that it had sent, and then send a conflicting one.
//!
//! `writes.gate()` is that latest write, and `WriteSeq::NONE` means no wait. `planted!` injects a known bug, only in tests.

use consensus::{Action, Dest, Lane, Out, WriteSeq};
use types::{NodeId, assert_invariant, planted};

use super::Pbft;
use crate::message::Body;
use crate::{Message, Signature, Statement};

/// The messages for the next flush.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Outbox {
    /// Statements for all peers, which travel in one message.
    votes: Vec<(Statement, Signature)>,
    /// All other messages, each with its recipients.
    messages: Vec<(Vec<NodeId>, Body)>,
}

impl Pbft {
    /// Signs a statement and queues it for all peers.
    pub(crate) fn broadcast_vote(&mut self, statement: Statement) -> Signature {
        self.assert_may_sign();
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

    /// Hands all queued messages to the driver (the server or a simulator), each with the write that it waits for.
    pub(crate) fn send_all(&mut self, out: &mut Out<Pbft>) {
        assert_invariant!(
            self.writes.is_clean(),
            DurableBeforeSend,
            "sending before these changes are written: {:?}",
            self.writes
        );
        let votes = std::mem::take(&mut self.outbox.votes);
        if !votes.is_empty() {
            self.send_others(Body::Votes(votes));
        }
        for (mut to, body) in std::mem::take(&mut self.outbox.messages) {
            let (gated, lane) = send_policy(&body);
            planted!(ProposesEarly in self.config =>
                let gated = gated && !matches!(body, Body::PrePrepare { .. }));
            planted!(LeavesViewEarly in self.config =>
                let gated = gated && !matches!(body, Body::ViewChange(_)));
            planted!(VotesEarly in self.config => let gated = gated && !matches!(body, Body::Votes(_)));
            let after = if gated { self.writes.gate() } else { WriteSeq::NONE };
            let to = match to.len() {
                0 => continue,
                1 => Dest::Node(to.remove(0)),
                _ => Dest::Nodes(to),
            };
            out.actions.push(Action::Send { to, message: Message::new(body), after, lane });
        }
    }
}

/// Returns whether a message must wait for the latest write, and its lane: the class of traffic, control or bulk, that it travels in.
///
/// Certificates wait too: one may contain this replica's own vote, which must not leak before its write is durable.
fn send_policy(body: &Body) -> (bool, Lane) {
    match body {
        Body::Votes(_) | Body::ViewChange(_) | Body::NewView(_) => (true, Lane::Control),
        Body::Stable(_) | Body::Committed(_) | Body::State { .. } => (true, Lane::Control),
        Body::PrePrepare { .. } => (true, Lane::Bulk),
        Body::Status(_) | Body::Fetch { .. } | Body::FetchChunk { .. } => (false, Lane::Control),
        Body::Requests(_) | Body::Fetched { .. } | Body::Chunk { .. } => (false, Lane::Bulk),
    }
}
