//! The connections that all groups but group 0 share: one for each lane and member.
//!
//! ```text
//!   group A ─ Route ─┐                                      ┌─▶ group A
//!   group B ─ Route ─┼─▶ Link ── TCP ──▶ reader ── Demux ───┼─▶ group B
//!   liveness: pings ─┘                                      └─▶ no such replica: Closed goes back
//! ```
//!
//! They go to the members that group 0 knows, at its addresses.
//!
//! **Invariant** `SharedReaderNeverWaits`: no group can hold up a connection's reader. Bulk frames need [`credits`], and the reader does
//! no work that may block.

mod credits;
mod demux;
mod liveness;
mod route;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, RwLock, Weak};
use std::time::Duration;

use consensus::Lane;
use types::sync::{IgnorePoison, lock};
use types::{NodeId, Rope};

pub(crate) use self::demux::Demux;
pub(crate) use self::route::{LinkChange, Route};
use crate::address::Address;
use crate::link::Link;
use crate::peer_set::Peers;
use crate::port::GroupAcceptor;
use crate::signal::{Channel, Signal};

/// Names the member that runs a replica, as far as the catalog here knows.
pub type HostOf = Arc<dyn Fn(NodeId) -> NodeId + Send + Sync>;

/// A member's shared connections.
#[derive(Default)]
pub(crate) struct SharedLinks {
    links: RwLock<BTreeMap<NodeId, Arc<MemberLink>>>,
    state: Mutex<State>,
    /// Wakes the thread of [`liveness`].
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Group 0's peers.
    members: Weak<Peers>,
    /// How long a member may be silent.
    timeout: Duration,
    /// The replicas that may use the connections, by their cluster ids. The thread runs while there are any.
    replicas: BTreeMap<u64, Arc<dyn GroupAcceptor>>,
    has_thread: bool,
    has_news: bool,
}

/// Both lanes to one member.
struct MemberLink {
    addresses: Vec<Address>,
    control: Arc<Link>,
    bulk: Arc<Link>,
    /// Both lanes are connected, and the member is not silent.
    is_up: AtomicBool,
    /// Set by the readers of the member's connections, and cleared by each check.
    is_heard: AtomicBool,
    /// The member has connected anew, so what it sent before may be lost.
    has_reconnected: AtomicBool,
}

impl SharedLinks {
    /// Follows the peers of group 0 from now on. A member that is silent for `timeout` counts as down.
    pub(crate) fn follow(&self, members: &Arc<Peers>, timeout: Duration) {
        let mut state = self.state();
        (state.members, state.timeout) = (Arc::downgrade(members), timeout);
    }

    pub(crate) fn attach(
        self: &Arc<Self>,
        cluster: u64,
        replica: Arc<dyn GroupAcceptor>,
    ) -> std::io::Result<()> {
        let mut state = self.state();
        if !state.has_thread {
            liveness::start(self.clone())?;
            state.has_thread = true;
        }
        state.replicas.insert(cluster, replica);
        Ok(())
    }

    pub(crate) fn detach(&self, cluster: u64) {
        let mut state = self.state();
        let replica = state.replicas.remove(&cluster);
        let is_last = replica.is_some() && state.replicas.is_empty();
        drop(state);
        if is_last {
            self.poke();
        }
    }

    /// A member has opened a connection.
    pub(crate) fn accepted(&self, member: NodeId) {
        if let Some(link) = self.link(member) {
            link.has_reconnected.store(true, Ordering::Relaxed);
            link.is_heard.store(true, Ordering::Relaxed);
            link.control.peer_is_back();
            link.bulk.peer_is_back();
        }
        self.poke();
    }

    /// Sends a signal and the frames that belong to it, all or none. Returns whether they were taken.
    fn send(&self, member: NodeId, signal: Signal, channel: Channel, frames: &[Rope]) -> bool {
        let lane = if matches!(signal, Signal::Bulk { .. }) { Lane::Bulk } else { Lane::Control };
        self.link(member).is_some_and(|link| link.lane(lane).stage(signal, channel, frames))
    }

    /// Has the next frames to `member` start with their signal, because its readers drop the frames that follow a refused one.
    fn repeat_signals(&self, member: NodeId) {
        if let Some(link) = self.link(member) {
            link.control.repeat_signal();
            link.bulk.repeat_signal();
        }
    }

    fn is_up(&self, member: NodeId) -> bool {
        self.link(member).is_some_and(|link| link.is_up.load(Ordering::SeqCst))
    }

    fn link(&self, member: NodeId) -> Option<Arc<MemberLink>> {
        self.links.read().ignore_poison().get(&member).cloned()
    }

    fn replica(&self, cluster: u64) -> Option<Arc<dyn GroupAcceptor>> {
        self.state().replicas.get(&cluster).cloned()
    }

    fn poke(&self) {
        self.state().has_news = true;
        self.changed.notify_one();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl MemberLink {
    fn lane(&self, lane: Lane) -> &Arc<Link> {
        if lane == Lane::Bulk { &self.bulk } else { &self.control }
    }

    fn stop(&self) {
        self.control.stop();
        self.bulk.stop();
    }
}
