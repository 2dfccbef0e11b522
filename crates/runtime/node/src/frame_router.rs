//! Routes frames from peers: messages and requests to the core, responses to their callers, introductions to the roster.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use consensus::{FaultModel, Lane};
use member_starts::Position;
use transport::rtt::{self, PROBE};
use transport::{Deliver, Frame, FrameError, PeerRpc, Peers, answer_frame};
use types::{NodeId, Slot, Wire};

use crate::audit;
use crate::driven::Driven;
use crate::inputs::{CoreInput, Mailboxes, Question, QuestionReply};
use crate::mailbox::Runner;
use crate::shared::{LAG, NOTICE, Notice, POSITION, Shared};

/// Routes each frame on the reader thread of its connection.
pub(crate) struct FrameRouter<P: Driven> {
    mailboxes: Mailboxes<P>,
    peers: Arc<Peers>,
    peer_rpc: Arc<PeerRpc>,
    shared: Arc<Shared>,
    /// The core's configuration, with the keys that verify messages.
    config: P::Config,
}

/// How long a question from a peer may wait for the read round that confirms our leadership. The peer asks again
/// by then.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(1);

impl<P: Driven> FrameRouter<P> {
    pub(crate) fn new(
        mailboxes: Mailboxes<P>,
        peers: Arc<Peers>,
        peer_rpc: Arc<PeerRpc>,
        shared: Arc<Shared>,
        config: P::Config,
    ) -> FrameRouter<P> {
        FrameRouter { mailboxes, peers, peer_rpc, shared, config }
    }

    fn question(from: NodeId, id: u64, body: Bytes) -> CoreInput<P> {
        CoreInput::Asked(Question {
            body,
            timeout: QUESTION_TIMEOUT,
            reply: QuestionReply::Peer { to: from, id },
        })
    }

    /// Handles the frames that need no core, and returns the others as its inputs.
    fn route(
        &self,
        from: NodeId,
        (lane, is_leading): (Lane, bool),
        frames: &mut Vec<Frame>,
    ) -> Result<Vec<CoreInput<P>>, FrameError> {
        let mut inputs = Vec::with_capacity(frames.len());
        for frame in frames.drain(..) {
            match frame {
                Frame::Protocol(message) => {
                    let bytes = message.len();
                    // Signatures are checked here, off the core thread. A message that fails is dropped, and its connection stays open.
                    let Some(message) = P::verify(&self.config, from, P::Message::from_bytes(message)?)
                    else {
                        continue;
                    };
                    inputs.push(match (lane, is_leading) {
                        (Lane::Bulk, true) => CoreInput::Forwarded { from, message, bytes },
                        _ => CoreInput::Recv { from, message },
                    });
                }
                Frame::Question { id, body }
                    if body == audit::QUESTION || body == audit::DIVERGED_QUESTION =>
                {
                    if body == audit::DIVERGED_QUESTION {
                        self.shared.metrics.state_mismatches.add(1);
                        tracing::error!(peer = %from, "a member is stopping because its state differs from the majority's");
                    }
                    self.peers.send_control(from, answer_frame(id, &self.shared.digests.answer()));
                }
                Frame::Question { id, body } if body == PROBE => {
                    self.peers.send_control(from, answer_frame(id, &body));
                }
                Frame::Answer { id, body } if body == PROBE => {
                    rtt::answered(&self.shared.metrics.peers.of(from), id, self.shared.clock.mono());
                }
                Frame::Answer { id: NOTICE, mut body } => {
                    let Ok(channel) = body.try_get_u8() else { continue };
                    if let Some(receiver) = self.shared.channels().get(&channel) {
                        receiver.try_send(Notice { from: self.shared.host_of(from), body }).ok();
                    }
                }
                // A peer that may be Byzantine is not waited for.
                Frame::Answer { id: LAG, .. } if P::CAPABILITIES.fault == FaultModel::Crash => {
                    self.shared.holds.note_peer_lag(self.shared.clock.mono());
                }
                Frame::Answer { id: POSITION, body } => {
                    let position = Position {
                        group: self.shared.cluster_id(),
                        replica: from,
                        slot: Slot::from_bytes(body)?,
                    };
                    self.peers.starts().acknowledged(self.shared.host_of(from), position);
                }
                Frame::Question { id, body } => inputs.push(Self::question(from, id, body)),
                Frame::Answer { id, body } => self.peer_rpc.answered(id, body),
                Frame::Introduction(urls) => self.peers.introduce(from, urls),
            }
        }
        Ok(inputs)
    }
}

impl<P: Driven> Deliver for FrameRouter<P> {
    fn connected(&self, from: NodeId) {
        self.peers.peer_is_back(from);
    }

    fn deliver_shared(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError> {
        let inputs = self.route(from, (lane, self.shared.is_leading()), frames)?;
        if !inputs.is_empty() {
            self.mailboxes.core.bring_all(inputs, bytes, self.mailboxes.core.runner_in_round());
        }
        Ok(())
    }

    fn deliver(
        &self,
        from: NodeId,
        lane: Lane,
        frames: &mut Vec<Frame>,
        bytes: u64,
    ) -> Result<(), FrameError> {
        let is_leading = self.shared.is_leading();
        let inputs = self.route(from, (lane, is_leading), frames)?;
        if inputs.is_empty() {
            return Ok(());
        }
        let has_entries = lane == Lane::Bulk && !is_leading;
        let has_acknowledgements = lane == Lane::Control && is_leading;
        if !has_entries && !has_acknowledgements {
            // Heartbeats must not wait for a disk. Nor must forwarded commands, which the followers can commit without the leader's.
            self.mailboxes.core.post_when_room(lane, inputs, bytes, Runner::Sender);
            return Ok(());
        }
        self.mailboxes.core.post_when_room(lane, inputs, bytes, Runner::BlockingSender);
        // First, or this member's clients would wait for the sync of later entries.
        self.mailboxes.loan.apply_left();
        // A follower's reader may as well write and sync the entries. A leader's must go on reading acknowledgements.
        self.mailboxes.disk.dispatch(if has_entries { Runner::BlockingSender } else { Runner::Sender });
        Ok(())
    }
}
