//! A keyspace's connections to the other members, over the peer port that all groups share.
//!
//! The keyspace has a cluster id of its own, derived from the cluster's, by which the port finds it.

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, RwLock};
use std::time::Instant;

use consensus::{Member, Membership, Standing};
use crossbeam_channel::Sender;
use keyspaces::{GroupId, Keyspaces};
use node::{MemberContext, MemberInfo};
use protocol::Lane;
use rpc::Rpc;
use transport::{
    Acceptor, Deliver, Frame, FrameError, Hello, LinkEvents, Outbox, PeerMetrics, PeerRegistry, Peers,
    PeersConfig, Purpose, Roster, UNSIGNED, introduction_frame,
};
use types::sync::IgnorePoison;
use types::{NodeId, Time, Wire};

use crate::core_thread::Input;
use crate::error::{Fault, FaultCell};

/// What members send each other in a protocol frame.
#[derive(Debug)]
pub(crate) enum PeerMessage {
    Gossip(swim::Packet),
    Replication(anti_entropy::Message),
}

/// The connections in both directions.
pub(crate) struct Links {
    peers: Arc<Peers>,
    rpc: Rpc,
    traffic: Arc<PeerRegistry>,
    members: Arc<RwLock<BTreeSet<NodeId>>>,
    acceptor: Arc<Acceptor<Router>>,
}

/// Where incoming frames go.
pub(crate) struct Receivers {
    pub(crate) core: Sender<Input>,
    pub(crate) fault: FaultCell,
}

struct Router {
    core: Sender<Input>,
    peers: Arc<Peers>,
    members: Arc<RwLock<BTreeSet<NodeId>>>,
}

struct LinkObserver(FaultCell);

impl Links {
    /// Takes the keyspace's connections from the peer port. Opens no connection until [`set_members`](Links::set_members).
    pub(crate) fn open(keyspaces: &Keyspaces, id: GroupId, receivers: Receivers) -> io::Result<Links> {
        let (default, config) = (keyspaces.default_store(), keyspaces.config());
        let me = Hello {
            purpose: Purpose::Group(Lane::Control),
            protocol: default.protocol(),
            cluster: cluster_id(default, id),
            from: default.id(),
            to: default.id(),
            incarnation: config.port.starts.process(),
            signature: UNSIGNED,
        };
        let own = config.cluster.members.iter().find(|member| member.name == config.name);
        let (started, traffic) = (Instant::now(), Arc::<PeerRegistry>::default());
        let peers_config = PeersConfig {
            me,
            version: Arc::default(),
            starts: config.port.starts.clone(),
            keys: None,
            introduction: introduction_frame(&own.map(|own| own.peer_urls.clone()).unwrap_or_default()),
            tls: config.peer_tls.clone(),
            metrics: traffic.clone(),
            clock: Box::new(move || Time::default() + started.elapsed()),
        };
        let Receivers { core, fault } = receivers;
        let roster = Roster::new(me.from, &Membership::default());
        let peers = Arc::new(Peers::new(peers_config, roster, Arc::new(LinkObserver(fault))));
        let rpc = keyspaces.rpc().in_scope(me.cluster);
        let members = Arc::<RwLock<_>>::default();
        let router = Router { core, peers: peers.clone(), members: members.clone() };
        let acceptor = Arc::new(Acceptor::new(me, router, peers.clone(), config.port.clone())?);
        acceptor.attach()?;
        Ok(Links { peers, rpc, traffic, members, acceptor })
    }

    /// Dials the cluster's `members`, and ignores everybody else.
    pub(crate) fn set_members(&self, members: &[MemberInfo]) {
        let entry = |member: &MemberInfo| {
            let context = MemberContext::at(member.peer_urls.clone()).to_bytes();
            (member.id, Member::new(Standing::Voter, context))
        };
        *self.members.write().ignore_poison() = members.iter().map(|member| member.id).collect();
        let membership = Membership { members: members.iter().map(entry).collect(), ..Membership::default() };
        // Group 0 ends the process if this member was removed.
        let _is_removed = self.peers.apply(&membership, BTreeSet::new());
    }

    pub(crate) fn outbox(&self) -> Outbox {
        Outbox::new(self.peers.clone())
    }

    /// The counters of the links to a member.
    pub(crate) fn traffic(&self, member: NodeId) -> Arc<PeerMetrics> {
        self.traffic.of(member)
    }

    /// Calls and serves this keyspace's methods.
    pub(crate) fn rpc(&self) -> &Rpc {
        &self.rpc
    }

    /// Closes every connection, and waits for their threads.
    pub(crate) fn close(&self) {
        self.acceptor.detach();
        self.peers.stop();
    }
}

/// Names the keyspace in greetings and in its log.
pub(crate) fn cluster_id(default: &node::Handle, id: GroupId) -> u64 {
    node::cluster_id(&[NodeId(default.cluster_id()), NodeId(id.0)])
}

impl Router {
    /// Waits while the core is behind, which slows the peer down.
    fn post(&self, input: Input) {
        self.core.send(input).ok(); // or the keyspace has stopped
    }
}

impl Deliver for Router {
    fn connected(&self, from: NodeId) {
        self.peers.peer_is_back(from);
    }

    fn deliver(&self, from: NodeId, _: Lane, frames: &mut Vec<Frame>, _: u64) -> Result<(), FrameError> {
        // A removed member may hold values whose tombstones are gone.
        let is_member = self.members.read().ignore_poison().contains(&from);
        for frame in frames.drain(..).filter(|_| is_member) {
            match frame {
                Frame::Protocol(bytes) => self.post(Input::Peer { from, message: Wire::from_bytes(bytes)? }),
                // Round trips are measured by group 0's links.
                Frame::Question { .. } | Frame::Answer { .. } => {}
                Frame::Introduction(urls) => self.peers.introduce(from, urls),
            }
        }
        Ok(())
    }
}

impl LinkEvents for LinkObserver {
    // Gossip decides who is alive, and group 0 who is a member.
    fn lost(&self, _: NodeId) {}

    fn removed(&self) {}

    fn panicked(&self) {
        self.0.set(Fault::Panic);
    }
}

types::wire_enum!(PeerMessage as "message of an eventual keyspace" {
    0 => Gossip(packet),
    1 => Replication(message),
});
