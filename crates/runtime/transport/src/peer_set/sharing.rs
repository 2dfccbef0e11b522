//! The side of a group's [`Peers`] that uses the member's shared connections.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use types::NodeId;
use types::sync::lock;

use super::{PeerLinks, Peers, PeersConfig};
use crate::link::LinkEvents;
use crate::peer_metrics::PeerMetrics;
use crate::port::PeerPort;
use crate::roster::Roster;
use crate::shared::{HostOf, LinkChange, Route, SharedLinks};
use crate::signal::{Channel, Signal};

pub(super) struct Sharing {
    links: Arc<SharedLinks>,
    host_of: HostOf,
    inflight_bytes_max: u64,
    owes_credit: AtomicBool,
    /// What was last reported. The lock keeps reports in order.
    absent: Mutex<Vec<NodeId>>,
}

impl Peers {
    /// As [`new`](Peers::new), for a group that uses the shared connections of `port`.
    /// No more than about `inflight_bytes_max` is sent to a peer that grants no credit.
    pub fn sharing(
        config: PeersConfig,
        roster: Roster,
        events: Arc<dyn LinkEvents>,
        port: &PeerPort,
        host_of: HostOf,
        inflight_bytes_max: u64,
    ) -> Peers {
        let sharing = Sharing {
            links: port.shared.clone(),
            host_of,
            inflight_bytes_max,
            owes_credit: false.into(),
            absent: Mutex::default(),
        };
        Peers::start(config, roster, events, Some(sharing))
    }

    /// Whether it uses the shared connections. Only then is [`LinkEvents::absent`] reported.
    pub fn is_sharing(&self) -> bool {
        self.sharing.is_some()
    }

    /// Lets the peers send more bulk frames. Call it after each batch, unless the replica has too much work queued.
    pub fn grant_credit(&self) {
        if let Some(Sharing { owes_credit, .. }) = &self.sharing
            && owes_credit.load(Ordering::Relaxed)
            && owes_credit.swap(false, Ordering::SeqCst)
        {
            self.current().iter().filter_map(PeerLinks::route).for_each(Route::grant_credit);
        }
    }

    /// Takes a signal from `peer`, which runs on this member with these URLs. Returns `false` if that peer was removed.
    pub(crate) fn hear(&self, peer: NodeId, (member, urls): (NodeId, &[String]), signal: Signal) -> bool {
        let mut links = self.current();
        if links.iter().all(|links| links.peer != peer) {
            if self.is_removed(peer) {
                return false;
            }
            if signal.wants_refusal() {
                self.introduce(peer, urls.to_vec());
                links = self.current();
            }
        }
        if let (Some(sharing), Some(route)) =
            (&self.sharing, links.iter().find(|links| links.peer == peer).and_then(PeerLinks::route))
        {
            let (has_changed, is_owed_credit) = route.hear(member, signal);
            if is_owed_credit {
                sharing.owes_credit.store(true, Ordering::SeqCst);
            }
            if has_changed {
                self.report_absent();
            }
        }
        if signal == Signal::Removed {
            self.events().iter().for_each(|events| events.removed());
        }
        true
    }

    pub(crate) fn link_changed(&self, member: NodeId, change: LinkChange) {
        for route in self.current().iter().filter_map(PeerLinks::route) {
            if route.link_changed(member, change) {
                self.report_absent();
            }
        }
    }

    /// `None` if the group has connections of its own.
    pub(super) fn new_route(&self, peer: NodeId, counters: &Arc<PeerMetrics>) -> Option<Arc<Route>> {
        let Sharing { links, host_of, inflight_bytes_max, .. } = self.sharing.as_ref()?;
        let channel = Channel { cluster: self.config.me.cluster, from: self.id(), to: peer };
        Some(Arc::new(Route::new(
            channel,
            links.clone(),
            host_of.clone(),
            counters.clone(),
            *inflight_bytes_max,
        )))
    }

    /// Asks the peers that are not known to run, and reports them as absent meanwhile.
    pub(crate) fn open_routes(&self) {
        self.current()
            .iter()
            .filter_map(PeerLinks::route)
            .filter(|route| !route.is_present())
            .for_each(Route::open);
        self.report_absent();
    }

    fn report_absent(&self) {
        let (Some(sharing), Some(events)) = (&self.sharing, self.events()) else { return };
        let mut reported = lock(&sharing.absent);
        let links = self.current();
        let absent = links.iter().filter(|links| links.route().is_some_and(|route| !route.is_present()));
        let absent = Vec::from_iter(absent.map(|links| links.peer));
        if *reported != absent {
            reported.clone_from(&absent);
            events.absent(absent);
        }
    }
}
