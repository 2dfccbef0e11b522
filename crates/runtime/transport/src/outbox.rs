//! Batches outgoing frames, so that each connection gets one write per batch.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use consensus::{Dest, Lane};
use types::NodeId;

use crate::peer_set::Peers;
use crate::rtt;

/// Collects a batch's frames, so that each link is written to once.
pub struct Outbox {
    peers: Arc<Peers>,
    /// Control and bulk frames.
    frames: Vec<(NodeId, [VecDeque<Bytes>; 2])>,
    is_empty: bool,
}

impl Outbox {
    /// An empty outbox.
    pub fn new(peers: Arc<Peers>) -> Outbox {
        Outbox { peers, frames: Vec::new(), is_empty: true }
    }

    /// Adds a frame for every node of `to`.
    pub fn push(&mut self, to: &Dest, lane: Lane, frame: &Bytes) {
        for node in to.nodes() {
            let known = self.frames.iter().position(|(peer, _)| peer == node);
            let index = known.unwrap_or_else(|| {
                self.frames.push((*node, Default::default()));
                self.frames.len() - 1
            });
            self.frames[index].1[usize::from(lane == Lane::Bulk)].push_back(frame.clone());
            self.is_empty = false;
        }
    }

    /// Sends everything, control frames first. Frames for nodes that are not peers, or no longer, go nowhere.
    pub fn flush(&mut self) {
        if !std::mem::replace(&mut self.is_empty, true) {
            self.send(&[Lane::Control, Lane::Bulk]);
        }
    }

    /// Sends the control frames, and keeps the others for the next flush.
    pub fn flush_control(&mut self) {
        if !self.is_empty {
            self.send(&[Lane::Control]);
        }
    }

    fn send(&mut self, lanes: &[Lane]) {
        let links = self.peers.current();
        let of = |peer: NodeId| links.iter().find(|links| links.peer == peer);
        self.frames.retain(|(peer, _)| of(*peer).is_some());
        for lane in lanes {
            for (peer, [control, bulk]) in &mut self.frames {
                match (lane, of(*peer)) {
                    (Lane::Control, Some(links)) if !control.is_empty() => {
                        control.extend(rtt::due(&links.counters, self.peers.now()));
                        links.send(Lane::Control, control);
                    }
                    (Lane::Bulk, Some(links)) if !bulk.is_empty() => links.send(Lane::Bulk, bulk),
                    _ => {}
                }
            }
        }
    }
}
