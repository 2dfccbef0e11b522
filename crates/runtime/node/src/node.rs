//! Starts and stops a node's workers, in order.
//!
//! ```text
//!   start: check ─▶ identify ─▶ listen ─▶ open log and state ─▶ count the start ─▶ recover the core ─▶ workers
//!   stop:  drain clients ─▶ core ─▶ connections ─▶ disk (writes and syncs the rest) ─▶ apply ─▶ checkpoint, or state synced
//! ```

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use consensus::{FaultModel, Keys, Membership, Out, ReadLevel, Role, Submitter, SubmitterConfig};
use consensus_dispatch::dispatch;
use disk::{KeyedLog, OnDemandThread, WaitsForRoom};
use futures_util::future::BoxFuture;
use member_starts::Position;
use scheduler::Class;
use sim_hooks::planted;
use state_machine::LEASE_DRIFT_PPM;
use storage::Disk;
use tokio::sync::oneshot;
use transport::{Acceptor, Listening, Outbox, Peers};
use types::SessionId;

use crate::address_file;
use crate::audit::{AuditSchedule, Auditor};
use crate::binding::Binding;
use crate::bootstrap;
use crate::checkpoints::Checkpoints;
use crate::config::{Config, Durability, LeaseReads};
use crate::connections::{Connections, connect, listen};
use crate::core_thread::{CoreStart, CoreThread, MemoryLog};
use crate::disk_thread::DiskThread;
use crate::driven::Driven;
use crate::errors::{NodeError, StartError};
use crate::fail_stop::{self, contain};
use crate::first_version;
use crate::frame_router::FrameRouter;
use crate::handle::{Handle, MachineHandle};
use crate::identify::{Identified, identify};
use crate::inputs::{ClientInput, ClientPort, CoreInput, DiskInput, Mailboxes};
use crate::loan::{Lender, Loan};
use crate::machine_driver::{ApplyStart, Audits};
use crate::mailbox::Mailbox;
use crate::member::Publication;
use crate::member_file::MemberIdentity;
use crate::old_disk;
use crate::rebuild::{Monitor, Rebuilder};
use crate::scheduling::{Workers, open_round_for, scheduler_for};
use crate::shared::{Clock, Shared};
use crate::shares::{replication_share_of, scaled_to_memory};
use crate::starts_file::CountedStart;
use crate::state::{OpenState, Opener};
use crate::stores::{AnyLog, Stores, recovered};
use crate::sync_mode::SyncMode;
use crate::tap::Inboxes;
use crate::unsynced_log::may_have_lost_tail;
use crate::views::Views;

/// A running node. Dropping it stops it as a crash would; [`stop`](Node::stop) stops it cleanly.
pub struct Node {
    handle: Handle,
    shared: Arc<Shared>,
    port: Arc<dyn ClientPort>,
    rebuilder: Option<Rebuilder>,
    /// Only in group 0, whose failure would end the process. Other replicas stop on a full disk, and are started again.
    waits_for_room: Option<WaitsForRoom>,
    /// Each stops something and waits for it. They run from the last to the first.
    stages: Vec<Box<dyn FnOnce() + Send + Sync>>,
}

/// Bytes from peers that may wait for the core before their connections are held up.
const CORE_BYTES_MAX: u64 = 16 << 20;

/// Client requests that may wait for the core before more are refused.
const CORE_ITEMS_MAX: usize = 65_536;

/// A group on the shared connections quiesces after this many election timeouts without work.
const IDLE_TIMEOUTS: u32 = 2;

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
        first_version::check_peers(config, protocol, &identified)?;
        dispatch!(protocol, P => launch::<P>(config, identified, opener))
    }

    /// Access for front-ends.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Waits until the node stops by itself, and returns the reason. What it has acknowledged is safe on disk, but it serves nothing
    /// more: the caller must drop it, and may then start it again.
    pub fn failed(&self) -> BoxFuture<'_, NodeError> {
        Box::pin(async move {
            let mut failure = self.shared.failure.subscribe();
            let error = failure.wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
            match (error, &self.rebuilder) {
                (Some(error), Some(rebuilder)) => rebuilder.after_failure(error, &self.shared),
                (Some(error), None) => error,
                // The sender lives in `self.shared`.
                (None, _) => std::future::pending().await,
            }
        })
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
    pub fn retire(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.handle.open_round.close_now();
            let (drained, done) = oneshot::channel();
            if self.port.offer(ClientInput::Drain { drained }).is_ok() {
                self.port.dispatch();
                // Whatever is not decided in time is answered `Stopped`.
                tokio::time::timeout(DRAIN_TIMEOUT, done).await.ok();
            }
            let shared = self.shared.clone();
            let stopped = supervisor::spawn_blocking(move || {
                self.end();
                if !shared.has_failed()
                    && let Err(error) = shared.store.persist_engine()
                {
                    tracing::warn!("the state was not synced, and will be replayed from the log: {error}");
                }
            });
            stopped.await.ok();
        })
    }

    fn end(&mut self) {
        self.stop_waiting_for_room();
        self.stages.drain(..).rev().for_each(|stop| stop());
    }

    fn on_stop(&mut self, stop: impl FnOnce() + Send + Sync + 'static) {
        self.stages.push(Box::new(stop));
    }

    fn stop_worker<T: Send + 'static>(&mut self, inbox: &Arc<Mailbox<T>>) {
        let inbox = inbox.clone();
        self.on_stop(move || inbox.close_and_wait());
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
    let scheduler = scheduler_for(config)?;
    let listeners = if config.group.is_none() { listen(config)? } else { Vec::new() };
    let keys = match P::CAPABILITIES.fault {
        FaultModel::Crash => None,
        FaultModel::Byzantine => Some(bootstrap::keys(config, &mut identified, &listeners)?),
    };
    let buggify = sim_hooks::buggify();
    let stores = Stores::open(config, identified, opener, &buggify)?;
    stores.log_report();
    let Stores { identity, member_dir, log, recovery, state, staged, rebuilder, log_path, state_path } =
        stores;
    let id = identity.member;
    let waits_for_room = member_dir.as_deref().filter(|_| config.group.is_none()).map(WaitsForRoom::below);
    if let (None, Some(directory)) = (&config.group, member_dir.clone()) {
        let applied = state.members.as_ref().map(|members| &members.membership);
        address_file::check_and_record(config, &directory, &identity, applied)?;
    }
    if config.group.is_none() {
        first_version::bind(config, &identity, member_dir.as_deref())?;
    }

    let count_start = || CountedStart::count(member_dir.as_deref(), &config.name);
    let start = config.group.is_none().then(count_start).transpose()?;
    let has_old_disk = member_dir.as_deref().is_some_and(old_disk::is_marked);
    // A log that may be short for a known reason is not compared with what this replica has acknowledged.
    let is_whole = config.durability == Durability::Disk
        && !recovery.created
        && state.members.is_some()
        && !has_old_disk;
    let log_end = recovery.first.prev().plus(recovery.records.len() as u64).max(state.applied.0);

    let clock = Clock::start();
    let mut out = Out::default();
    let members = state.members.clone().unwrap_or_default();
    let damaged = recovery.damaged;
    let mut disk = recovered::<P>(recovery, state.applied, members.membership.clone(), &log_path)?;
    let mut core_config = core_config(config, &identity, keys.clone());
    core_config.buggify = buggify.clone();
    core_config.trusts_old_disk = has_old_disk && config.trusts_old_disk;
    core_config.has_old_disk =
        has_old_disk && !config.trusts_old_disk && old_disk::must_abstain(&members.membership, id);
    disk.tail_damaged |= core_config.has_old_disk;
    core_config.entry_bytes_max = state.entry_bytes_max.unwrap_or(core_config.entry_bytes_max);
    let memory_log = (config.durability == Durability::None)
        .then(|| MemoryLog::start(&mut core_config, &mut disk, identity.is_initial_member));
    let inflight_bytes_max = core_config.inflight_bytes_max;
    let core_config: P::Config = core_config.into();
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
    let is_comparable = is_whole && status.role != Role::Recovering;
    let byzantine_max = keys
        .is_some()
        .then(|| FaultModel::Byzantine.byzantine_max(identity.known.members.len() as u64) as usize);
    let mut shared = Shared::new(identity, member_dir, clock, state.store, state.members, status);
    shared.keyspace = keyspace;
    if let Some(group) = &config.group {
        shared.host = group.hosts.member_of(id);
        shared.hosts = group.hosts.clone();
    }
    shared.member_version = config.port.version.clone();
    shared.pauses = config.pauses.clone();
    shared.tap.settings = config.archiving.clone();
    // A BFT peer may ask for any chunk again.
    if let (Some(directory), FaultModel::Crash) = (&shared.member_dir, P::CAPABILITIES.fault) {
        shared.views = Views::spilling(directory, config.encryption.clone());
    }
    shared.set_version(state.version);
    shared.has_old_disk = has_old_disk.into();
    shared.is_after_power_cut = shared.member_dir.as_deref().is_some_and(may_have_lost_tail);
    shared.incarnation = core.incarnation();
    let shared = Arc::new(shared);
    let start_files = start.map(|start| start.open(config, &shared, shared.incarnation, byzantine_max));
    if is_comparable {
        config.port.starts.opened(Position { group: shared.cluster_id(), replica: id, slot: log_end });
    }
    shared.metrics.damaged_at_start.add(damaged);
    let rebuilder = rebuilder.map(|rebuilder| rebuilder.attached(&shared));
    if leader.is_some() {
        shared.leadership(leader, leading); // some protocols know their leader without an election
    }

    let core_inbox = Arc::new(Mailbox::new(CORE_BYTES_MAX, CORE_ITEMS_MAX));
    let mailboxes = Mailboxes::<P> {
        core: core_inbox.clone(),
        disk: Arc::new(Mailbox::new(0, 0)),
        loan: Loan::new(core_inbox.clone(), shared.clone()),
    };
    let disk_inbox = mailboxes.disk.clone();
    shared.tap.inboxes.get_or_init(|| Inboxes {
        visit: Box::new(move |slot, visit| core_inbox.post(CoreInput::Visit { slot, visit })),
        disk: Box::new(move |request| disk_inbox.post(DiskInput::Tap(request))),
    });
    let Connections { peers, acceptor, peer_rpc } =
        connect(config, &contacts, (keys, core_config, inflight_bytes_max), shared.clone(), &mailboxes)?;
    // Until a membership is applied, answer other members' requests with the initial one.
    let applied = if members.membership.members.is_empty() { &initial_members } else { &members.membership };
    if peers.apply(applied, members.started()) {
        shared.removed(); // the last run crashed before it recorded the removal
    }

    let session = SessionId::of(id, rand::random());
    let submitter_config = SubmitterConfig { buggify, ..SubmitterConfig::default() };
    planted!(SlowWritesAreRepeated => let submitter_config = crate::planted::repeating_slow_commands(submitter_config));
    let submitter = Submitter::new(session, submitter_config);
    let open_round = open_round_for(config, &scheduler);
    let workers = Workers { scheduler, shared: shared.clone() };
    let checkpoints = Checkpoints::start(
        staged,
        mailboxes.core.clone(),
        &workers,
        state_path.clone(),
        config.retains_for_peers(),
    );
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
    let audits = Audits {
        schedule: AuditSchedule::new(config.audit_entries, config.scrub_bytes_per_second),
        to: auditor.clone(),
    };
    let apply_start = ApplyStart {
        checkpoints,
        session,
        core: mailboxes.core.clone(),
        peers: peers.clone(),
        shared: shared.clone(),
        audits: (config.scrub_bytes_per_second > 0).then_some(audits),
        path: state_path,
    };
    let machine = (state.start_applying)(apply_start);
    let core_thread = CoreThread::new(CoreStart {
        core,
        out,
        heartbeat_interval: config.heartbeat_interval,
        submitter,
        open_round: open_round.clone(),
        outbox: Outbox::new(peers.clone()),
        peers: peers.clone(),
        mailboxes: mailboxes.clone(),
        shared: shared.clone(),
        publication: (state.publish)(Publication {
            id,
            name: config.name.clone(),
            client_urls: config.client_urls.clone(),
        }),
        lender: Lender::new(machine, state.inline, mailboxes.loan.clone(), workers.scheduler.clone()),
        memory_log,
        quiesce_after: (config.groups_quiesce && config.quiesce_after.is_none())
            .then(|| config.election_timeout * IDLE_TIMEOUTS),
        lease_reads: config.lease_reads == LeaseReads::On
            && P::CAPABILITIES.reads.contains(&ReadLevel::Lease),
    });

    let port: Arc<dyn ClientPort> = mailboxes.core.clone();
    let handle = Handle::new(shared.clone(), port.clone(), open_round, peers.clone(), peer_rpc.clone());
    // If a later step fails, dropping this stops what has been started.
    let mut node =
        Node { handle, shared: shared.clone(), port, rebuilder, waits_for_room, stages: Vec::new() };
    let (starts, stopping) = (config.port.starts.clone(), shared.clone());
    node.on_stop(move || {
        let is_stopped = stopping.checkpoints_at_end.load(Ordering::Relaxed);
        match start_files {
            Some(files) => files.close(&starts, is_stopped && !stopping.has_failed()),
            None if !is_stopped && !stopping.has_failed() => starts.forget_group(stopping.cluster_id()),
            None => {}
        }
    });
    node.on_stop(move || auditor.stop());
    let loan = mailboxes.loan.clone();
    node.on_stop(move || loan.end());
    let outbox = Outbox::new(peers.clone());
    match log {
        AnyLog::Real(log, mode) => {
            start_disk((log, mode), outbox, &mailboxes, &workers, config.scrub_bytes_per_second, log_path)
        }
        AnyLog::Memory(_) if config.durability == Durability::None => mailboxes.disk.close(),
        AnyLog::Memory(log) => start_disk((log, SyncMode::Own), outbox, &mailboxes, &workers, 0, log_path),
    }
    node.stop_worker(&mailboxes.disk);
    let accepting = accept(&mut node, (acceptor, peers), listeners, config.group.is_some());
    workers.start(core_thread, &mailboxes.core, Class::Core);
    let core = mailboxes.core.clone();
    node.on_stop(move || {
        core.close();
        peer_rpc.stop();
        core.close_and_wait();
    });
    accepting?; // only now, because a reader may be waiting for the core
    // Weak, because the core holds `shared`.
    let core = Arc::downgrade(&mailboxes.core);
    shared.on_failure(move || core.upgrade().iter().for_each(|core| core.close()));

    // A machine in memory has no tables to scrub, and needs the monitor only to finish a rebuild.
    let needs_monitor =
        shared.store.engine().is_some() || shared.metrics.state_rebuilding.load(Ordering::Relaxed);
    if let Some(rebuilder) = node.rebuilder.clone().filter(|_| needs_monitor) {
        node.on_stop(Monitor::start(config, rebuilder, &workers, node.port.clone()));
    }
    Ok(node)
}

/// Takes the peers' connections: from `listeners` in group 0, and otherwise from group 0.
fn accept<P: Driven>(
    node: &mut Node,
    (acceptor, peers): (Arc<Acceptor<FrameRouter<P>>>, Arc<Peers>),
    listeners: Vec<Listening>,
    shares_port: bool,
) -> Result<(), StartError> {
    let mut threads = Vec::new();
    let mut started = if shares_port { acceptor.attach() } else { Ok(()) };
    for listener in listeners {
        let (acceptor, shared) = (acceptor.clone(), node.shared.clone());
        let run = move || contain(&shared, "peer-accept", || acceptor.run(&listener));
        started = started.and(
            std::thread::Builder::new()
                .name("peer-accept".into())
                .spawn(run)
                .map(|thread| threads.push(thread)),
        );
    }
    node.on_stop(move || {
        // In this order, the peers are told of the stop before the last replica takes the shared connections with it.
        peers.stop();
        if shares_port {
            acceptor.detach()
        } else {
            acceptor.stop()
        }
        threads.into_iter().for_each(|thread| drop(thread.join())); // they report their own panics
    });
    started.map_err(|source| StartError::System { what: "a thread", source })
}

fn start_disk<P: Driven, D: Disk + Send + 'static>(
    log: (KeyedLog<D>, SyncMode),
    outbox: Outbox,
    mailboxes: &Mailboxes<P>,
    workers: &Workers,
    scrub_bytes_per_second: u64,
    path: String,
) {
    let disk =
        DiskThread::new(log, outbox, mailboxes.clone(), workers.shared.clone(), scrub_bytes_per_second, path);
    workers.start(disk, &mailboxes.disk, Class::Disk);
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
    core.stall_grace = config.stall_grace;
    core.cache_bytes_max = budget::memory::fixed_cache_bytes();
    core.append_bytes_max = scaled_to_memory(core.append_bytes_max);
    core.inflight_bytes_max = replication_share_of(core.inflight_bytes_max).max(core.append_bytes_max);
    #[cfg(development)]
    {
        core.planted = config.planted;
    }
    core
}

#[cfg(test)]
mod memory_tests;
#[cfg(test)]
mod renewal_tests;
#[cfg(test)]
mod tests;
