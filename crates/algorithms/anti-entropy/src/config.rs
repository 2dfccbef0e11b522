//! The settings of a keyspace, and its limits.

use std::time::Duration;

/// The most replicas that a key can have.
pub const REPLICAS_MAX: u8 = 9;
/// The longest key.
pub const KEY_BYTES_MAX: usize = 4 << 10;
/// The most bytes of values, members and fields in one update.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// No update grows a key's record beyond this. A merge of concurrent updates can.
pub const RECORD_BYTES_MAX: usize = 4 << 20;
/// No write adds a sibling beyond this many. A merge of concurrent writes can.
pub const SIBLINGS_MAX: usize = 64;
/// The longest encoded message.
pub const MESSAGE_BYTES_MAX: usize = 48 << 20;
/// The default of [`Config::split_bytes`].
pub const SPLIT_BYTES: u64 = 1 << 10;
/// The most requests that one node coordinates at a time.
pub const PENDING_REQUESTS_MAX: usize = 4096;

/// A merged record that is larger is not sent. The rest of a message is for keys and the other rows of a page.
pub(crate) const SENT_RECORD_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 2 * RECORD_BYTES_MAX;
/// Background work sends at most this many rows in a message.
pub(crate) const PAGE_ROWS: usize = 256;
/// Background work adds no row to a message that has reached this size.
pub(crate) const PAGE_BYTES: usize = 256 << 10;

/// The lowest share of a link, in bytes a second, at which data is still sent only once.
const RATE_MIN: usize = 16 << 10;
const TRANSIT_TIME_MAX: Duration = Duration::from_secs(60);

/// How much longer the answer to a message of this size may take before the message counts as lost. Zero for a small one.
pub(crate) fn transit_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes / RATE_MIN) as u64).min(TRANSIT_TIME_MAX)
}

/// How many replicas a key has (N), and how many must answer a read (R) and a write (W).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorums {
    n: u8,
    r: u8,
    w: u8,
}

/// Why N, R and W do not fit together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// N is out of range.
    #[error("N is {0}; it must be from 1 to {REPLICAS_MAX}")]
    Replicas(u8),
    /// R or W is out of range.
    #[error("{name} is {value}; it must be from 1 to N, which is {n}")]
    Quorum {
        /// `R` or `W`.
        name: char,
        /// What was asked for.
        value: u8,
        /// The number of replicas.
        n: u8,
    },
}

impl Quorums {
    /// Checks the three numbers.
    ///
    /// # Errors
    /// [`QuorumError`] unless 1 ≤ R, W ≤ N ≤ [`REPLICAS_MAX`].
    pub fn new(n: u8, r: u8, w: u8) -> Result<Quorums, QuorumError> {
        if !(1..=REPLICAS_MAX).contains(&n) {
            return Err(QuorumError::Replicas(n));
        }
        for (name, value) in [('R', r), ('W', w)] {
            if !(1..=n).contains(&value) {
                return Err(QuorumError::Quorum { name, value, n });
            }
        }
        Ok(Quorums { n, r, w })
    }

    /// The number of replicas of each key.
    pub fn n(self) -> u8 {
        self.n
    }

    /// The number of replicas that answer a read.
    pub fn r(self) -> u8 {
        self.r
    }

    /// The number of replicas on which a write is durable before it is acknowledged.
    pub fn w(self) -> u8 {
        self.w
    }
}

/// The settings of a keyspace. All its nodes have the same.
#[derive(Clone)]
pub struct Config {
    /// N, and the R and W of requests that name none.
    pub quorums: Quorums,
    /// Whether other members stand in for unreachable home replicas, and count towards R and W.
    pub sloppy: bool,
    /// Whether a write that missed a replica is sent to it as soon as it is back.
    pub hints: bool,
    /// Whether a read updates the replicas that answered with an older record.
    pub read_repair: bool,
    /// Signs contexts. Drawn at random when the keyspace is created, and never shown to clients.
    pub secret: [u8; 32],
    /// How long each step of a request may take: reading, applying and storing. After a quarter of it, silent replicas are asked again, and stand-ins too.
    pub request_timeout: Duration,
    /// How often background work starts: hints, repair with one peer, hand-over and the removal of tombstones.
    pub interval: Duration,
    /// Hints for a member that has been down for longer are dropped. Repair brings it up to date instead.
    pub hint_lifetime: Duration,
    /// A set or a hash with more bytes is stored member by member.
    pub split_bytes: u64,
}

impl Config {
    /// Sloppy quorums, hints and read repair, with the intervals of a real cluster.
    pub fn new(quorums: Quorums, secret: [u8; 32]) -> Config {
        Config {
            quorums,
            sloppy: true,
            hints: true,
            read_repair: true,
            secret,
            request_timeout: Duration::from_secs(4),
            interval: Duration::from_secs(1),
            hint_lifetime: Duration::from_secs(3 * 3600),
            split_bytes: SPLIT_BYTES,
        }
    }

    /// How long a request may take with all its steps.
    pub fn request_time_max(&self) -> Duration {
        3 * self.request_timeout
    }

    /// How long a replica may be silent before it counts as late.
    pub(crate) fn retry_interval(&self) -> Duration {
        self.request_timeout / 4
    }
}
