//! Passes the frames of one shared connection to their groups.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use consensus::Lane;
use types::NodeId;

use super::{Channel, SharedLinks, Signal};
use crate::frame::{Frame, FrameError, HEADER_LEN};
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
    /// The channel's replica, if its signal came in this round. A replica may stop between two rounds.
    replica: Option<Arc<dyn GroupAcceptor>>,
    frames: Vec<Frame>,
    bytes: u64,
}

impl<'a> Demux<'a> {
    pub(crate) fn new(links: &'a SharedLinks, member: NodeId, lane: Lane) -> Demux<'a> {
        links.accepted(member);
        Demux {
            links,
            member,
            lane,
            urls: Vec::new(),
            channel: None,
            replica: None,
            frames: Vec::new(),
            bytes: 0,
        }
    }

    /// Delivers the frames with these `bodies` as one round, so that the groups' answers leave together.
    pub(crate) fn deliver(&mut self, bodies: &mut Vec<Bytes>) -> Result<(), FrameError> {
        if let Some(link) = self.links.link(self.member)
            && !link.is_heard.swap(true, Ordering::Relaxed)
            && !link.is_up.load(Ordering::Relaxed)
        {
            self.links.poke();
        }
        scheduler::round(|| {
            for body in bodies.drain(..) {
                if let Some((signal, channel)) = Signal::decode(&body)? {
                    if !self.frames.is_empty() {
                        self.end_channel();
                    }
                    self.replica = self.on_signal(signal, channel);
                    self.channel = self.replica.is_some().then_some(channel);
                    continue;
                }
                let frame_len = HEADER_LEN + body.len();
                match Frame::decode(body)? {
                    Frame::Introduction(urls) => self.urls = urls,
                    frame if self.channel.is_some() => {
                        self.bytes += frame_len as u64;
                        self.frames.push(frame);
                    }
                    _ => {}
                }
            }
            self.end_channel();
            Ok(())
        })
    }

    /// Returns the replica that takes the frames that follow, if any.
    fn on_signal(&self, signal: Signal, channel: Channel) -> Option<Arc<dyn GroupAcceptor>> {
        if signal == Signal::Ping {
            return None;
        }
        let answer = match self.receiver(channel) {
            Some(replica) if replica.peers().hear(channel.from, (self.member, &self.urls), signal) => {
                if signal != Signal::Open {
                    return Some(replica);
                }
                Signal::Opened
            }
            _ if !signal.wants_refusal() => return None,
            Some(_) => Signal::Removed,
            None => Signal::Closed,
        };
        self.links.send(self.member, answer, channel.reversed(), &[]);
        None
    }

    /// Delivers the frames that were collected. Nonsense costs only its group these frames, not all groups the connection.
    fn end_channel(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        let replica = self.replica.take();
        if let Some(channel) = self.channel.filter(|_| !self.frames.is_empty())
            && let Some(replica) = replica.or_else(|| self.receiver(channel))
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
