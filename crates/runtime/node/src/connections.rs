//! Sets up a node's connections to its peers, and passes their events on.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use consensus::{FaultModel, Keys, Lane, Membership, Request};
use transport::{
    Acceptor, Address, Hello, LinkEvents, Listening, PeerRpc, Peers, PeersConfig, Purpose, Roster, UNSIGNED,
    introduction_frame,
};
use types::NodeId;

use crate::config::Config;
use crate::driven::Driven;
use crate::errors::{NodeError, StartError};
use crate::frame_router::FrameRouter;
use crate::inputs::{CoreInput, Mailboxes};
use crate::mailbox::Mailbox;
use crate::net::{BindError, bind_tcp};
use crate::shared::Shared;

/// A node's connections to its peers.
pub(crate) struct Connections<P: Driven> {
    pub(crate) peers: Arc<Peers>,
    pub(crate) acceptor: Arc<Acceptor<FrameRouter<P>>>,
    pub(crate) peer_rpc: Arc<PeerRpc>,
}

/// Dials `contacts`, and members that are added later. Incoming messages go to the core.
pub(crate) fn connect<P: Driven>(
    config: &Config,
    contacts: &Membership,
    (keys, core, inflight_bytes_max): (Option<Keys>, P::Config, u64),
    shared: Arc<Shared>,
    mailboxes: &Mailboxes<P>,
) -> Result<Connections<P>, StartError> {
    let id = shared.id;
    let (purpose, version) = match config.group {
        None => (Purpose::Talk(Lane::Control), config.port.version.clone()),
        Some(_) => (Purpose::Group(Lane::Control), Arc::default()),
    };
    let me = Hello {
        purpose,
        protocol: shared.protocol(),
        cluster: shared.cluster_id(),
        from: id,
        to: id,
        incarnation: config.port.starts.process(),
        signature: UNSIGNED,
    };
    let introduction = introduction_frame(&config.peer_urls());
    let events = Arc::new(LinkObserver {
        core: mailboxes.core.clone(),
        shared: shared.clone(),
        is_removed: false.into(),
    });
    let clock = shared.clock;
    let peers_config = PeersConfig {
        me,
        version,
        starts: config.port.starts.clone(),
        keys,
        introduction,
        tls: config.peer_tls.clone(),
        metrics: shared.metrics.peers.clone(),
        clock: Box::new(move || clock.mono()),
    };
    let roster = Roster::new(id, contacts);
    let peers = Arc::new(match &config.group {
        None => Peers::new(peers_config, roster, events),
        Some(group) => {
            let hosts = group.hosts.clone();
            Peers::sharing(
                peers_config,
                roster,
                events,
                &config.port,
                Arc::new(move |replica| hosts.member_of(replica)),
                inflight_bytes_max,
            )
        }
    });
    if config.group.is_none() {
        config.port.share_among(&peers, config.election_timeout);
        // The stored URLs of a member that has moved may not be updated yet, and under PBFT they never are.
        for (member, start) in config.port.starts.followed() {
            peers.suggest(member, start.peer_urls);
        }
    }
    let peer_rpc = Arc::new(PeerRpc::default());
    let frame_router = FrameRouter::new(mailboxes.clone(), peers.clone(), peer_rpc.clone(), shared, core);
    let acceptor = Acceptor::new(me, frame_router, peers.clone(), config.port.clone())
        .map_err(|source| StartError::System { what: "a descriptor", source })?;
    Ok(Connections { peers, acceptor: Arc::new(acceptor), peer_rpc })
}

/// Reports the events of peer connections to the core and the node.
struct LinkObserver<P: Driven> {
    core: Arc<Mailbox<CoreInput<P>>>,
    shared: Arc<Shared>,
    is_removed: AtomicBool,
}

impl<P: Driven> LinkEvents for LinkObserver<P> {
    fn lost(&self, peer: NodeId) {
        self.core.post(CoreInput::Unreachable { peer });
    }

    fn absent(&self, peers: Vec<NodeId>) {
        self.core.post(CoreInput::Reply(Request::Absent(peers)));
    }

    fn removed(&self) {
        // Under BFT, ignore a peer's claim that we were removed.
        if P::CAPABILITIES.fault != FaultModel::Crash || self.is_removed.swap(true, Ordering::Relaxed) {
            return;
        }
        // Recording it waits for the disk, and the caller may be the reader of a connection that all groups share.
        let shared = self.shared.clone();
        if std::thread::Builder::new().name("removal".into()).spawn(move || shared.removed()).is_err() {
            self.shared.removed();
        }
    }

    fn panicked(&self) {
        self.shared.fail(NodeError::Panic { thread: "peer-link" });
    }
}

/// Binds the peer port.
pub(crate) fn listen(config: &Config) -> Result<Vec<Listening>, StartError> {
    let (mut authorities, mut secure) = (Vec::new(), Vec::new());
    for url in &config.listen_peers {
        let Address { is_secure, authority } = Address::of(url)?;
        if is_secure && config.peer_tls.is_none() {
            return Err(StartError::PeerUrl {
                url: url.clone(),
                reason: "that needs --peer-cert-file and its key",
            });
        }
        authorities.push(authority);
        secure.push(is_secure);
    }
    let refused =
        |BindError { index, source }| StartError::Listen { address: authorities[index].clone(), source };
    let sockets = bind_tcp(&authorities, config.reuse_port).map_err(refused)?;
    let listening = |(sockets, is_secure): (Vec<_>, bool)| {
        sockets.into_iter().map(move |socket| Listening { socket, is_secure })
    };
    Ok(sockets.into_iter().zip(secure).flat_map(listening).collect())
}
