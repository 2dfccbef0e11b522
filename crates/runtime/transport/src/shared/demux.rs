//! Passes the frames of one shared connection to their groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use consensus::Lane;
use types::NodeId;

use super::{Channel, SharedLinks, Signal};
use crate::frame::{Frame, FrameError, HEADER_LEN, next_body};
use crate::port::GroupAcceptor;

/// The state of one connection's reader.
pub(crate) struct Demux<'a> {
    links: &'a SharedLinks,
    member: NodeId,
    lane: Lane,
    /// Where the member says that it lives. A replica answers a peer that it does not know there.
    urls: Vec<String>,
    /// What the last signal named; `None` if its frames go nowhere.
    channel: Option<Channel>,
    frames: Vec<Frame>,
    bytes: u64,
}

impl<'a> Demux<'a> {
    pub(crate) fn new(links: &'a SharedLinks, member: NodeId, lane: Lane) -> Demux<'a> {
        links.accepted(member);
        Demux { links, member, lane, urls: Vec::new(), channel: None, frames: Vec::new(), bytes: 0 }
    }

    /// Delivers the whole frames in `buffer` as one round, so that the groups' answers leave together.
    pub(crate) fn deliver(&mut self, buffer: &mut BytesMut) -> Result<(), FrameError> {
        if let Some(link) = self.links.link(self.member)
            && !link.is_heard.swap(true, Ordering::Relaxed)
            && !link.is_up.load(Ordering::Relaxed)
        {
            self.links.poke();
        }
        scheduler::round(|| {
            while let Some(body) = next_body(buffer)? {
                if let Some((signal, channel)) = Signal::decode(&body)? {
                    self.end_channel();
                    self.channel = self.on_signal(signal, channel).then_some(channel);
                    continue;
                }
                // A copy, because a quiet group's cached entry would otherwise keep the frames of busy groups in memory.
                match Frame::decode(Bytes::copy_from_slice(&body))? {
                    Frame::Introduction(urls) => self.urls = urls,
                    frame if self.channel.is_some() => {
                        self.bytes += (HEADER_LEN + body.len()) as u64;
                        self.frames.push(frame);
                    }
                    _ => {}
                }
            }
            self.end_channel();
            Ok(())
        })
    }

    /// Returns whether a replica takes the frames that follow.
    fn on_signal(&self, signal: Signal, channel: Channel) -> bool {
        if signal == Signal::Ping {
            return false;
        }
        let answer = match self.receiver(channel) {
            Some(replica) if replica.peers().hear(channel.from, (self.member, &self.urls), signal) => {
                if signal != Signal::Open {
                    return true;
                }
                Signal::Opened
            }
            _ if !signal.wants_refusal() => return false,
            Some(_) => Signal::Removed,
            None => Signal::Closed,
        };
        self.links.send(self.member, answer, channel.reversed(), &[]);
        false
    }

    /// Delivers the frames that were collected. Nonsense costs only its group these frames, not all groups the connection.
    fn end_channel(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        if let Some(channel) = self.channel.filter(|_| !self.frames.is_empty())
            && let Some(replica) = self.receiver(channel)
        {
            let counters = replica.peers().metrics().of(channel.from);
            counters.received_bytes.add(bytes);
            if let Err(error) = replica.deliver_shared(channel.from, self.lane, &mut self.frames, bytes) {
                counters.received_failures.add(1);
                tracing::error!(peer = %self.member, cluster = channel.cluster, "a peer's frames were dropped: {error}");
            }
        }
        self.frames.clear();
    }

    fn receiver(&self, channel: Channel) -> Option<Arc<dyn GroupAcceptor>> {
        self.links.replica(channel.cluster).filter(|replica| replica.peers().id() == channel.to)
    }
}
