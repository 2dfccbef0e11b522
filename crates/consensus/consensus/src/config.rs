//! The configuration of one replica: its identity, its initial membership, its timeouts and its flow control limits.

use std::time::Duration;

use types::{Buggify, NodeId};

use crate::{Keys, Membership};

/// The settings that all protocols share.
#[derive(Clone, Debug, Hash)]
pub struct Config {
    /// This replica.
    pub id: NodeId,
    /// The initial membership of a new group, which must be the same at every replica. It is empty at a replica that joins an existing
    /// group. A membership in the log or in the state machine overrides it.
    pub membership: Membership,
    /// How often an idle leader sends a heartbeat.
    pub heartbeat_interval: Duration,
    /// The least time `T` without a leader before an election; each wait is drawn from `[T, 2T)`.
    /// A leader that did not hear from a quorum for `T` steps down.
    pub election_timeout: Duration,
    /// Commands that are proposed together are packed into entries of at most this many bytes. A larger command gets an entry of its
    /// own.
    pub entry_bytes_max: u64,
    /// One `Append`, the leader's replication message, carries at most this many bytes of entries (or a single entry).
    pub append_bytes_max: u64,
    /// The most unacknowledged `Append`s in flight to one peer.
    pub inflight_messages_max: u64,
    /// The most bytes of entries in unacknowledged `Append`s to one peer.
    pub inflight_bytes_max: u64,
    /// Bytes of entries that a leader holds above its own applied slot (log position) before it refuses proposals as `Busy`.
    pub unapplied_bytes_max: u64,
    /// Bytes of applied entries cached in memory for lagging peers. Older entries are read from disk.
    pub cache_bytes_max: u64,
    /// A checkpoint, which makes the state machine durable so that the log can be compacted, is due after this many applied entries.
    pub checkpoint_entries: u64,
    /// A checkpoint is due after this many bytes of applied entries.
    pub checkpoint_bytes: u64,
    /// Entries kept below a checkpoint for peers that are behind.
    pub retained_entries: u64,
    /// The most bytes of entries kept below a checkpoint. The stricter of this limit and `retained_entries` applies.
    pub retained_bytes: u64,
    /// A leader also keeps the entries that a peer lacks, within `retained_bytes`, until that peer has been silent for this long.
    pub stall_grace: Duration,
    /// A peer that needs compacted entries is sent a checkpoint, in chunks. This is the most unacknowledged chunks in flight to one peer.
    pub chunks_inflight_max: u64,
    /// Enables lease reads, and bounds the error in each replica's clock rate, in parts per million. It must be the same at every
    /// replica, because a lease relies on the followers withholding their votes while it lasts.
    pub lease_drift_ppm: Option<u64>,
    /// Lets the leader answer followers' read requests from its lease. A follower's request does not say whether its client accepts a
    /// lease read, which depends on clocks. So set this only if all clients of the group do.
    pub lease_serves_followers: bool,
    /// A group that has been idle this long stops its heartbeats and timers; `None` for never. It must be the same at every replica.
    pub quiesce_after: Option<Duration>,
    /// Under a crash-fault protocol, lets the leader timestamp entries with its wall clock even if that is behind the timestamps of
    /// earlier entries. The state machine must then keep its own time monotonic. This allows a group to recover from a leader whose
    /// clock was far ahead.
    pub stamps_may_go_back: bool,
    /// Whether a leader gives a voter that has lost its disk its vote back, once the new disk has caught up. It is for replicas that keep
    /// nothing over a restart. Otherwise an operator must replace the voter.
    pub readmits_new_disks: bool,
    /// Whether this replica has started on an old copy of its disk. It may then have forgotten votes as well as entries, so it counts in no
    /// quorum until the others have answered one of its reads without it, and it is repaired after that. The driver must also set
    /// [`Recovered::tail_damaged`](crate::Recovered::tail_damaged), and do both at every start until the role is no longer `Recovering`.
    pub has_old_disk: bool,
    /// Whether an operator lets this replica vote on an old copy of its disk, which can lose committed entries. It gives up the repair
    /// that an earlier start has begun. Damage that this start finds is still repaired.
    pub trusts_old_disk: bool,
    /// A leader hands over to a caught-up voter with a higher priority. A replica with priority 0 never leads.
    pub priority: u64,
    /// A learner can be promoted to voter only if it lags by at most this many entries.
    pub promotion_lag_max: u64,
    /// This replica's signing key and its peers' public keys, for Byzantine protocols. The default, [`Keys::simulated`], is insecure: a
    /// server with real peers must replace it.
    pub keys: Keys,
    /// The buggify points that are enabled: rare but legal behaviour that the simulator provokes.
    pub buggify: Buggify,
    /// A known bug that a test switches on in this replica, to show that the checks catch it.
    #[cfg(development)]
    pub planted: Option<types::Bug>,
}

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

/// The most data that a core sends again merely because its answer is late. A larger repeat would take the bandwidth that the first copy
/// needs on a narrow link, so it waits for a sign that the first copy is lost.
pub const REPEAT_BYTES_MAX: u64 = 16 * KIB;

impl Config {
    /// The defaults. The timeouts, `inflight_messages_max`, `checkpoint_entries` and `retained_entries` are etcd 3.6's
    /// (`--heartbeat-interval`, `--election-timeout`, `MaxInflightMsgs`, `--snapshot-count`, `--snapshot-catchup-entries`).
    pub fn new(id: NodeId, voters: impl IntoIterator<Item = NodeId>) -> Config {
        Config {
            id,
            membership: Membership::of(voters),
            heartbeat_interval: Duration::from_millis(100),
            election_timeout: Duration::from_millis(1000),
            entry_bytes_max: MIB,
            append_bytes_max: MIB,
            inflight_messages_max: 256,
            inflight_bytes_max: 8 * MIB,
            unapplied_bytes_max: 64 * MIB,
            cache_bytes_max: 8 * MIB,
            checkpoint_entries: 10_000,
            checkpoint_bytes: 64 * MIB,
            retained_entries: 5_000,
            retained_bytes: 64 * MIB,
            stall_grace: Duration::ZERO,
            chunks_inflight_max: 4,
            lease_drift_ppm: None,
            lease_serves_followers: false,
            quiesce_after: None,
            stamps_may_go_back: false,
            readmits_new_disks: false,
            has_old_disk: false,
            trusts_old_disk: false,
            priority: 1,
            promotion_lag_max: 1_000,
            keys: Keys::simulated(id),
            buggify: Buggify::default(),
            #[cfg(development)]
            planted: None,
        }
    }
}
