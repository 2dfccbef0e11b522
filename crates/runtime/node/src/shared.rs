//! The state that all of a node's threads and handles share.

mod holds;
mod timers;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Status, Waiting};
use consensus_dispatch::ProtocolNumber;
use os::since_boot;
use state_machine::{ReadLease, Version};
use tokio::sync::{mpsc, watch};
use trace_spans::Tick;
use transport::MemberVersion;
use types::sync::lock;
use types::{NodeId, Now, Time};

use crate::cluster_time::WallClock;
use crate::core_thread::Congestion;
use crate::digests::Digests;
use crate::errors::NodeError;
use crate::handle::Health;
use crate::invariant_record::InvariantRecord;
use crate::member::AppliedMembers;
use crate::member_file::MemberIdentity;
use crate::metrics::Metrics;
use crate::replica_hosts::ReplicaHosts;
use crate::second_clock::SecondClock;
use crate::state_store::StateStore;
use crate::tap::Tap;
use crate::views::Views;
pub(crate) use timers::{Answers, SharedTimers};

/// Both clocks of this run of the node. The monotonic one counts the time that the machine is suspended:
/// otherwise a lease could outlast its duration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    pub(crate) started: Duration,
}

impl Clock {
    pub(crate) fn start() -> Clock {
        Clock { started: since_boot() }
    }

    pub(crate) fn now(self) -> Now {
        self.now_with(&mut WallClock::default())
    }

    /// As [`now`](Clock::now), for a worker that asks often.
    pub(crate) fn now_with(self, wall: &mut WallClock) -> Now {
        let since_boot = since_boot();
        Now { mono: self.mono_at(since_boot), wall: wall.at(since_boot) }
    }

    pub(crate) fn mono(self) -> Time {
        self.mono_at(since_boot())
    }

    pub(crate) fn mono_at(self, since_boot: Duration) -> Time {
        Time(u64::try_from(since_boot.saturating_sub(self.started).as_nanos()).unwrap_or(u64::MAX))
    }

    /// Converts a time of this clock to a timestamp for tracing.
    pub(crate) fn tick(self, time: Time) -> Tick {
        Tick(u64::try_from(self.started.as_nanos()).unwrap_or(u64::MAX).saturating_add(time.0))
    }
}

/// A notice travels as an *answer* frame with this id, which no question has. Its body starts with the number of its channel.
pub(crate) const NOTICE: u64 = u64::MAX - 1;

/// So does the slot up to which a replica holds committed entries durably.
pub(crate) const POSITION: u64 = u64::MAX - 2;

/// So does a replica's report that its clients wait for it to apply the log. It has no body.
pub(crate) const LAG: u64 = u64::MAX - 3;

/// A one-way message from another member.
#[derive(Debug)]
pub struct Notice {
    /// The member that sent it.
    pub from: NodeId,
    /// What it sent.
    pub body: Bytes,
}

/// The state that a node's threads and handles share.
pub(crate) struct Shared {
    /// This replica's id in its group.
    pub(crate) id: NodeId,
    /// The random number that identifies this replica's disk.
    pub(crate) incarnation: u64,
    /// The member that runs this replica.
    pub(crate) host: NodeId,
    pub(crate) hosts: Arc<ReplicaHosts>,
    /// For log lines; `None` in group 0.
    pub(crate) keyspace: Option<String>,
    identity: MemberIdentity,
    /// The directory `member`; `None` for an ephemeral node.
    pub(crate) member_dir: Option<PathBuf>,
    /// The invariant that stopped an earlier run of this replica, if one did.
    pub(crate) invariant_record: Option<InvariantRecord>,
    pub(crate) clock: Clock,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) store: StateStore,
    /// `None` while the state waits for a checkpoint, or is being replaced.
    pub(crate) members: watch::Sender<Option<Arc<AppliedMembers>>>,
    /// The group's active version, as far as this replica has applied its log.
    pub(crate) version: AtomicU8,
    pub(crate) member_version: Arc<MemberVersion>,
    pub(crate) pauses: Arc<crate::PauseSignal>,
    /// Whether the machine is saved in a checkpoint when it ends.
    pub(crate) checkpoints_at_end: AtomicBool,
    pub(crate) digests: Digests,
    pub(crate) tap: Tap,
    pub(crate) views: Views,
    pub(crate) read_lease: ReadLease,
    pub(crate) second_clock: SecondClock,
    /// Whether the log's last batch could use the journal. It is a hint as to which thread should run the next one.
    pub(crate) uses_journal: AtomicBool,
    /// Set by the machine's driver when it starts.
    pub(crate) timers: OnceLock<Arc<dyn Answers>>,
    /// Whether this member is a learner in the configuration in force.
    pub(crate) is_learner: AtomicBool,
    /// Whether this replica is marked as having an [old disk](crate::old_disk).
    pub(crate) has_old_disk: AtomicBool,
    /// Whether its machine went down while it [skipped syncs](crate::unsynced_log), just before this run.
    pub(crate) is_after_power_cut: bool,
    /// Whether it serves clients even as a learner.
    pub(crate) is_full_member: AtomicBool,
    /// What this member waits for; `None` from the moment it serves clients.
    pub(crate) waiting: watch::Sender<Option<Waiting>>,
    pub(crate) leader: watch::Sender<Option<NodeId>>,
    pub(crate) failure: watch::Sender<Option<NodeError>>,
    pub(crate) health: watch::Sender<Health>,
    /// Whether `health` refuses requests, to be read without a lock.
    pub(crate) refuses: AtomicBool,
    pub(crate) congestion: Mutex<Congestion>,
    pub(crate) holds: holds::Holds,
    /// The group's time as of the last applied entry.
    pub(crate) time_ms: AtomicI64,
    /// Set by a panic. No worker starts another batch then.
    is_halted: AtomicBool,
    status: Mutex<Status>,
    channels: Mutex<BTreeMap<u8, mpsc::Sender<Notice>>>,
    /// The last known leader. It stays set while there is none.
    last_leader: Mutex<Option<NodeId>>,
    /// Stops the node when it fails.
    on_failure: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl Shared {
    pub(crate) fn new(
        identity: MemberIdentity,
        member_dir: Option<PathBuf>,
        clock: Clock,
        store: StateStore,
        members: Option<AppliedMembers>,
        status: Status,
    ) -> Shared {
        Shared {
            id: identity.member,
            host: identity.member,
            hosts: Arc::default(),
            keyspace: None,
            identity,
            invariant_record: member_dir.as_deref().and_then(InvariantRecord::read),
            member_dir,
            clock,
            metrics: Arc::default(),
            store,
            members: watch::channel(members.map(Arc::new)).0,
            version: AtomicU8::new(Version::BASE.0),
            member_version: Arc::default(),
            pauses: Arc::default(),
            checkpoints_at_end: AtomicBool::new(false),
            digests: Digests::default(),
            tap: Tap::default(),
            views: Views::default(),
            read_lease: ReadLease::default(),
            second_clock: SecondClock::default(),
            uses_journal: AtomicBool::new(false),
            is_learner: AtomicBool::new(false),
            has_old_disk: AtomicBool::new(false),
            is_after_power_cut: false,
            incarnation: 0,
            is_full_member: AtomicBool::new(false),
            waiting: watch::channel(Some(Waiting::Leader)).0,
            leader: watch::channel(None).0,
            failure: watch::channel(None).0,
            health: watch::Sender::default(),
            refuses: AtomicBool::new(false),
            congestion: Mutex::new(Congestion::None),
            holds: holds::Holds::default(),
            time_ms: AtomicI64::new(i64::MIN),
            is_halted: AtomicBool::new(false),
            status: Mutex::new(status),
            channels: Mutex::default(),
            last_leader: Mutex::default(),
            timers: OnceLock::new(),
            on_failure: OnceLock::new(),
        }
    }

    /// The cluster's id.
    pub(crate) fn cluster_id(&self) -> u64 {
        self.identity.cluster
    }

    /// The protocol that this member runs.
    pub(crate) fn protocol(&self) -> ProtocolNumber {
        self.identity.protocol
    }

    /// Publishes the group's active version. Returns whether it has changed.
    pub(crate) fn set_version(&self, version: Version) -> bool {
        let has_changed = self.version.load(Ordering::Acquire) != version.0
            && self.version.swap(version.0, Ordering::AcqRel) != version.0;
        // The member is bound already, unless its identity file was replaced.
        if has_changed && let Err(error) = self.member_version.raise(version) {
            tracing::warn!("cannot bind this member to version {version}: {error}");
        }
        if has_changed {
            // Wakes those who wait for a version that is served.
            self.waiting.send_modify(|_| {});
        }
        has_changed
    }

    /// Whether the group's version is too old to serve clients at.
    #[inline]
    pub(crate) fn is_withheld(&self) -> bool {
        self.member_version.withholds(Version(self.version.load(Ordering::Acquire)))
    }

    /// Records that this member was removed, and stops it. It never starts again on this data.
    pub(crate) fn removed(&self) {
        if self.has_failed() {
            return;
        }
        let identity = MemberIdentity { is_removed: true, ..self.identity.clone() };
        if let Some(error) = self.member_dir.as_ref().and_then(|directory| identity.write(directory).err()) {
            tracing::error!("cannot record that this member was removed: {error}");
        }
        self.fail(NodeError::Removed);
    }

    /// The core's status as of its last batch.
    pub(crate) fn status(&self) -> MutexGuard<'_, Status> {
        lock(&self.status)
    }

    /// Where the notices of other members go, by channel.
    pub(crate) fn channels(&self) -> MutexGuard<'_, BTreeMap<u8, mpsc::Sender<Notice>>> {
        lock(&self.channels)
    }

    /// The member that runs a replica of this group.
    pub(crate) fn host_of(&self, replica: NodeId) -> NodeId {
        if replica == self.id { self.host } else { self.hosts.member_of(replica) }
    }

    /// Publishes a change of the known leader, or of whether this node leads.
    pub(crate) fn leadership(&self, leader: Option<NodeId>, leading: bool) {
        self.metrics.has_leader.store(leader.is_some(), Ordering::Relaxed);
        self.metrics.is_leader.store(leading, Ordering::Relaxed);
        let new_leader = leader.is_some() && leader != *self.last_leader();
        if new_leader {
            *self.last_leader() = leader;
            self.metrics.leader_changes.add(1);
        }
        if self.leader.send_replace(leader) != leader {
            tracing::info!(keyspace = self.keyspace, leader = ?leader, is_self = leader == Some(self.id), "the leader changed");
        }
    }

    /// Whether this node led at the end of the core's last batch.
    pub(crate) fn is_leading(&self) -> bool {
        self.metrics.is_leader.load(Ordering::Relaxed)
    }

    fn last_leader(&self) -> MutexGuard<'_, Option<NodeId>> {
        lock(&self.last_leader)
    }

    /// Registers the action that stops the node when it fails. It runs at once if the node has failed already.
    pub(crate) fn on_failure(&self, act: impl Fn() + Send + Sync + 'static) {
        if self.on_failure.set(Box::new(act)).is_ok() && self.has_failed() {
            self.act_on_failure();
        }
    }

    /// Stops the node with this error. Only the first error is kept.
    pub(crate) fn fail(&self, error: NodeError) {
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            if first {
                *failure = Some(error);
            }
            first
        });
        self.act_on_failure();
    }

    /// Stops every worker before its next batch, and refuses new requests. Returns `false` if the node was halted already.
    pub(crate) fn halt(&self) -> bool {
        let is_first = !self.is_halted.swap(true, Ordering::AcqRel);
        self.act_on_failure();
        is_first
    }

    pub(crate) fn is_halted(&self) -> bool {
        self.is_halted.load(Ordering::Acquire)
    }

    fn act_on_failure(&self) {
        if let Some(act) = self.on_failure.get() {
            act();
        }
    }

    /// Whether the node has failed, and is stopping.
    pub(crate) fn has_failed(&self) -> bool {
        self.is_halted() || self.failure.borrow().is_some()
    }
}
