//! The calls of an eventual keyspace, as question and answer frames on the bulk lane of its own connections.

use std::sync::Arc;

use bytes::Bytes;
use consensus::{Dest, Lane};
use transport::{Outbox, PeerRpc, Peers, answer_frame, question_frame};
use types::NodeId;

use super::Link;
use crate::endpoint::Rpc;

/// Joins the connections of an eventual keyspace to its methods.
#[derive(Clone)]
pub struct Ring {
    rpc: Rpc,
    questions: Arc<Questions>,
}

pub(crate) struct Questions {
    peers: Arc<Peers>,
    pending: PeerRpc,
}

/// Forgets a question whose caller has gone.
struct CloseOnDrop<'a>(&'a PeerRpc, u64);

impl Ring {
    /// The ring whose greetings show `cluster_id`, and whose outgoing connections are `peers`.
    pub fn new(member: &Rpc, cluster_id: u64, peers: Arc<Peers>) -> Ring {
        let questions = Arc::new(Questions { peers, pending: PeerRpc::default() });
        let rpc =
            Rpc { shared: member.shared.clone(), scope: cluster_id, link: Link::Ring(questions.clone()) };
        Ring { rpc, questions }
    }

    /// Calls and serves the ring's methods.
    pub fn rpc(&self) -> &Rpc {
        &self.rpc
    }

    /// A question frame has arrived.
    pub fn on_question(&self, from: NodeId, id: u64, body: Bytes) {
        let questions = self.questions.clone();
        self.rpc.dispatch(body, move |answer| questions.send(from, &answer_frame(id, &answer)));
    }

    /// An answer frame has arrived.
    pub fn on_answer(&self, id: u64, body: Bytes) {
        self.questions.pending.answered(id, body);
    }

    /// The connections are closed, so waiting calls fail.
    pub fn on_close(&self) {
        self.questions.pending.stop();
    }
}

impl Questions {
    pub(super) async fn ask(&self, member: NodeId, question: &Bytes) -> Option<Bytes> {
        let (id, answer) = self.pending.open();
        let _close = CloseOnDrop(&self.pending, id);
        self.send(member, &question_frame(id, question));
        answer.await.ok()
    }

    fn send(&self, to: NodeId, frame: &Bytes) {
        let mut outbox = Outbox::new(self.peers.clone());
        outbox.push(&Dest::Node(to), Lane::Bulk, frame);
        outbox.flush();
    }
}

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close(self.1);
    }
}
