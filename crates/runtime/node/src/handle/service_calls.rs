//! Carries the calls of `rpc::legacy` on the control connections. The node does not look inside them.

use bytes::Bytes;
use tokio::sync::mpsc;
use transport::{PeerRpc, answer_frame};
use types::NodeId;

use super::Handle;
use crate::replies::ReadError;
use crate::shared::{SERVICE_CALL, ServiceCall};

/// Requests that may wait for the receiver. Further ones get an empty answer.
const QUEUED_MAX: usize = 16_384;

/// Forgets a request whose caller has gone.
struct CloseOnDrop<'a>(&'a PeerRpc, u64);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close(self.1);
    }
}

impl Handle {
    /// Sends a request to a peer's service, once. The answer is empty if none listens there, and never comes if the
    /// connection breaks. Released members ignore these requests.
    ///
    /// # Errors
    /// This node stops.
    pub async fn call_service(&self, peer: NodeId, request: &[u8]) -> Result<Bytes, ReadError> {
        let (id, answer) = self.peer_rpc.open();
        let _close = CloseOnDrop(&self.peer_rpc, id);
        let body = [&id.to_le_bytes()[..], request].concat().into();
        self.peers.send_control(self.replica_on(peer), answer_frame(SERVICE_CALL, &body));
        answer.await.map_err(|_| ReadError::Stopped)
    }

    /// Subscribes to the requests of peers. This replaces an earlier receiver.
    pub fn service_calls(&self) -> mpsc::Receiver<ServiceCall> {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        *self.shared.service() = Some(sender);
        receiver
    }

    /// Answers a peer's request.
    pub fn answer_service_call(&self, call: &ServiceCall, answer: &Bytes) {
        self.peers.send_control(call.from, answer_frame(call.id, answer));
    }
}
