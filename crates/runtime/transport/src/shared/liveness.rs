//! The thread that keeps the shared connections in step with group 0's members, and is the one failure detector of all other groups.
//!
//! ```text
//!   each tick: a ping to every member ──▶ a member is down if a connection breaks, or after 4 ticks without a byte from it
//!   a change ──▶ the replicas are told, a few at a time ──▶ those whose leader it ran hold an election
//! ```
//!
//! Silence is counted in ticks, not in time, so a member that was paused itself does not find all others dead.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use consensus::Lane;
use types::NodeId;
use types::sync::IgnorePoison;

use super::{Channel, LinkChange, MemberLink, SharedLinks, Signal};
use crate::address::Address;
use crate::frame::Purpose;
use crate::link::LinkEvents;
use crate::link_threads::LinkThreads;
use crate::peer_metrics::PeerMetrics;
use crate::peer_set::Peers;

/// The ticks in a timeout.
const TICKS: u32 = 4;
const TICK_MIN: Duration = Duration::from_millis(10);

/// So many replicas are told of a change at a time, so that their elections do not all sync at once.
const BURST: usize = 32;
const BURST_PAUSE: Duration = Duration::from_millis(10);

struct Liveness {
    shared: Arc<SharedLinks>,
    threads: LinkThreads,
    watched: BTreeMap<NodeId, Watched>,
    /// What replicas have yet to be told, by their cluster ids.
    pending: VecDeque<(u64, NodeId, LinkChange)>,
    tick_at: Instant,
    burst_at: Instant,
}

struct Watched {
    link: Arc<MemberLink>,
    silent_ticks: u32,
    lanes_lost: u64,
}

pub(super) fn start(shared: Arc<SharedLinks>) -> io::Result<()> {
    let (threads, now) = (LinkThreads::new(shared.clone()), Instant::now());
    let liveness = Liveness {
        shared,
        threads,
        watched: BTreeMap::new(),
        pending: VecDeque::new(),
        tick_at: now,
        burst_at: now,
    };
    std::thread::Builder::new().name("peer-liveness".into()).spawn(move || liveness.run()).map(drop)
}

impl Liveness {
    fn run(mut self) {
        while let Some((members, tick)) = self.wait() {
            let now = Instant::now();
            let is_tick = now >= self.tick_at;
            if is_tick {
                self.tick_at = now + tick;
            }
            let members = members.filter(|members| members.events().is_some());
            self.follow(members.as_deref());
            if is_tick && members.is_some() {
                self.tick();
            }
            self.check();
            if !self.pending.is_empty() && now >= self.burst_at {
                self.burst_at = now + BURST_PAUSE;
                self.tell_replicas();
            }
        }
        self.threads.stop(|| self.watched.values().for_each(|watched| watched.link.stop()));
    }

    /// Returns group 0's peers and the length of a tick, or `None` once no replica is left.
    fn wait(&self) -> Option<(Option<Arc<Peers>>, Duration)> {
        let until = if self.pending.is_empty() { self.tick_at } else { self.tick_at.min(self.burst_at) };
        let left = until.saturating_duration_since(Instant::now());
        let waited =
            self.shared.changed.wait_timeout_while(self.shared.state(), left, |state| !state.has_news);
        let mut state = waited.ignore_poison().0;
        state.has_news = false;
        if state.replicas.is_empty() {
            // Under the lock, so that the next thread begins with no links.
            state.has_thread = false;
            self.shared.links.write().ignore_poison().clear();
            return None;
        }
        Some((state.members.upgrade(), (state.timeout / TICKS).max(TICK_MIN)))
    }

    /// Makes the links those to the peers of group 0.
    fn follow(&mut self, members: Option<&Peers>) {
        let wanted = members.map(Peers::all_addresses).unwrap_or_default();
        let is_outdated =
            |(member, watched): &(&NodeId, &Watched)| wanted.get(member) != Some(&watched.link.addresses);
        for member in Vec::from_iter(self.watched.iter().filter(is_outdated).map(|(member, _)| *member)) {
            self.shared.links.write().ignore_poison().remove(&member);
            self.watched.remove(&member).iter().for_each(|watched| watched.link.stop());
            self.announce(member, LinkChange::Down);
        }
        let Some(members) = members else { return };
        for (member, addresses) in wanted {
            if self.watched.contains_key(&member) {
                continue;
            }
            match self.connect(members, member, addresses) {
                Ok(link) => {
                    self.shared.links.write().ignore_poison().insert(member, link.clone());
                    self.watched.insert(member, Watched { link, silent_ticks: 0, lanes_lost: 0 });
                }
                Err(error) => {
                    tracing::error!(peer = %member, "the system refuses what a peer's connections need: {error}")
                }
            }
        }
    }

    fn connect(
        &self,
        members: &Peers,
        member: NodeId,
        addresses: Vec<Address>,
    ) -> io::Result<Arc<MemberLink>> {
        let counters = Arc::<PeerMetrics>::default();
        let start = |lane| {
            members.start_link((member, &addresses), Purpose::Shared(lane), counters.clone(), &self.threads)
        };
        let control = start(Lane::Control)?;
        let bulk = start(Lane::Bulk).inspect_err(|_| control.stop())?;
        Ok(Arc::new(MemberLink {
            addresses,
            control,
            bulk,
            is_up: false.into(),
            is_heard: false.into(),
            has_reconnected: false.into(),
        }))
    }

    fn tick(&mut self) {
        for (member, watched) in &mut self.watched {
            self.shared.send(*member, Signal::Ping, Channel::NONE, &[]);
            self.shared.repeat_signals(*member); // a refusal may have been lost
            let is_heard = watched.link.is_heard.swap(false, Ordering::Relaxed);
            watched.silent_ticks = if is_heard { 0 } else { watched.silent_ticks.saturating_add(1) };
        }
    }

    fn check(&mut self) {
        let mut changes = Vec::new();
        for (member, Watched { link, silent_ticks, lanes_lost }) in &mut self.watched {
            let counters = link.control.counters();
            let has_broken = std::mem::replace(lanes_lost, counters.lanes_lost.get()) != *lanes_lost;
            let is_silent = *silent_ticks >= TICKS && !link.is_heard.load(Ordering::Relaxed);
            let is_up = counters.lanes_connected.get() == 2 && !is_silent;
            let was_up = link.is_up.swap(is_up, Ordering::SeqCst);
            let has_reconnected = link.has_reconnected.swap(false, Ordering::Relaxed);
            if was_up && (has_broken || !is_up) {
                changes.push((*member, LinkChange::Down));
            }
            if is_up && (has_broken || has_reconnected || !was_up) {
                changes.push((*member, LinkChange::Up));
            }
        }
        changes.into_iter().for_each(|(member, change)| self.announce(member, change));
    }

    fn announce(&mut self, member: NodeId, change: LinkChange) {
        // However often a connection breaks, a replica is told of one loss and one return at most.
        self.pending.retain(|(_, other, told)| {
            *other != member || (*told, change) == (LinkChange::Down, LinkChange::Up)
        });
        self.pending.extend(self.shared.state().replicas.keys().map(|cluster| (*cluster, member, change)));
    }

    fn tell_replicas(&mut self) {
        let burst = self.pending.drain(..self.pending.len().min(BURST));
        scheduler::round(|| {
            for (cluster, member, change) in burst {
                if let Some(replica) = self.shared.replica(cluster) {
                    replica.peers().link_changed(member, change);
                }
            }
        });
    }
}

impl LinkEvents for SharedLinks {
    fn connected(&self) {
        self.poke();
    }

    fn lost(&self, _: NodeId) {
        self.poke();
    }

    // Group 0's own connections are told the same.
    fn removed(&self) {}

    fn panicked(&self) {
        let members = self.state().members.upgrade();
        members.and_then(|members| members.events()).iter().for_each(|events| events.panicked());
    }
}
