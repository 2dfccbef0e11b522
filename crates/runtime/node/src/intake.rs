//! Where frames from peers go: messages and questions to the core, answers to whoever asked, introductions to the links.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::Lane;
use types::{NodeId, Wire};

use crate::audit;
use crate::inputs::{CoreInput, LeaseAsk, LeaseReply, Mailboxes};
use crate::mailbox::Patience;
use crate::node::Driven;
use crate::peers::{Deliver, Frame, FrameError, Peers, answer_frame};
use crate::probe::{self, PROBE};
use crate::questions::Questions;
use crate::shared::Shared;

/// Takes frames on the threads of the connections they came by.
pub(crate) struct Intake<P: Driven> {
    mailboxes: Mailboxes<P>,
    peers: Arc<Peers>,
    questions: Arc<Questions>,
    shared: Arc<Shared>,
    /// What messages are checked by.
    config: P::Config,
}

/// How long a question from a peer may wait for the read round that confirms our leadership. The peer asks again
/// by then.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

impl<P: Driven> Intake<P> {
    pub(crate) fn new(
        mailboxes: Mailboxes<P>,
        peers: Arc<Peers>,
        questions: Arc<Questions>,
        shared: Arc<Shared>,
        config: P::Config,
    ) -> Intake<P> {
        Intake { mailboxes, peers, questions, shared, config }
    }

    fn question(from: NodeId, id: u64, body: Bytes) -> Result<CoreInput<P>, FrameError> {
        Ok(CoreInput::Asked(LeaseAsk {
            question: Wire::from_bytes(body)?,
            timeout: QUESTION_TIMEOUT,
            reply: LeaseReply::Peer { to: from, id },
        }))
    }
}

impl<P: Driven> Deliver for Intake<P> {
    fn connected(&self, from: NodeId) {
        self.peers.peer_is_back(from);
    }

    fn deliver(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError> {
        let mut inputs = Vec::with_capacity(frames.len());
        for frame in frames.drain(..) {
            match frame {
                Frame::Protocol(message) => {
                    // Signatures are checked here, beside the core's thread. A liar is no reason to hang up on its link.
                    let message = P::verify(&self.config, from, P::Message::from_bytes(message)?);
                    inputs.extend(message.map(|message| CoreInput::Recv { from, message }));
                }
                Frame::Question { id, body } if body == audit::QUESTION || body == audit::LAST_QUESTION => {
                    if body == audit::LAST_QUESTION {
                        self.shared.metrics.state_mismatches.add(1);
                        tracing::error!(peer = %from, "a member ends because its state is not what most have");
                    }
                    self.peers.send_control(from, answer_frame(id, &self.shared.digests.answer()));
                }
                Frame::Question { id, body } if body == PROBE => {
                    self.peers.send_control(from, answer_frame(id, &body));
                }
                Frame::Answer { id, body } if body == PROBE => {
                    probe::answered(&self.shared.metrics.peer(from), id, self.shared.clock.mono());
                }
                Frame::Question { id, body } => inputs.push(Self::question(from, id, body)?),
                Frame::Answer { id, body } => self.questions.answered(id, body),
                Frame::Introduction(urls) => self.peers.introduce(from, urls),
            }
        }
        if !inputs.is_empty() {
            let patience = match (lane, self.shared.is_leading()) {
                // Mostly for its disk.
                (Lane::Bulk, false) => Patience::Long,
                // Acknowledgements, which clients wait for.
                (Lane::Control, true) => Patience::Medium,
                // Commands, which others can have committed however slow the leader's disk is; and a leader's heartbeats.
                (Lane::Bulk, true) | (Lane::Control, false) => Patience::Short,
            };
            self.mailboxes.core.post_when_room(lane, inputs, bytes, patience);
            self.mailboxes.finish(patience);
        }
        Ok(())
    }
}
