//! This process's start, and the starts of the other members that it follows. `member-starts` decides; this ends the connections.
//!
//! ```text
//!   hello ──▶ verdict Introduce ──▶ Introduction ──▶ Claim, verdict          group 0's lanes (`introduction`)
//!   hello ──▶ verdict Process, if the dialer is the followed process         every other connection
//! ```
//!
//! Starts are announced from cluster version 7. A PBFT cluster stays at version 1, so there the id of the dialing process shows whether its
//! program announces starts. Nothing is announced to a member that does not ask.

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Instant;

use member_starts::{Admission, Announcement, Claim, OldDisk, OwnDisk, Peer, PeerRecord, Position, Rival};
use sim_hooks::{planted, reached};
use state_machine::Feature;
use types::sync::lock;
use types::{NodeId, Time};

use crate::link::Link;
use crate::version::MemberVersion;

/// The upper half of the id of a process that announces its start. Release 0.7.0 draws all 64 bits at random.
const ANNOUNCES: u64 = 0x7374_6172;

/// Makes the id of a process from a random number.
pub fn process_id(random: u32) -> u64 {
    ANNOUNCES << 32 | u64::from(random)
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
    /// The version that this member is bound to.
    pub version: Arc<MemberVersion>,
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
    own: Announcement,
    own_disk: OwnDisk,
    /// Once set, this process exchanges nothing more with its peers.
    is_old: bool,
    unclean_starts: Vec<u64>,
    byzantine_max: Option<usize>,
    version: Arc<MemberVersion>,
    /// `None` unless it is open.
    store: Option<Arc<dyn StartsStore>>,
    peers: BTreeMap<NodeId, Peer>,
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
        let StartsConfig { own, unclean_starts, peers, byzantine_max, version, store } = config;
        *self.state() = State {
            own_disk: OwnDisk::new(own.history.clone(), byzantine_max.unwrap_or(0) + 1),
            peers: peers.into_iter().map(|it| (it.member, Peer::restored(it.record))).collect(),
            own,
            unclean_starts,
            byzantine_max,
            version,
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
        let peers =
            Vec::from_iter(state.peers.iter().filter(|(_, peer)| peer.followed().is_some()).map(stored));
        let store = state.store.clone().filter(|_| !peers.is_empty());
        drop(state);
        if let Some(Err(error)) = store.map(|store| store.save_peers(peers)) {
            tracing::warn!("cannot store the starts of the other members: {error}");
        }
    }

    /// The id of this process, for its greetings.
    pub fn process(&self) -> u64 {
        self.state().own.process
    }

    /// What this process says about itself.
    pub fn own(&self) -> Announcement {
        self.state().own.clone()
    }

    /// When this disk's recent starts were, in Unix milliseconds, that followed no clean stop.
    pub fn unclean_starts(&self) -> Vec<u64> {
        self.state().unclean_starts.clone()
    }

    /// The process that is followed for each other member.
    pub fn followed(&self) -> BTreeMap<NodeId, Announcement> {
        let state = self.state();
        state.peers.iter().filter_map(|(member, peer)| Some((*member, peer.followed()?.clone()))).collect()
    }

    /// Whether `member` has found its disk old, and has not caught up since.
    pub fn is_under_repair(&self, member: NodeId) -> bool {
        self.state().peers.get(&member).is_some_and(Peer::is_under_repair)
    }

    /// Whether the members may tell each other about starts and log positions.
    pub fn are_announced(&self) -> bool {
        self.state().are_announced()
    }

    /// Notes that `member` holds committed entries durably up to `position`.
    pub fn acknowledged(&self, member: NodeId, position: Position) {
        if let Some(peer) = self.state().peers.get_mut(&member) {
            peer.acknowledged(position);
        }
    }

    /// Forgets the positions in a group that this member has left.
    pub fn forget_group(&self, group: u64) {
        self.state().peers.values_mut().for_each(|peer| peer.forget_group(group));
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

    /// Whether the dialing `process` must have announced its start.
    pub(crate) fn is_expected_of(&self, process: u64) -> bool {
        self.state().is_expected_of(process)
    }

    /// Whether frames from this process of `member` are taken.
    pub(crate) fn admits(&self, member: NodeId, process: u64) -> bool {
        self.state().admits(member, process)
    }

    /// Whether `member` is connected with another process than this one, which is then not worth talking to.
    pub(crate) fn is_displaced(&self, member: NodeId, process: u64) -> bool {
        planted!(CloneReplacesMember => return false);
        let state = self.state();
        state.is_old || (state.is_expected_of(process) && state.rival_of(member, process).is_some())
    }

    /// The other members that are connected, with the URLs that they have announced.
    pub(crate) fn neighbours(&self) -> Vec<(NodeId, Vec<String>)> {
        let state = self.state();
        let is_connected = |member: &NodeId| state.lanes.iter().any(|lane| lane.member == *member);
        let connected = state.peers.iter().filter(|(member, _)| is_connected(member));
        connected.filter_map(|(member, peer)| Some((*member, peer.followed()?.peer_urls.clone()))).collect()
    }

    /// Judges a process that has announced itself. `is_reached` and `answered` describe this member's links to `member`, as in [`Rival`].
    pub(crate) fn admit(
        self: &Arc<Self>,
        now: Time,
        (member, new): (NodeId, &Announcement),
        (is_reached, answered): (bool, Time),
    ) -> (Admission, Claim) {
        let mut state = self.state();
        let connected = state.rival_of(member, new.process);
        let rival = connected.map(|since| Rival { connected_for: since.elapsed(), is_reached, answered });
        planted!(CloneReplacesMember => let rival = rival.filter(|_| false));
        let is_believed = state.byzantine_max.unwrap_or(0) == 0;
        planted!(OldDiskVotes => let is_believed = false);
        let peer = state.peers.entry(member).or_default();
        let before = peer.record().clone();
        let had_other = connected.is_some() || peer.followed().is_some();
        let (admission, claim) = peer.admit(now, new, rival, is_believed);
        let has_changed = *peer.record() != before;
        drop(state);
        if admission == Admission::Replaces && had_other {
            reached!("a new process replaces one that is still connected", if connected.is_some());
            self.end_links(member, &|reached| reached != Some(new.process));
        }
        if has_changed {
            self.save_soon();
        }
        (admission, claim)
    }

    /// Takes the start that the log records for `member`. Returns whether it is followed from now on.
    pub(crate) fn learn(self: &Arc<Self>, member: NodeId, recorded: &Announcement) -> bool {
        planted!(OldDiskVotes => return false);
        let mut state = self.state();
        let had_rival = state.rival_of(member, recorded.process).is_some();
        let is_newer = state.peers.entry(member).or_default().learn(recorded);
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
        self.state().lanes.push(lane);
        // A link may have reached an earlier process since this one was admitted.
        self.end_links(member, &|reached| reached.is_some_and(|reached| reached != process));
        Connected(self, lane)
    }

    /// Forgets the members that were removed.
    pub(crate) fn retain(&self, is_kept: &dyn Fn(NodeId) -> bool) {
        self.state().peers.retain(|member, _| is_kept(*member));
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
    fn are_announced(&self) -> bool {
        self.byzantine_max.is_some() || self.version.has(Feature::MemberStarts)
    }

    fn is_expected_of(&self, process: u64) -> bool {
        process >> 32 == ANNOUNCES && self.are_announced()
    }

    fn admits(&self, member: NodeId, process: u64) -> bool {
        let followed = self.peers.get(&member).and_then(Peer::followed);
        !self.is_old && (!self.is_expected_of(process) || followed.is_none_or(|it| it.process == process))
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
        f.debug_struct("Starts").field("own", &self.state().own).finish_non_exhaustive()
    }
}
