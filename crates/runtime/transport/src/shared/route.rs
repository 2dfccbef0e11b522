//! One replica's way to one of its peers, over the connections that their members share.
//!
//! A peer is *present* while its member is up, and the peer itself has been heard since that member last went down.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};

use consensus::Lane;
use types::sync::lock;
use types::{NodeId, Rope};

use super::credits::{Receiving, Sending};
use super::{HostOf, SharedLinks};
use crate::peer_metrics::PeerMetrics;
use crate::signal::{Channel, Signal};

/// What [`PeerMetrics::lanes_connected`] counts for a peer that is present.
const LANES: u64 = 2;

pub(crate) struct Route {
    channel: Channel,
    links: Arc<SharedLinks>,
    host_of: HostOf,
    counters: Arc<PeerMetrics>,
    state: Mutex<State>,
}

struct State {
    /// The member that the peer was last heard from. The catalog here may not name it yet.
    host: Option<NodeId>,
    is_heard: bool,
    is_present: bool,
    is_stopped: bool,
    sending: Sending,
    receiving: Receiving,
}

/// What has happened to the connections to a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkChange {
    Down,
    /// Also after its own connections to this member were replaced.
    Up,
}

impl Route {
    pub(crate) fn new(
        channel: Channel,
        links: Arc<SharedLinks>,
        host_of: HostOf,
        counters: Arc<PeerMetrics>,
        inflight_bytes_max: u64,
    ) -> Route {
        let state = State {
            host: None,
            is_heard: false,
            is_present: false,
            is_stopped: false,
            sending: Sending::new(inflight_bytes_max),
            receiving: Receiving::default(),
        };
        Route { channel, links, host_of, counters, state: Mutex::new(state) }
    }

    pub(crate) fn is_present(&self) -> bool {
        self.lock().is_present
    }

    /// Asks whether the peer runs.
    pub(crate) fn open(&self) {
        self.signal(&self.lock(), Signal::Open);
    }

    /// Tells the peer that this replica no longer talks to it.
    pub(crate) fn stop(&self) {
        let mut state = self.lock();
        self.signal(&state, Signal::Closed);
        state.is_stopped = true;
        self.update_presence(&mut state);
    }

    /// Sends frames in order without blocking, and leaves `frames` empty.
    pub(crate) fn send(&self, lane: Lane, frames: &mut VecDeque<Rope>) {
        let mut state = self.lock();
        match lane {
            Lane::Control => {
                self.transmit(
                    self.host(&state),
                    Signal::Control { credited: state.sending.credited() },
                    frames.make_contiguous(),
                );
                frames.clear();
            }
            Lane::Bulk => {
                let host = self.host(&state);
                let send = |sent, frames: &[Rope]| self.transmit(host, Signal::Bulk { sent }, frames);
                if state.sending.pass(frames.make_contiguous(), send) {
                    return frames.clear();
                }
                let dropped = state.sending.hold(frames);
                if dropped > 0 {
                    self.counters.sent_failures.add(dropped as u64);
                }
                self.release(&mut state);
            }
        }
    }

    /// Takes a signal from the peer, which runs on `member`. Returns whether its presence has changed, and whether it is owed credit.
    pub(crate) fn hear(&self, member: NodeId, signal: Signal) -> (bool, bool) {
        let mut state = self.lock();
        let is_heard = !matches!(signal, Signal::Closed | Signal::Removed);
        let is_news = is_heard != state.is_heard || state.host != Some(member);
        (state.host, state.is_heard) = (Some(member), is_heard);
        match signal {
            Signal::Open => {
                state.receiving = Receiving::default();
                state.sending.reset();
            }
            Signal::Closed | Signal::Removed => state.sending.reset(),
            Signal::Credit { upto } => state.sending.credit(upto),
            Signal::Control { credited } => state.receiving.granted = credited,
            Signal::Bulk { sent } => state.receiving.received = sent,
            Signal::Opened | Signal::Ping => {}
        }
        if is_news || !is_heard || signal == Signal::Open {
            self.links.repeat_signals(member);
        }
        if state.sending.is_holding() {
            self.release(&mut state);
        }
        (is_news && self.update_presence(&mut state), state.receiving.is_due())
    }

    /// Lets the peer send more, if it is owed credit.
    pub(crate) fn grant_credit(&self) {
        let mut state = self.lock();
        if state.receiving.is_due() {
            state.receiving.granted = state.receiving.received;
            self.signal(&state, Signal::Credit { upto: state.receiving.granted });
        }
    }

    /// Returns whether the peer's presence has changed.
    pub(crate) fn link_changed(&self, member: NodeId, change: LinkChange) -> bool {
        let mut state = self.lock();
        if self.host(&state) != member {
            return false;
        }
        state.sending.reset();
        match change {
            LinkChange::Down => state.is_heard = false,
            LinkChange::Up => self.signal(&state, Signal::Open),
        }
        self.release(&mut state);
        self.update_presence(&mut state)
    }

    fn update_presence(&self, state: &mut State) -> bool {
        let is_present = state.is_heard && !state.is_stopped && self.links.is_up(self.host(state));
        if std::mem::replace(&mut state.is_present, is_present) == is_present {
            return false;
        }
        if is_present {
            self.counters.lanes_connected.add(LANES);
        } else {
            self.counters.lanes_connected.subtract(LANES);
            self.counters.lanes_lost.add(LANES);
        }
        true
    }

    fn release(&self, state: &mut State) {
        let host = self.host(state);
        state.sending.release(|sent, frames| self.transmit(host, Signal::Bulk { sent }, frames));
    }

    fn signal(&self, state: &State, signal: Signal) {
        if !state.is_stopped {
            self.links.send(self.host(state), signal, self.channel, &[]);
        }
    }

    fn transmit(&self, host: NodeId, signal: Signal, frames: &[Rope]) -> bool {
        let is_sent = self.links.send(host, signal, self.channel, frames);
        match is_sent {
            true => self.counters.sent_bytes.add(frames.iter().map(|frame| frame.len() as u64).sum()),
            false => self.counters.sent_failures.add(frames.len() as u64),
        }
        is_sent
    }

    fn host(&self, state: &State) -> NodeId {
        state.host.unwrap_or_else(|| (self.host_of)(self.channel.to))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}
