//! Keeps a member from following processes of two clusters, when copies of several disks run beside their originals.
//!
//! ```text
//!   n1 ── n2        n3 is down, so its copy x3 has no rival.
//!     ╲  ╱          It may be n3, or form a cluster with the copies x1 and x2, but not both:
//!      x3           - once it follows x1 or x2, the originals refuse it and ignore its claims;
//!     ╱  ╲          - once an original has admitted it, it holds the places of n1 and n2, which that original vouches for.
//!   x1 ── x2
//! ```
//!
//! A process with the peer URLs of its predecessor counts as a restart here, so none of this delays a member that stays where it is.

use std::collections::BTreeMap;
use std::time::Duration;

use types::{NodeId, Time};

use crate::history::{Announcement, Claim};
use crate::peer::{Admission, Peer, Rival, SILENCE};

/// The vouched process may have to wait out a frozen predecessor of this one, and then a dial to it.
const VOUCHED_FOR: Duration = Duration::from_secs(10);

/// What this member knows about the processes of all others.
#[derive(Debug, Default)]
pub struct PeerTable {
    own: Announcement,
    is_recorded: bool,
    /// Whether one peer's word counts. Under BFT it does not, and a process in two clusters is one of the faults that are tolerated.
    is_believed: bool,
    peers: BTreeMap<NodeId, Peer>,
    /// The process of each member that has last connected in this run.
    connected: BTreeMap<NodeId, u64>,
    first_asked: Option<Time>,
    held: Vec<HeldPlace>,
    greetings: u64,
}

/// A process, and the processes that it follows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The process itself.
    pub process: Announcement,
    /// One process of each other member.
    pub follows: Vec<Followed>,
}

/// A process that another one follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followed {
    /// Its member.
    pub member: NodeId,
    /// What it has announced.
    pub process: Announcement,
    /// Whether the follower has it from its disk, and so from an earlier run.
    is_restored: bool,
}

/// A peer's word that a process is alive, and is its member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Vouch {
    member: NodeId,
    process: u64,
    peer_urls: Vec<String>,
}

/// Names the places that are held for one greeting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Greeting(u64);

/// This member's connections at one moment.
#[derive(Clone, Copy)]
pub struct Contacts<'a> {
    /// That moment.
    pub now: Time,
    /// This member.
    pub me: NodeId,
    /// For each peer that is connected in both directions, when the latest probe that it has answered was sent.
    pub answered: &'a BTreeMap<NodeId, Time>,
    /// Whether these members are a quorum.
    pub is_quorum: &'a dyn Fn(&[NodeId]) -> bool,
}

#[derive(Debug)]
struct HeldPlace {
    vouch: Vouch,
    greeting: Greeting,
    since: Time,
}

impl PeerTable {
    /// Begins the run of `own`. `is_believed` says whether one peer's claim convinces a member.
    pub fn new(own: Announcement, peers: BTreeMap<NodeId, Peer>, is_believed: bool) -> PeerTable {
        PeerTable { own, peers, is_believed, ..PeerTable::default() }
    }

    /// This process.
    pub fn own(&self) -> &Announcement {
        &self.own
    }

    /// The other members.
    pub fn peers(&self) -> &BTreeMap<NodeId, Peer> {
        &self.peers
    }

    /// The same, for what concerns one member alone.
    pub fn peers_mut(&mut self) -> &mut BTreeMap<NodeId, Peer> {
        &mut self.peers
    }

    /// Notes that the log records the start of this process.
    pub fn note_recorded(&mut self) {
        self.is_recorded = true;
    }

    /// Notes a connection from an admitted process, which holds its own place from now on.
    pub fn note_connected(&mut self, member: NodeId, process: u64) {
        self.connected.insert(member, process);
        self.held.retain(|held| held.vouch.member != member);
    }

    /// What this process tells its peers.
    pub fn view(&self) -> View {
        let followed = |(member, peer): (&NodeId, &Peer)| {
            let process = peer.followed()?.clone();
            Some(Followed { member: *member, process, is_restored: peer.is_restored() })
        };
        View { process: self.own.clone(), follows: self.peers.iter().filter_map(followed).collect() }
    }

    /// The live processes that a dialing `process` of `member` joins if it is admitted here.
    pub fn vouches(&self, contacts: Contacts<'_>, member: NodeId, process: u64) -> Vec<Vouch> {
        if self.peers.get(&member).is_some_and(|peer| peer.has_refused(process)) {
            return Vec::new();
        }
        let live = contacts.answered.keys().chain([&contacts.me]).filter(|live| **live != member);
        let vouch = |member: &NodeId| {
            let Announcement { process, peer_urls, .. } = self.process_of(contacts.me, *member)?;
            Some(Vouch { member: *member, process: *process, peer_urls: peer_urls.clone() })
        };
        live.filter_map(vouch).collect()
    }

    /// Holds places for the processes that a peer vouches for, before this process shows that peer its view.
    /// Returns `None` if one of them is held for another process. The driver then hangs up.
    pub fn hold(&mut self, now: Time, mut vouches: Vec<Vouch>) -> Option<Greeting> {
        vouches.retain(|it| self.is_believed && self.connected.get(&it.member) != Some(&it.process));
        self.held.retain(|held| now.since(held.since) < VOUCHED_FOR);
        if vouches.iter().any(|it| self.is_held(now, it.member, it.process, &it.peer_urls)) {
            return None;
        }
        self.greetings += 1;
        let greeting = Greeting(self.greetings);
        self.held.extend(vouches.into_iter().map(|vouch| HeldPlace { vouch, greeting, since: now }));
        Some(greeting)
    }

    /// Frees the places, because that peer has not admitted this process.
    pub fn release(&mut self, greeting: Greeting) {
        self.held.retain(|held| held.greeting != greeting);
    }

    /// Judges a process of `member` that has dialed, and returns what to tell it about its predecessors.
    pub fn admit(
        &mut self,
        contacts: Contacts<'_>,
        member: NodeId,
        new: &View,
        rival: Option<Rival>,
    ) -> (Admission, Claim) {
        let Announcement { process, peer_urls, .. } = &new.process;
        self.first_asked.get_or_insert(contacts.now);
        if let Some(decided) = self.peers.entry(member).or_default().contest(contacts.now, *process, rival) {
            return decided;
        }
        if self.is_held(contacts.now, member, *process, peer_urls) || self.awaits_peer(contacts, member, new)
        {
            return (Admission::Undecided, Claim::default());
        }
        match self.objection(contacts, member, new) {
            Some(objection) => (objection, Claim::default()),
            None => self.peers.entry(member).or_default().accept(&new.process, self.is_believed),
        }
    }

    /// Why a process of `member` is neither talked to nor believed, if so (`OneCluster`).
    pub fn objection(&mut self, contacts: Contacts<'_>, member: NodeId, new: &View) -> Option<Admission> {
        let (peer, process) = (self.peers.entry(member).or_default(), new.process.process);
        if !self.is_believed || peer.followed().is_some_and(|followed| followed.process == process) {
            return None;
        }
        if peer.has_refused(process) {
            return Some(Admission::SecondProcess);
        }
        let copies = new.follows.iter().filter(|it| self.is_copy(contacts.me, (member, &new.process), it));
        let originals = Vec::from_iter(copies.map(|it| it.member));
        if originals.is_empty() {
            return None;
        }
        let peer = self.peers.entry(member).or_default();
        let inquiry = peer.suspect(contacts.now, process);
        let answering =
            contacts.answered.iter().filter(|(it, sent)| **it != member && inquiry.counts(**sent));
        let alive = Vec::from_iter(answering.map(|(it, _)| *it).chain([contacts.me]));
        if originals.iter().any(|it| alive.contains(it)) && (contacts.is_quorum)(&alive) {
            peer.refuse(process);
            return Some(Admission::PartOfCopy);
        }
        inquiry.is_open(contacts.now).then_some(Admission::Undecided)
    }

    /// Whether the process that `follower` follows runs on a copy of the disk of the one that is followed here, provided that this one is alive.
    fn is_copy(&self, me: NodeId, (member, follower): (NodeId, &Announcement), theirs: &Followed) -> bool {
        let Some(ours) = self.process_of(me, theirs.member) else { return false };
        if !ours.is_older_than(&theirs.process) || ours.peer_urls == theirs.process.peer_urls {
            return false;
        }
        if theirs.process.history.starts.iter().any(|start| start.process == ours.process) {
            return true;
        }
        // Each disk has a start that the other lacks, so ours may be the reverted one. The follower is a witness of that if it has met
        // theirs in a run that is known here. It can also still save writes if no quorum has recorded our start.
        let known = self.peers.get(&member).and_then(Peer::followed);
        let mut earlier = follower.history.starts.iter().filter(|start| start.process != follower.process);
        let is_last_run_known =
            earlier.next_back().is_none_or(|start| known.is_none_or(|it| !it.history.lacks(*start)));
        let is_recorded = self.peers.get(&theirs.member).map_or(self.is_recorded, Peer::is_recorded);
        is_recorded && !(theirs.is_restored && is_last_run_known)
    }

    fn is_held(&self, now: Time, member: NodeId, process: u64, peer_urls: &[String]) -> bool {
        self.held.iter().any(|HeldPlace { vouch, since, .. }| {
            let is_other = vouch.member == member && vouch.process != process && vouch.peer_urls != peer_urls;
            is_other && now.since(*since) < VOUCHED_FOR
        })
    }

    /// A member that has restarted in place first gives its peers time to connect. If it followed a clone that happens to dial sooner,
    /// they would refuse it. A process that has moved does not wait, so that copies of all disks find each other.
    fn awaits_peer(&self, contacts: Contacts<'_>, member: NodeId, new: &View) -> bool {
        let is_in_place = new.follows.iter().any(|Followed { member, process: earlier, .. }| {
            *member == contacts.me
                && earlier.process != self.own.process
                && earlier.peer_urls == self.own.peer_urls
        });
        self.is_believed
            && is_in_place
            && !self.connected.contains_key(&member)
            && self.process_of(contacts.me, member).is_some_and(|it| it.peer_urls != new.process.peer_urls)
            && self.first_asked.is_some_and(|since| contacts.now.since(since) < SILENCE)
    }

    fn process_of(&self, me: NodeId, member: NodeId) -> Option<&Announcement> {
        if member == me { Some(&self.own) } else { self.peers.get(&member)?.followed() }
    }
}

types::wire_fields! {
    View { process, follows }
    Followed { member, process, is_restored }
    Vouch { member, process, peer_urls }
}
