//! The outgoing connections to all peers, kept in step with the roster.

mod sharing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, RwLock};

use bytes::Bytes;
use consensus::{Keys, Lane, Membership};
use member_starts::Announcement;
use tokio::sync::mpsc;
use types::sync::{IgnorePoison, lock};
use types::{ColdSort, NodeId, Rope, Time};

use self::sharing::Sharing;
use crate::address::Address;
use crate::dialer::Dialer;
use crate::frame::{Hello, JoinResponse, Purpose};
use crate::link::{Link, LinkEvents};
use crate::link_threads::LinkThreads;
use crate::peer_metrics::{PeerMetrics, PeerRegistry};
use crate::roster::Roster;
use crate::rpc_port::Greeted;
use crate::shared::Route;
use crate::starts::Starts;
use crate::stream::PeerTls;
use crate::version::{MemberVersion, with_version};

/// What [`Peers`] needs from its node.
pub struct PeersConfig {
    /// The greeting, whose `from` and `to` are both this member.
    pub me: Hello,
    /// The cluster version that greetings show.
    pub version: Arc<MemberVersion>,
    /// The starts of this member and of its peers.
    pub starts: Arc<Starts>,
    /// The members' signing keys, under BFT.
    pub keys: Option<Keys>,
    /// The first frame of every connection: this member's peer URLs.
    pub introduction: Bytes,
    /// The certificates for `https://` peers.
    pub tls: Option<PeerTls>,
    /// Where traffic is counted.
    pub metrics: Arc<PeerRegistry>,
    /// The monotonic clock that times round trips.
    pub clock: Box<dyn Fn() -> Time + Send + Sync>,
}

/// The outgoing side: a link a lane and peer.
pub struct Peers {
    config: PeersConfig,
    roster: Mutex<Roster>,
    links: RwLock<Arc<Vec<PeerLinks>>>,
    threads: LinkThreads,
    rpc_listener: Mutex<Option<mpsc::Sender<Greeted>>>,
    /// `None` if the connections are always this group's own.
    sharing: Option<Sharing>,
}

#[derive(Clone)]
pub(crate) struct PeerLinks {
    pub(crate) peer: NodeId,
    addresses: Vec<Address>,
    pub(crate) counters: Arc<PeerMetrics>,
    path: Path,
}

#[derive(Clone)]
enum Path {
    Own { control: Arc<Link>, bulk: Arc<Link> },
    Shared(Arc<Route>),
}

impl Peers {
    /// Dials the peers that `roster` names.
    pub fn new(config: PeersConfig, roster: Roster, events: Arc<dyn LinkEvents>) -> Peers {
        Peers::start(config, roster, events, None)
    }

    fn start(
        config: PeersConfig,
        roster: Roster,
        events: Arc<dyn LinkEvents>,
        sharing: Option<Sharing>,
    ) -> Peers {
        let (roster, links, threads) = (Mutex::new(roster), RwLock::default(), LinkThreads::new(events));
        let peers = Peers { config, roster, links, threads, rpc_listener: Mutex::default(), sharing };
        peers.follow(&peers.roster());
        peers
    }

    /// Another configuration is in force here.
    pub fn put_in_force(&self, membership: &Membership) {
        let mut roster = self.roster();
        roster.put_in_force(membership);
        if matches!(self.config.me.purpose, Purpose::Talk(_)) {
            self.config.starts.put_in_force(membership);
        }
        self.follow(&roster);
    }

    /// This much about the members is applied here. Returns whether this node was removed.
    #[must_use]
    pub fn apply(&self, membership: &Membership, started: BTreeSet<NodeId>) -> bool {
        let mut roster = self.roster();
        roster.apply(membership, started);
        if matches!(self.config.me.purpose, Purpose::Talk(_)) {
            self.config.starts.retain(&|member| !roster.is_removed(member));
        }
        self.follow(&roster);
        roster.is_removed(self.config.me.from)
    }

    /// A peer that connected says where it lives.
    pub fn introduce(&self, peer: NodeId, urls: Vec<String>) {
        let mut roster = self.roster();
        roster.introduce(peer, urls);
        self.follow(&roster);
    }

    /// Somebody else says where a peer may be. That matters only while the peer cannot be reached.
    pub fn suggest(&self, peer: NodeId, urls: Vec<String>) {
        if !self.is_connected(peer) {
            let mut roster = self.roster();
            roster.suggest(peer, urls);
            self.follow(&roster);
        }
    }

    /// Takes the start that the log records for a member.
    pub fn learn_start(&self, member: NodeId, recorded: &Announcement) {
        if self.config.starts.learn(member, recorded) {
            self.suggest(member, recorded.peer_urls.clone());
        }
    }

    /// The starts of this member and of its peers.
    pub fn starts(&self) -> &Arc<Starts> {
        &self.config.starts
    }

    /// Opens a new connection to a peer, greets it and hangs up. The links are not touched. Blocks for up to a few seconds for each address.
    ///
    /// # Errors
    /// Why the peer cannot be reached, or refuses this member.
    pub fn try_dial(&self, peer: NodeId) -> io::Result<()> {
        self.ask_process(peer, &self.addresses(peer)).map(drop)
    }

    /// As [`try_dial`](Peers::try_dial), at these URLs. Returns the id of the process that answers.
    ///
    /// # Errors
    /// Likewise.
    pub fn process_at(&self, peer: NodeId, urls: &[String]) -> io::Result<u64> {
        let addresses: Result<Vec<_>, _> = urls.iter().map(|url| Address::of(url)).collect();
        self.ask_process(peer, &addresses.map_err(io::Error::other)?)
    }

    fn ask_process(&self, peer: NodeId, addresses: &[Address]) -> io::Result<u64> {
        let dialed = self.dialer(peer, Purpose::AskProcess).dial(addresses, &[]).map_err(io::Error::other)?;
        dialed.process.ok_or_else(|| io::Error::other("it answers another question"))
    }

    pub(crate) fn dialer(&self, peer: NodeId, purpose: Purpose) -> Dialer {
        let PeersConfig { version, starts, tls, .. } = &self.config;
        let hello = self.signed_hello(peer, purpose);
        Dialer { hello, version: version.clone(), starts: starts.clone(), tls: tls.clone() }
    }

    /// Whether a node is a member, as far as this one knows.
    pub fn is_member(&self, node: NodeId) -> bool {
        self.roster().is_member(node)
    }

    /// Whether both lanes to a peer are connected. An idle lane may not notice for long that its peer has gone, so losing either counts.
    pub fn is_connected(&self, peer: NodeId) -> bool {
        self.current().iter().any(|links| links.peer == peer && links.counters.is_connected())
    }

    /// The version that this member is bound to.
    pub fn version(&self) -> &MemberVersion {
        &self.config.version
    }

    pub(crate) fn addresses(&self, peer: NodeId) -> Vec<Address> {
        self.current()
            .iter()
            .find(|links| links.peer == peer)
            .map(|links| links.addresses.clone())
            .unwrap_or_default()
    }

    pub(crate) fn all_addresses(&self) -> BTreeMap<NodeId, Vec<Address>> {
        self.current().iter().map(|links| (links.peer, links.addresses.clone())).collect()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.config.me.from
    }

    /// `None` once stopped.
    pub(crate) fn events(&self) -> Option<Arc<dyn LinkEvents>> {
        self.threads.events()
    }

    /// The greeting for a connection that is opened now.
    pub(crate) fn greeting(&self, to: NodeId, purpose: Purpose) -> Hello {
        let hello = self.signed_hello(to, purpose);
        Hello { protocol: with_version(hello.protocol, self.config.version.get()), ..hello }
    }

    /// The signature does not cover the version.
    fn signed_hello(&self, to: NodeId, purpose: Purpose) -> Hello {
        let hello = Hello { to, purpose, ..self.config.me };
        self.config.keys.as_ref().map_or(hello, |keys| hello.signed(keys))
    }

    pub(crate) fn rpc_listener(&self) -> MutexGuard<'_, Option<mpsc::Sender<Greeted>>> {
        lock(&self.rpc_listener)
    }

    /// Whether a member was removed.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.roster().is_removed(node)
    }

    /// What those show who connect to an encrypted port.
    pub(crate) fn tls(&self) -> Option<&PeerTls> {
        self.config.tls.as_ref()
    }

    /// Whether a greeting comes from who it says, as far as that matters here.
    pub(crate) fn is_genuine(&self, hello: &Hello) -> bool {
        self.config.keys.as_ref().is_none_or(|keys| hello.is_signed(keys))
    }

    /// Whether peers may be Byzantine.
    pub(crate) fn is_byzantine(&self) -> bool {
        self.config.keys.is_some()
    }

    /// What a node is told that was added and does not know who it is.
    pub(crate) fn join_response(&self) -> JoinResponse {
        let roster = self.roster();
        let (membership, started) = roster.applied();
        let started = started.iter().copied().collect();
        JoinResponse {
            cluster: self.config.me.cluster,
            protocol: with_version(self.config.me.protocol, self.config.version.get()),
            membership: membership.clone(),
            started,
        }
    }

    /// Sends one control frame now.
    pub fn send_control(&self, to: NodeId, frame: Bytes) {
        self.send_one(to, Lane::Control, frame);
    }

    /// Sends one frame now.
    pub fn send_one(&self, to: NodeId, lane: Lane, frame: Bytes) {
        if let Some(links) = self.current().iter().find(|links| links.peer == to) {
            links.send(lane, &mut VecDeque::from([frame.into()]));
        }
    }

    /// `peer` was heard from: links to it that wait to dial again do so now.
    pub fn peer_is_back(&self, peer: NodeId) {
        if let Some(PeerLinks { path: Path::Own { control, bulk }, .. }) =
            self.current().iter().find(|links| links.peer == peer)
        {
            control.peer_is_back();
            bulk.peer_is_back();
        }
    }

    /// Ends every link, and waits for their threads.
    pub fn stop(&self) {
        self.threads.stop(|| self.current().iter().for_each(PeerLinks::stop));
    }

    /// Makes the links those that the roster asks for.
    fn follow(&self, roster: &Roster) {
        if self.events().is_none() {
            return;
        }
        let wanted = roster.peers();
        let current = self.current();
        let is_as_wanted = |links: &PeerLinks| match links.path {
            Path::Own { .. } => !self.is_sharing() && wanted.get(&links.peer) == Some(&links.addresses),
            Path::Shared(_) => wanted.contains_key(&links.peer),
        };
        if current.len() == wanted.len() && current.iter().all(is_as_wanted) {
            return;
        }
        let mut next: Vec<PeerLinks> = current.iter().filter(|links| is_as_wanted(links)).cloned().collect();
        for links in current.iter().filter(|links| !is_as_wanted(links)) {
            links.stop();
            if !wanted.contains_key(&links.peer) {
                self.config.metrics.remove(links.peer);
            }
        }
        let new: BTreeMap<_, _> =
            wanted.into_iter().filter(|(peer, _)| next.iter().all(|links| links.peer != *peer)).collect();
        for (peer, addresses) in new {
            match self.connect(peer, addresses) {
                Ok(links) => next.push(links),
                Err(error) => {
                    tracing::error!(%peer, "the system refuses what a peer's connections need: {error}")
                }
            }
        }
        next.cold_sort_by_key(|links| links.peer);
        *self.links.write().ignore_poison() = Arc::new(next);
        self.open_routes();
    }

    fn connect(&self, peer: NodeId, addresses: Vec<Address>) -> io::Result<PeerLinks> {
        let counters = self.config.metrics.of(peer);
        if let Some(route) = self.new_route(peer, &counters) {
            return Ok(PeerLinks { peer, addresses, counters, path: Path::Shared(route) });
        }
        let start = |lane| {
            self.start_link(
                (peer, &addresses),
                self.config.me.purpose.on(lane),
                counters.clone(),
                &self.threads,
            )
        };
        let control = start(Lane::Control)?;
        let bulk = start(Lane::Bulk).inspect_err(|_| control.stop())?;
        Ok(PeerLinks { peer, addresses, counters, path: Path::Own { control, bulk } })
    }

    /// Starts dialing a peer as this node.
    pub(crate) fn start_link(
        &self,
        (peer, addresses): (NodeId, &[Address]),
        purpose: Purpose,
        counters: Arc<PeerMetrics>,
        threads: &LinkThreads,
    ) -> io::Result<Arc<Link>> {
        let link = Arc::new(Link::new(
            self.dialer(peer, purpose),
            addresses.to_vec(),
            self.config.introduction.clone(),
            counters,
        )?);
        self.config.starts.watch(&link);
        threads.start(link.clone(), None)?;
        Ok(link)
    }

    pub(crate) fn now(&self) -> Time {
        (self.config.clock)()
    }

    pub(crate) fn metrics(&self) -> &PeerRegistry {
        &self.config.metrics
    }

    pub(crate) fn current(&self) -> Arc<Vec<PeerLinks>> {
        self.links.read().ignore_poison().clone()
    }

    fn roster(&self) -> MutexGuard<'_, Roster> {
        lock(&self.roster)
    }
}

impl Drop for Peers {
    fn drop(&mut self) {
        self.stop();
    }
}

impl PeerLinks {
    /// Sends frames in order without blocking, and leaves `frames` empty.
    pub(crate) fn send(&self, lane: Lane, frames: &mut VecDeque<Rope>) {
        match (&self.path, lane) {
            (Path::Own { control, .. }, Lane::Control) => control.send(frames),
            (Path::Own { bulk, .. }, Lane::Bulk) => bulk.send(frames),
            (Path::Shared(route), _) => route.send(lane, frames),
        }
    }

    fn route(&self) -> Option<&Route> {
        if let Path::Shared(route) = &self.path { Some(route) } else { None }
    }

    fn stop(&self) {
        match &self.path {
            Path::Own { control, bulk } => [control, bulk].iter().for_each(|link| link.stop()),
            Path::Shared(route) => route.stop(),
        }
    }
}
