//! This process's start, and the starts of the other members that it follows. `member-starts` decides; this ends the connections.
//!
//! ```text
//!   hello ──▶ verdict Introduce ──▶ views, Claim ──▶ verdict                 group 0's lanes (`introduction`)
//!   hello ──▶ verdict Process, if the dialer is the followed process         every other connection
//! ```
//!
//! The id of a dialing process shows whether its program announces starts. Releases before 0.8.0 do not, and are refused.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Instant;

use consensus::{Lane, Membership};
use member_starts::{
    Admission, Announcement, Claim, Contacts, Greeting, OldDisk, OwnDisk, Peer, PeerRecord, PeerTable,
    Position, Rival, View, Vouch,
};
use sim_hooks::{planted, reached};
use types::sync::lock;
use types::{NodeId, Time};

use crate::frame::{Hello, Purpose};
use crate::link::Link;
use crate::peer_metrics::PeerRegistry;
use crate::rtt;

/// The upper half of the id of a process that announces its start. Earlier releases draw all 64 bits at random.
const ANNOUNCES: u64 = 0x7374_6172;

/// Makes the id of a process from a random number.
pub fn process_id(random: u32) -> u64 {
    ANNOUNCES << 32 | u64::from(random)
}

/// Whether the program of this process announces its start.
pub(crate) fn announces_start(process: u64) -> bool {
    process >> 32 == ANNOUNCES
}

/// What a member's disk does for its [`Starts`]. Both calls may wait for the disk.
pub trait StartsStore: Send + Sync {
    /// Replaces the stored records of all peers.
    ///
    /// # Errors
    /// They could not be written.
    fn save_peers(&self, peers: Vec<StoredPeer>) -> io::Result<()>;

    /// Records that the disk is old, and ends the process. It is called once at most.
    fn found_old(&self, finding: OldDisk);
}

/// What is stored about one peer.
#[derive(Clone, Debug)]
pub struct StoredPeer {
    member: NodeId,
    record: PeerRecord,
}

types::wire_fields! { StoredPeer { member, record } }

/// What [`Starts`] begins from.
pub struct StartsConfig {
    /// This process, whose start is durable.
    pub own: Announcement,
    /// When those recent starts were, in Unix milliseconds, that followed no clean stop.
    pub unclean_starts: Vec<u64>,
    /// What the last run has stored.
    pub peers: Vec<StoredPeer>,
    /// Under BFT, how many members may be faulty.
    pub byzantine_max: Option<usize>,
    /// The clock that times group 0's probes.
    pub clock: Box<dyn Fn() -> Time + Send + Sync>,
    /// Where group 0 counts its traffic.
    pub metrics: Arc<PeerRegistry>,
    /// The disk.
    pub store: Arc<dyn StartsStore>,
}

/// The starts that all groups of a process share. Until it is opened, it admits every process.
#[derive(Default)]
pub struct Starts {
    state: Mutex<State>,
    /// Held while the peers are saved, so that a slow write cannot undo a later one.
    saving: Mutex<()>,
    is_save_due: AtomicBool,
}

#[derive(Default)]
struct State {
    table: PeerTable,
    own_disk: OwnDisk,
    /// Once set, this process exchanges nothing more with its peers.
    is_old: bool,
    unclean_starts: Vec<u64>,
    /// `None` unless it is open.
    store: Option<Arc<dyn StartsStore>>,
    clock: Option<Box<dyn Fn() -> Time + Send + Sync>>,
    metrics: Arc<PeerRegistry>,
    /// The configuration that is in force in group 0.
    membership: Membership,
    /// The incoming connections of group 0.
    lanes: Vec<IncomingLane>,
    /// The outgoing connections of all groups.
    links: Vec<Weak<Link>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct IncomingLane {
    member: NodeId,
    process: u64,
    since: Instant,
}

/// A process counts as connected while this exists.
pub(crate) struct Connected<'a>(&'a Starts, IncomingLane);

impl Starts {
    /// Begins a run of the member.
    pub fn open(&self, config: StartsConfig) {
        let StartsConfig { own, unclean_starts, peers, byzantine_max, clock, metrics, store } = config;
        let peers = peers.into_iter().map(|it| (it.member, Peer::restored(it.record))).collect();
        let is_believed = byzantine_max.unwrap_or(0) == 0;
        planted!(OldDiskVotes => let is_believed = false);
        *self.state() = State {
            own_disk: OwnDisk::new(own.history.clone(), byzantine_max.unwrap_or(0) + 1),
            table: PeerTable::new(own, peers, is_believed),
            clock: Some(clock),
            metrics,
            unclean_starts,
            store: Some(store),
            ..State::default()
        };
    }

    /// Ends the run. Nothing is stored once this has returned.
    pub fn close(&self) {
        let _saving = lock(&self.saving);
        self.state().store = None;
    }

    /// Stores what is known about the peers. A failure costs only what a restart would have detected with it.
    pub fn save(&self) {
        let _saving = lock(&self.saving);
        self.is_save_due.store(false, Ordering::SeqCst);
        let state = self.state();
        let stored =
            |(member, peer): (&NodeId, &Peer)| StoredPeer { member: *member, record: peer.record().clone() };
        let peers = Vec::from_iter(
            state.table.peers().iter().filter(|(_, peer)| peer.followed().is_some()).map(stored),
        );
        let store = state.store.clone().filter(|_| !peers.is_empty());
        drop(state);
        if let Some(Err(error)) = store.map(|store| store.save_peers(peers)) {
            tracing::warn!("cannot store the starts of the other members: {error}");
        }
    }

    /// The id of this process, for its greetings.
    pub fn process(&self) -> u64 {
        self.state().table.own().process
    }

    /// What this process says about itself.
    pub fn own(&self) -> Announcement {
        self.state().table.own().clone()
    }

    /// Notes that the log records the start of this process.
    pub fn note_recorded(&self) {
        self.state().table.note_recorded();
    }

    /// When this disk's recent starts were, in Unix milliseconds, that followed no clean stop.
    pub fn unclean_starts(&self) -> Vec<u64> {
        self.state().unclean_starts.clone()
    }

    /// The process that is followed for each other member.
    pub fn followed(&self) -> BTreeMap<NodeId, Announcement> {
        let state = self.state();
        state
            .table
            .peers()
            .iter()
            .filter_map(|(member, peer)| Some((*member, peer.followed()?.clone())))
            .collect()
    }

    /// Whether `member` has found its disk old, and has not caught up since.
    pub fn is_under_repair(&self, member: NodeId) -> bool {
        self.state().table.peers().get(&member).is_some_and(Peer::is_under_repair)
    }

    /// Notes that `member` holds committed entries durably up to `position`.
    pub fn acknowledged(&self, member: NodeId, position: Position) {
        if let Some(peer) = self.state().table.peers_mut().get_mut(&member) {
            peer.acknowledged(position);
        }
    }

    /// Forgets the positions in a group that this member has left.
    pub fn forget_group(&self, group: u64) {
        self.state().table.peers_mut().values_mut().for_each(|peer| peer.forget_group(group));
    }

    /// Compares the end of a log that has just been opened with what the peers claim, now and later.
    pub fn opened(&self, end: Position) {
        let finding = self.state().own_disk.opened(end);
        self.act_on(finding);
    }

    /// Compares this disk with what `witness` knows of the member's earlier processes.
    pub fn hear(&self, witness: NodeId, claim: Claim) {
        let finding = self.state().own_disk.hear(witness, claim);
        self.act_on(finding);
    }

    /// Whether frames from this process of `member` are taken.
    pub(crate) fn admits(&self, member: NodeId, process: u64) -> bool {
        self.state().admits(member, process)
    }

    /// Whether `member` is connected with another process than this one, which is then not worth talking to.
    pub(crate) fn is_displaced(&self, member: NodeId, process: u64) -> bool {
        planted!(CloneReplacesMember => return false);
        let state = self.state();
        state.is_old || state.rival_of(member, process).is_some()
    }

    /// The other members that are connected, with the URLs that they have announced.
    pub(crate) fn neighbours(&self) -> Vec<(NodeId, Vec<String>)> {
        let state = self.state();
        let is_connected = |member: &NodeId| state.lanes.iter().any(|lane| lane.member == *member);
        let connected = state.table.peers().iter().filter(|(member, _)| is_connected(member));
        connected.filter_map(|(member, peer)| Some((*member, peer.followed()?.peer_urls.clone()))).collect()
    }

    /// Takes the configuration that is in force in group 0.
    pub(crate) fn put_in_force(&self, membership: &Membership) {
        self.state().membership = membership.clone();
    }

    /// This process, and those that it follows.
    pub(crate) fn view(&self) -> View {
        let view = self.state().table.view();
        planted!(CopyJoinsBothClusters => return View { follows: Vec::new(), ..view });
        view
    }

    /// The live processes that the sender of `hello` joins if it is admitted.
    pub(crate) fn vouches(&self, hello: &Hello) -> Vec<Vouch> {
        planted!(CopyJoinsBothClusters => return Vec::new());
        self.state().judge(hello.to, |table, it| table.vouches(it, hello.from, hello.incarnation))
    }

    /// See [`PeerTable::hold`].
    pub(crate) fn hold(&self, vouches: Vec<Vouch>) -> Option<Greeting> {
        let mut state = self.state();
        let now = state.now();
        state.table.hold(now, vouches)
    }

    /// See [`PeerTable::release`].
    pub(crate) fn release(&self, greeting: Greeting) {
        self.state().table.release(greeting);
    }

    /// Judges a process that has sent `hello` from `source`.
    pub(crate) fn admit(self: &Arc<Self>, hello: &Hello, new: &View, source: IpAddr) -> (Admission, Claim) {
        let (member, process) = (hello.from, hello.incarnation);
        let mut state = self.state();
        let connected = state.rival_of(member, process);
        let rival = connected.map(|since| {
            let counters = state.metrics.of(member);
            let is_reached = counters.is_connected();
            let answered = Time(counters.answered_probe.get());
            Rival { connected_for: since.elapsed(), is_reached, answered }
        });
        planted!(CloneReplacesMember => let rival = rival.filter(|_| false));
        let record = |state: &State| state.table.peers().get(&member).map(|peer| peer.record().clone());
        let before = record(&state).unwrap_or_default();
        let had_other = connected.is_some() || state.followed(member).is_some();
        let (admission, claim) = state.judge(hello.to, |table, it| table.admit(it, member, new, rival));
        let has_changed = record(&state).unwrap_or_default() != before;
        drop(state);
        if admission == Admission::Replaces && had_other {
            reached!("a new process replaces one that is still connected", if connected.is_some());
            self.end_links(member, &|reached| reached != Some(process));
        }
        self.follow_up(admission, (member, process), source);
        if has_changed {
            self.save_soon();
        }
        (admission, claim)
    }

    /// Whether the process that has answered `hello` at `address` may be believed and talked to.
    pub(crate) fn trusts(self: &Arc<Self>, hello: &Hello, other: &View, address: IpAddr) -> bool {
        let objection = self.state().judge(hello.from, |table, it| table.objection(it, hello.to, other));
        let Some(objection) = objection else { return true };
        self.follow_up(objection, (hello.to, other.process.process), address);
        if objection == Admission::PartOfCopy {
            self.save_soon();
        }
        false
    }

    /// Takes the start that the log records for `member`. Returns whether it is followed from now on.
    pub(crate) fn learn(self: &Arc<Self>, member: NodeId, recorded: &Announcement) -> bool {
        planted!(OldDiskVotes => return false);
        let mut state = self.state();
        let had_rival = state.rival_of(member, recorded.process).is_some();
        let is_newer = state.table.peers_mut().entry(member).or_default().learn(recorded);
        drop(state);
        if is_newer && had_rival {
            self.end_links(member, &|reached| reached != Some(recorded.process));
        }
        if is_newer {
            self.save_soon();
        }
        is_newer
    }

    /// Notes a connection of group 0 from an admitted process.
    pub(crate) fn connected(&self, member: NodeId, process: u64) -> Connected<'_> {
        let lane = IncomingLane { member, process, since: Instant::now() };
        let mut state = self.state();
        state.lanes.push(lane);
        state.table.note_connected(member, process);
        drop(state);
        // A link may have reached an earlier process since this one was admitted.
        self.end_links(member, &|reached| reached.is_some_and(|reached| reached != process));
        Connected(self, lane)
    }

    /// Forgets the members that were removed.
    pub(crate) fn retain(&self, is_kept: &dyn Fn(NodeId) -> bool) {
        self.state().table.peers_mut().retain(|member, _| is_kept(*member));
    }

    /// Ends the connections of `link` whenever its peer's process is replaced.
    pub(crate) fn watch(&self, link: &Arc<Link>) {
        let links = &mut self.state().links;
        links.retain(|link| link.strong_count() > 0);
        links.push(Arc::downgrade(link));
    }

    /// Where this member's links have reached `member`.
    pub(crate) fn address_of(&self, member: NodeId) -> Option<SocketAddr> {
        self.links().iter().filter(|link| link.peer() == member).find_map(|link| link.peer_address())
    }

    fn follow_up(&self, admission: Admission, (member, process): (NodeId, u64), address: IpAddr) {
        if admission == Admission::Undecided {
            let probe = rtt::probe(self.state().now());
            let carries_probes =
                |link: &&Arc<Link>| link.purpose() == Purpose::Talk(Lane::Control) && link.is_connected();
            for link in self.links().iter().filter(carries_probes) {
                link.send(&mut VecDeque::from([probe.clone()]));
            }
        } else if admission == Admission::PartOfCopy {
            reached!("a process is refused as part of a copy of the cluster");
            self.end_links(member, &|reached| reached == Some(process));
            let metrics = self.state().metrics.clone();
            metrics.duplicates.note_part_of_copy(member, process, address, Instant::now());
        }
    }

    fn act_on(&self, finding: Option<OldDisk>) {
        planted!(OldDiskVotes => return);
        let Some(finding) = finding else { return };
        let mut state = self.state();
        let was_known = std::mem::replace(&mut state.is_old, true);
        let Some(store) = state.store.clone().filter(|_| !was_known) else { return };
        drop(state);
        reached!("a disk is found to be old");
        self.links().iter().for_each(|link| link.disconnect_if(&|_| true));
        store.found_old(finding);
    }

    /// `is_ended` gets the process that a link has reached, if it knows.
    fn end_links(&self, member: NodeId, is_ended: &dyn Fn(Option<u64>) -> bool) {
        self.links()
            .iter()
            .filter(|link| link.peer() == member)
            .for_each(|link| link.disconnect_if(is_ended));
    }

    /// A peer's connection must not wait for this member's disk.
    fn save_soon(self: &Arc<Self>) {
        if !self.is_save_due.swap(true, Ordering::SeqCst) {
            let starts = self.clone();
            if std::thread::Builder::new().name("peer-starts".into()).spawn(move || starts.save()).is_err() {
                self.save();
            }
        }
    }

    fn links(&self) -> Vec<Arc<Link>> {
        self.state().links.iter().filter_map(Weak::upgrade).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn now(&self) -> Time {
        self.clock.as_ref().map_or(Time::default(), |clock| clock())
    }

    /// Shows the table the connections that member `me` has now.
    fn judge<T>(&mut self, me: NodeId, decide: impl FnOnce(&mut PeerTable, Contacts<'_>) -> T) -> T {
        let has_lane =
            |member| self.lanes.iter().any(|it| it.member == member && self.admits(member, it.process));
        let connected =
            self.metrics.all().into_iter().filter(|(member, it)| it.is_connected() && has_lane(*member));
        let answered =
            BTreeMap::from_iter(connected.map(|(member, it)| (member, Time(it.answered_probe.get()))));
        let now = self.now();
        let membership = &self.membership;
        let is_quorum = |alive: &[NodeId]| membership.is_quorum(|member| alive.contains(&member));
        decide(&mut self.table, Contacts { now, me, answered: &answered, is_quorum: &is_quorum })
    }

    fn followed(&self, member: NodeId) -> Option<&Announcement> {
        self.table.peers().get(&member)?.followed()
    }

    fn admits(&self, member: NodeId, process: u64) -> bool {
        let followed = self.followed(member);
        !self.is_old && followed.is_none_or(|it| it.process == process)
    }

    /// When an admitted process of `member` other than `process` has last connected, if it still is.
    fn rival_of(&self, member: NodeId, process: u64) -> Option<Instant> {
        let others = self.lanes.iter().filter(|lane| lane.member == member && lane.process != process);
        others.filter(|lane| self.admits(member, lane.process)).map(|lane| lane.since).max()
    }
}

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        let lanes = &mut self.0.state().lanes;
        if let Some(index) = lanes.iter().position(|lane| *lane == self.1) {
            lanes.swap_remove(index);
        }
    }
}

impl fmt::Debug for Starts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Starts").field("own", self.state().table.own()).finish_non_exhaustive()
    }
}
