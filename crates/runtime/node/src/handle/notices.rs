//! One-way messages between members, on numbered channels. The node does not look inside them.

use consensus::Lane;
use tokio::sync::mpsc;
use transport::answer_frame;
use types::NodeId;

use super::Handle;
use crate::shared::{NOTICE, Notice};

/// Notices that may wait for one channel's receiver. Further ones are lost.
const QUEUED_MAX: usize = 65_536;

impl Handle {
    /// Sends a notice to a peer, once. It is lost if the connection breaks or the channel has no receiver.
    pub fn send_notice(&self, peer: NodeId, channel: u8, body: &[u8]) {
        self.send_notice_on(Lane::Control, peer, channel, body);
    }

    /// Sends a notice over the connection that carries the log, so that it holds up no heartbeat or vote.
    pub fn send_bulk_notice(&self, peer: NodeId, channel: u8, body: &[u8]) {
        self.send_notice_on(Lane::Bulk, peer, channel, body);
    }

    fn send_notice_on(&self, lane: Lane, peer: NodeId, channel: u8, body: &[u8]) {
        let body = [&[channel], body].concat().into();
        self.peers.send_one(self.replica_on(peer), lane, answer_frame(NOTICE, &body));
    }

    /// Subscribes to the notices of one channel. This replaces an earlier receiver of that channel.
    pub fn notices(&self, channel: u8) -> mpsc::Receiver<Notice> {
        let (sender, receiver) = mpsc::channel(QUEUED_MAX);
        self.shared.channels().insert(channel, sender);
        receiver
    }
}
