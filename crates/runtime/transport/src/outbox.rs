//! Batches outgoing frames, so that each connection gets one write per batch.

use std::collections::VecDeque;
use std::sync::Arc;

use consensus::{Dest, Lane};
use types::{NodeId, Rope};

use crate::peer_set::Peers;
use crate::rtt;

/// Collects a batch's frames, so that each link is written to once.
pub struct Outbox {
    peers: Arc<Peers>,
    /// Control and bulk frames.
    frames: Vec<(NodeId, [VecDeque<Rope>; 2])>,
    is_empty: bool,
}

impl Outbox {
    /// An empty outbox.
    pub fn new(peers: Arc<Peers>) -> Outbox {
        Outbox { peers, frames: Vec::new(), is_empty: true }
    }

    /// Adds a frame for every node of `to`.
    pub fn push(&mut self, to: &Dest, lane: Lane, frame: &(impl Clone + Into<Rope>)) {
        for node in to.nodes() {
            let known = self.frames.iter().position(|(peer, _)| peer == node);
            let index = known.unwrap_or_else(|| {
                self.frames.push((*node, Default::default()));
                self.frames.len() - 1
            });
            self.frames[index].1[usize::from(lane == Lane::Bulk)].push_back(frame.clone().into());
            self.is_empty = false;
        }
    }

    /// Whether no frame has been added since the last [`flush`](Outbox::flush).
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Sends everything, control frames first. Frames for nodes that are not peers, or no longer, go nowhere.
    #[inline]
    pub fn flush(&mut self) {
        if !std::mem::replace(&mut self.is_empty, true) {
            self.send(Lane::Bulk);
        }
    }

    /// Sends the control frames, and keeps the others for the next flush.
    #[inline]
    pub fn flush_control(&mut self) {
        if !self.is_empty() {
            self.send(Lane::Control);
        }
    }

    /// Sends the lanes up to `last`.
    fn send(&mut self, last: Lane) {
        let links = self.peers.current();
        // Nodes that are not peers, or no longer, are forgotten with their frames.
        self.frames.retain_mut(|(peer, [control, _])| {
            let Some(links) = links.iter().find(|links| links.peer == *peer) else { return false };
            if !control.is_empty() {
                if let Some(probe) = rtt::due(&links.counters, self.peers.now()) {
                    control.push_back(probe);
                }
                links.send(Lane::Control, control);
            }
            true
        });
        if last == Lane::Control {
            return;
        }
        for (peer, [_, bulk]) in &mut self.frames {
            if !bulk.is_empty()
                && let Some(links) = links.iter().find(|links| links.peer == *peer)
            {
                links.send(Lane::Bulk, bulk);
            }
        }
    }
}
