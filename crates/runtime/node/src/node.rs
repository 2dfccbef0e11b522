//! Starts and stops a node's threads, in order.
//!
//! ```text
//!   start: check ─▶ identify ─▶ listen ─▶ open log and state ─▶ recover the core ─▶ threads
//!   stop:  drain clients ─▶ core ─▶ connections ─▶ disk (writes and syncs the rest) ─▶ apply ─▶ checkpoint, or state synced
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::Duration;

use consensus::{FaultModel, Keys, Lane, Membership, Out, ReadLevel, Role, Submitter, SubmitterConfig};
use consensus_dispatch::dispatch;
use disk::{KeyedLog, OnDemandThread, WaitsForRoom};
use state_machine::{LEASE_DRIFT_PPM, Version};
use storage::Disk;
use tokio::sync::oneshot;
use transport::{
    Acceptor, Address, Hello, LinkEvents, Listening, Outbox, PeerRpc, Peers, PeersConfig, Purpose, Roster,
    UNSIGNED, introduction_frame,
};
use types::{NodeId, SessionId};

use crate::apply_thread::{ApplyStart, Audits};
use crate::audit::Auditor;
use crate::binding::Binding;
use crate::bootstrap;
use crate::checkpoints::Checkpoints;
use crate::combining_lock::CombiningLock;
use crate::config::{Config, LeaseReads};
use crate::core_thread::{CoreStart, CoreThread};
use crate::disk_thread::DiskThread;
use crate::driven::Driven;
use crate::errors::{NodeError, StartError};
use crate::fail_stop::{self, contain};
use crate::frame_router::FrameRouter;
use crate::handle::{Handle, MachineHandle};
use crate::identify::{Identified, identify};
use crate::inputs::{ClientInput, ClientPort, CoreInput, DiskInput, Mailboxes};
use crate::mailbox::{BlockingBudget, Mailbox};
use crate::member::Publication;
use crate::member_file::MemberIdentity;
use crate::net::{BindError, bind_tcp};
use crate::rebuild::{Monitor, Rebuilder};
use crate::shared::{Clock, Shared};
use crate::state::{Body, OpenState, Opener};
use crate::stores::{AnyLog, Stores, recovered};
use crate::sync_mode::SyncMode;
use crate::tap::Inboxes;

/// A running node. Dropping it stops it as a crash would; [`stop`](Node::stop) stops it cleanly.
pub struct Node {
    handle: Handle,
    shared: Arc<Shared>,
    port: Arc<dyn ClientPort>,
    rebuilder: Option<Rebuilder>,
    /// Only in group 0, whose failure would end the process. Other replicas stop on a full disk, and are started again.
    waits_for_room: Option<WaitsForRoom>,
    stages: Vec<Stage>,
}

/// Threads that are stopped together.
struct Stage {
    /// Signals the threads to stop.
    close: Box<dyn Fn() + Send + Sync>,
    threads: Vec<JoinHandle<()>>,
}

/// Bytes from peers that may wait for the core before their connections are held up.
const CORE_BYTES_MAX: u64 = 16 << 20;

/// Client requests that may wait for the core before more are refused.
const CORE_ITEMS_MAX: usize = 65_536;

/// How long `stop` waits for the outcomes of outstanding writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl Node {
    /// Starts a node with the machine of `binding`, and the protocol of its data or its cluster.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running.
    pub fn start<B: Binding>(
        config: &Config,
        binding: B,
    ) -> Result<(Node, MachineHandle<B::Machine>), StartError> {
        let mut opener = Opener::new(binding, config.encryption.clone());
        let node = Node::start_any(config, &mut opener)?;
        let handle =
            MachineHandle::new(node.handle(), opener.reader.expect("a running node has opened its state"));
        Ok((node, handle))
    }

    /// Not generic, so that each protocol is compiled once.
    fn start_any(config: &Config, opener: &mut dyn OpenState) -> Result<Node, StartError> {
        config.check()?;
        // Identify before listening. Otherwise members that start together would accept each other's requests and not answer them.
        let (protocol, identified) = identify(config)?;
        dispatch!(protocol, P => launch::<P>(config, identified, opener))
    }

    /// Access for front-ends.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Waits until the node stops by itself, and returns the reason. What it has acknowledged is safe on disk, but it serves nothing
    /// more: the caller must drop it, and may then start it again.
    pub async fn failed(&self) -> NodeError {
        let mut failure = self.shared.failure.subscribe();
        let error = failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        match (error, &self.rebuilder) {
            (Some(error), Some(rebuilder)) => rebuilder.after_failure(error, &self.shared),
            (Some(error), None) => error,
            // The sender lives in `self.shared`.
            (None, _) => std::future::pending().await,
        }
    }

    /// From now on a full disk fails the node, also in a write that waits for room. Whatever waits for that write then ends.
    pub fn stop_waiting_for_room(&mut self) {
        self.waits_for_room = None;
    }

    /// Stops cleanly: clients get their outcomes (within two seconds), and everything is written and synced. A machine in memory
    /// writes a checkpoint if there is time and room, so that the next start, perhaps of another version, has nothing to replay.
    pub async fn stop(self) {
        self.shared.checkpoints_at_end.store(true, Ordering::Relaxed);
        self.retire().await;
    }

    /// As [`stop`](Node::stop), without the checkpoint: for a replica whose data is about to be removed.
    pub async fn retire(mut self) {
        let (drained, done) = oneshot::channel();
        if self.port.offer(ClientInput::Drain { drained }).is_ok() {
            self.port.dispatch();
            // Whatever is not decided in time is answered `Stopped`.
            tokio::time::timeout(DRAIN_TIMEOUT, done).await.ok();
        }
        let shared = self.shared.clone();
        let stopped = tokio::task::spawn_blocking(move || {
            self.end();
            if !shared.has_failed()
                && let Err(error) = shared.store.persist_engine()
            {
                tracing::warn!("the state was not synced, and will be replayed from the log: {error}");
            }
        });
        stopped.await.ok();
    }

    fn end(&mut self) {
        self.stop_waiting_for_room();
        for stage in self.stages.drain(..) {
            (stage.close)();
            for thread in stage.threads {
                thread.join().ok(); // it reports its own panics
            }
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.end();
    }
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Node").field("handle", &self.handle).finish_non_exhaustive()
    }
}

fn launch<P: Driven>(
    config: &Config,
    mut identified: Identified,
    opener: &mut dyn OpenState,
) -> Result<Node, StartError> {
    let listeners = if config.group.is_none() { listen(config)? } else { Vec::new() };
    let keys = match P::CAPABILITIES.fault {
        FaultModel::Crash => None,
        FaultModel::Byzantine => Some(bootstrap::keys(config, &mut identified, &listeners)?),
    };
    let is_bootstrapped = !identified.is_written && identified.identity.is_initial_member;
    let stores = Stores::open(config, identified, opener)?;
    stores.log_report();
    let Stores { identity, member_dir, log, recovery, state, staged, rebuilder, log_path, state_path } =
        stores;
    let id = identity.member;
    let waits_for_room = member_dir.as_deref().filter(|_| config.group.is_none()).map(WaitsForRoom::below);
    if let (None, Some(directory)) = (&config.group, member_dir.clone()) {
        let stored =
            MemberIdentity::read_versioned(&directory)?.map_or(Version::UNBOUND, |(_, version)| version);
        config.port.version.open(stored, move |version| MemberIdentity::raise_version(&directory, version));
    }
    if config.group.is_none() && is_bootstrapped && recovery.created {
        config.port.version.set_bootstrapped();
    }

    let clock = Clock::start();
    let mut out = Out::default();
    let members = state.members.clone().unwrap_or_default();
    let damaged = recovery.damaged;
    let disk = recovered::<P>(recovery, state.applied, members.membership.clone(), &log_path)?;
    let core_config: P::Config = core_config(config, &identity, keys.clone()).into();
    let keyspace = config.group.as_ref().map(|group| group.keyspace.clone());
    let recover = || P::recover(core_config.clone(), rand::random(), disk, clock.now(), &mut out);
    let core = catch_unwind(AssertUnwindSafe(recover)).map_err(|payload| {
        let source =
            Box::new(fail_stop::report(&*payload, "core", keyspace.as_deref(), member_dir.as_deref()));
        StartError::Recovery { path: log_path.clone(), source }
    })?;
    let (initial_members, contacts) = match identity.is_initial_member {
        true => (identity.known.clone(), Membership::default()),
        false => (Membership::default(), identity.known.clone()),
    };
    let status = core.status();
    let (leader, leading) = (status.leader, status.role == Role::Leader);
    let mut shared = Shared::new(identity, member_dir, clock, state.store, state.members, status);
    shared.keyspace = keyspace;
    if let Some(group) = &config.group {
        shared.host = group.hosts.member_of(id);
        shared.hosts = group.hosts.clone();
    }
    shared.member_version = config.port.version.clone();
    shared.tap.settings = config.archiving.clone();
    shared.set_version(state.version);
    let shared = Arc::new(shared);
    shared.metrics.damaged_at_start.add(damaged);
    let rebuilder = rebuilder.map(|rebuilder| rebuilder.attached(&shared));
    if leader.is_some() {
        shared.leadership(leader, leading); // some protocols know their leader without an election
    }

    let mailboxes = Mailboxes::<P> {
        core: Arc::new(Mailbox::new(CORE_BYTES_MAX, CORE_ITEMS_MAX)),
        disk: Arc::new(Mailbox::new(0, 0)),
        apply: Arc::new(Mailbox::new(0, 0)),
    };
    let disk_inbox = mailboxes.disk.clone();
    shared.tap.inboxes.get_or_init(|| Inboxes {
        apply: mailboxes.apply.clone(),
        disk: Box::new(move |request| disk_inbox.post(DiskInput::Tap(request))),
    });
    let Connections { peers, acceptor, peer_rpc } =
        connect(config, &contacts, (keys, core_config), shared.clone(), &mailboxes)?;
    // Until a membership is applied, answer other members' requests with the initial one.
    let applied = if members.membership.members.is_empty() { &initial_members } else { &members.membership };
    if peers.apply(applied, members.started()) {
        shared.removed(); // the last run crashed before it recorded the removal
    }

    let session = SessionId::of(id, rand::random());
    let submitter = Submitter::new(session, SubmitterConfig::default());
    let core_thread = CoreThread::new(CoreStart {
        core,
        out,
        heartbeat_interval: config.heartbeat_interval,
        submitter,
        outbox: Outbox::new(peers.clone()),
        peers: peers.clone(),
        mailboxes: mailboxes.clone(),
        shared: shared.clone(),
        publication: (state.publish)(Publication {
            id,
            name: config.name.clone(),
            client_urls: config.client_urls.clone(),
        }),
        can_apply_inline: state.can_apply_inline,
        lease_reads: config.lease_reads == LeaseReads::On
            && P::CAPABILITIES.reads.contains(&ReadLevel::Lease),
    });

    let core_lock = CombiningLock::new(&mailboxes.core, BlockingBudget::Short, &shared);
    let mut threads = Threads { shared: shared.clone(), waits_for_room, stages: Vec::new() };
    let checkpoints = Checkpoints::new(staged, mailboxes.core.clone(), shared.clone(), state_path.clone());
    let auditor = Auditor {
        bytes_per_second: config.scrub_bytes_per_second,
        shared: shared.clone(),
        peers: peers.clone(),
        peer_rpc: peer_rpc.clone(),
        alarm: (state.alarm)(shared.host),
        core: mailboxes.core.clone(),
        path: state_path.clone(),
    };
    let auditor = OnDemandThread::new("audit", move |state, inbox| {
        contain(&auditor.shared, "audit", || auditor.run(state, inbox));
    });
    let audits = Audits { every: config.audit_entries, to: auditor.clone() };
    let apply_body = (state.apply_thread)(ApplyStart {
        checkpoints,
        session,
        inbox: mailboxes.apply.clone(),
        core: mailboxes.core.clone(),
        peers: peers.clone(),
        shared: shared.clone(),
        audits: (config.scrub_bytes_per_second > 0).then_some(audits),
        path: state_path,
    });
    // Stages stop in the reverse order of their start.
    threads.stage(Box::new(move || auditor.stop()), [])?;
    threads.stage(closer(&mailboxes.apply), [("apply", apply_body)])?;
    let outbox = Outbox::new(peers.clone());
    let disk_body = match log {
        AnyLog::Real(log, mode) => {
            let scrub = config.scrub_bytes_per_second;
            disk_body((log, mode), outbox, mailboxes.clone(), shared.clone(), scrub, log_path)
        }
        AnyLog::Memory(log) => {
            disk_body((log, SyncMode::Own), outbox, mailboxes.clone(), shared.clone(), 0, log_path)
        }
    };
    threads.stage(closer(&mailboxes.disk), [("disk", disk_body)])?;
    let shares_port = config.group.is_some();
    if shares_port {
        acceptor.attach();
    }
    threads.stage(
        Box::new({
            let (peers, acceptor) = (peers.clone(), acceptor.clone());
            move || {
                if shares_port {
                    acceptor.detach()
                } else {
                    acceptor.stop()
                }
                peers.stop();
            }
        }),
        listeners.into_iter().map(|listener| {
            let acceptor = acceptor.clone();
            ("peer-accept", Box::new(move || acceptor.run(&listener)) as Body)
        }),
    )?;
    threads.stage(
        Box::new({
            let (core, peer_rpc) = (mailboxes.core.clone(), peer_rpc.clone());
            move || {
                core.close();
                peer_rpc.stop();
            }
        }),
        [("core", Box::new(move || core_thread.run(&core_lock)) as Body)],
    )?;
    shared.on_failure({
        let core = mailboxes.core.clone();
        move || core.close()
    });

    let port: Arc<dyn ClientPort> = mailboxes.core.clone();
    // A machine in memory has no tables to scrub, and needs the monitor only to finish a rebuild.
    let needs_monitor =
        shared.store.engine().is_some() || shared.metrics.state_rebuilding.load(Ordering::Relaxed);
    if needs_monitor && let Some(rebuilder) = &rebuilder {
        let (monitor, stop) = Monitor::new(config, rebuilder.clone(), shared.clone(), port.clone());
        threads.stage(Box::new(stop), [("state-monitor", Box::new(|| monitor.run()) as Body)])?;
    }
    let handle = Handle::new(shared.clone(), port.clone(), peers, peer_rpc);
    threads.stages.reverse();
    Ok(Node {
        handle,
        shared,
        port,
        rebuilder,
        waits_for_room: threads.waits_for_room,
        stages: threads.stages,
    })
}

/// The core's configuration, common to all protocols.
fn core_config(config: &Config, identity: &MemberIdentity, keys: Option<Keys>) -> consensus::Config {
    let mut core = consensus::Config::new(identity.member, []);
    core.keys = keys.unwrap_or(core.keys);
    if identity.is_initial_member {
        core.membership = identity.known.clone();
    }
    core.heartbeat_interval = config.heartbeat_interval;
    core.election_timeout = config.election_timeout;
    core.priority = config.leader_priority;
    core.lease_drift_ppm = (config.lease_reads != LeaseReads::Never).then_some(LEASE_DRIFT_PPM);
    core.lease_serves_followers = config.lease_reads == LeaseReads::On;
    core.stamps_may_go_back = true;
    core.quiesce_after = config.quiesce_after;
    core.checkpoint_entries = config.checkpoint_entries;
    core.retained_entries = config.retained_entries;
    core.cache_bytes_max = budget::memory::fixed_cache_bytes();
    #[cfg(feature = "planted")]
    {
        core.planted = config.planted;
    }
    core
}

/// A node's connections to its peers.
struct Connections<P: Driven> {
    peers: Arc<Peers>,
    acceptor: Arc<Acceptor<FrameRouter<P>>>,
    peer_rpc: Arc<PeerRpc>,
}

/// Dials `contacts`, and members that are added later. Incoming messages go to the core.
fn connect<P: Driven>(
    config: &Config,
    contacts: &Membership,
    (keys, core): (Option<Keys>, P::Config),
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
        incarnation: rand::random(),
        signature: UNSIGNED,
    };
    let introduction = introduction_frame(&config.peer_urls());
    let events = Arc::new(LinkObserver { core: mailboxes.core.clone(), shared: shared.clone() });
    let clock = shared.clock;
    let peers_config = PeersConfig {
        me,
        version,
        keys,
        introduction,
        tls: config.peer_tls.clone(),
        metrics: shared.metrics.peers.clone(),
        clock: Box::new(move || clock.mono()),
    };
    let peers = Arc::new(Peers::new(peers_config, Roster::new(id, contacts), events));
    let peer_rpc = Arc::new(PeerRpc::default());
    let frame_router = FrameRouter::new(mailboxes.clone(), peers.clone(), peer_rpc.clone(), shared, core);
    let acceptor = Acceptor::new(me, frame_router, peers.clone(), config.port.clone())
        .map_err(|source| StartError::System { what: "a descriptor", source })?;
    Ok(Connections { peers, acceptor: Arc::new(acceptor), peer_rpc })
}

/// The threads started so far. If one cannot be spawned, all are stopped.
struct Threads {
    shared: Arc<Shared>,
    waits_for_room: Option<WaitsForRoom>,
    stages: Vec<Stage>,
}

impl Threads {
    fn stage(
        &mut self,
        close: Box<dyn Fn() + Send + Sync>,
        bodies: impl IntoIterator<Item = (&'static str, Body)>,
    ) -> Result<(), StartError> {
        let mut stage = Stage { close, threads: Vec::new() };
        let mut result = Ok(());
        for (name, body) in bodies {
            let shared = self.shared.clone();
            let spawned = std::thread::Builder::new().name(name.into()).spawn(move || {
                contain(&shared, name, body);
            });
            match spawned {
                Ok(thread) => stage.threads.push(thread),
                Err(source) => result = Err(StartError::System { what: "a thread", source }),
            }
        }
        self.stages.push(stage);
        if result.is_err() {
            self.waits_for_room = None;
            for stage in self.stages.drain(..).rev() {
                (stage.close)();
                stage.threads.into_iter().for_each(|thread| drop(thread.join()));
            }
        }
        result
    }
}

/// Reports the events of peer connections to the core and the node.
struct LinkObserver<P: Driven> {
    core: Arc<Mailbox<CoreInput<P>>>,
    shared: Arc<Shared>,
}

impl<P: Driven> LinkEvents for LinkObserver<P> {
    fn lost(&self, peer: NodeId) {
        self.core.post(CoreInput::Unreachable { peer });
    }

    fn removed(&self) {
        // Under BFT, ignore a peer's claim that we were removed.
        if P::CAPABILITIES.fault == FaultModel::Crash {
            self.shared.removed();
        }
    }

    fn panicked(&self) {
        self.shared.fail(NodeError::Panic { thread: "peer-link" });
    }
}

fn closer<T: Send + 'static>(mailbox: &Arc<Mailbox<T>>) -> Box<dyn Fn() + Send + Sync> {
    let mailbox = mailbox.clone();
    Box::new(move || mailbox.close())
}

fn disk_body<P: Driven, D: Disk>(
    log: (KeyedLog<D>, SyncMode),
    outbox: Outbox,
    mailboxes: Mailboxes<P>,
    shared: Arc<Shared>,
    scrub_bytes_per_second: u64,
    path: String,
) -> Body {
    let inbox = mailboxes.disk.clone();
    let lock = CombiningLock::new(&inbox, BlockingBudget::Long, &shared);
    let thread = DiskThread::new(log, outbox, mailboxes, shared, scrub_bytes_per_second, path);
    Box::new(move || lock.run(thread, &inbox))
}

fn listen(config: &Config) -> Result<Vec<Listening>, StartError> {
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

#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod renewal_tests;
#[cfg(test)]
mod tests;
