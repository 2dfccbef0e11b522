//! The JSON bodies of `/althing/v1/locks`, for the server and its clients. Their comments appear in `docs/openapi.json`.

use std::fmt;
use std::str::FromStr;

use kv::{LeaseId, Revision};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The kinds of lock. All kinds of one name share one queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "LockKind")]
pub enum Kind {
    /// Exclusive and fair: etcd's lock.
    #[default]
    Consensus,
    /// Exclusive, and refused unless it is free.
    Token,
    /// Exclusive and fair; a waiter is told its place.
    Ticket,
    /// Shared with other readers.
    Read,
    /// Exclusive, in one queue with the readers.
    Write,
    /// Shared by a number of holders.
    Semaphore,
}

impl Kind {
    /// Every kind.
    pub const ALL: [Kind; 6] =
        [Kind::Consensus, Kind::Token, Kind::Ticket, Kind::Read, Kind::Write, Kind::Semaphore];

    /// Its name in JSON and on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Consensus => "consensus",
            Kind::Token => "token",
            Kind::Ticket => "ticket",
            Kind::Read => "read",
            Kind::Write => "write",
            Kind::Semaphore => "semaphore",
        }
    }
}

impl FromStr for Kind {
    type Err = String;

    fn from_str(name: &str) -> Result<Kind, String> {
        let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name);
        kind.ok_or_else(|| format!("unknown kind of lock {name:?}"))
    }
}

/// A lease id, written in hexadecimal as etcdctl does: JSON numbers lose digits in many languages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(inline)]
pub struct Lease(pub LeaseId);

impl fmt::Display for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{:x}", if self.0 < 0 { "-" } else { "" }, self.0.unsigned_abs())
    }
}

impl From<Lease> for String {
    fn from(lease: Lease) -> String {
        lease.to_string()
    }
}

impl TryFrom<String> for Lease {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Lease, Self::Error> {
        LeaseId::from_str_radix(&text, 16).map(Lease).map_err(|_| "a lease id is a hexadecimal number")
    }
}

/// `POST acquire`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LockAcquire")]
pub struct Acquire {
    /// The lock. Its keys start with the name and a slash.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// Its kind.
    #[serde(default)]
    pub kind: Kind,
    /// How many may hold a semaphore, which needs it.
    #[schemars(range(min = 1, max = 4096))]
    pub permits: Option<u32>,
    /// The caller's session, in hexadecimal. Without it, a lease is created.
    pub lease: Option<Lease>,
    /// The TTL of a created lease.
    #[schemars(range(min = 1, max = 86_400), extend("default" = 10))]
    pub ttl_seconds: Option<u32>,
    /// How long to wait; 0: not at all. Without it, for ever.
    pub timeout_ms: Option<u64>,
    /// `false`: answer 202 instead of waiting. The default is `true`, except for a ticket without a time-out.
    pub wait: Option<bool>,
    /// Makes a retry find its first attempt. Unique among all clients of the lock.
    pub request_id: Option<String>,
    /// How long nobody is granted the lock after this lease has expired.
    #[schemars(range(max = 86_400))]
    pub lock_delay_seconds: Option<u32>,
    /// Shown in listings.
    pub label: Option<String>,
}

/// `POST renew` and `POST wait`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LockRenew")]
pub struct Renew {
    /// The lock. Its keys start with the name and a slash.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// A lease id in hexadecimal, from the answer to `acquire`.
    pub lease: Lease,
    /// The `create_revision` of the entry's key, from the answer to `acquire`.
    pub fence: Revision,
    /// For `wait`: answer as soon as the place is another than this.
    pub place: Option<usize>,
}

/// `POST release`. It needs `fence` or `request_id`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LockRelease")]
pub struct Release {
    /// The lock. Its keys start with the name and a slash.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// May be left out if the acquire had a `request_id` and no lease.
    pub lease: Option<Lease>,
    /// The `create_revision` of the entry's key, from the answer to `acquire`.
    pub fence: Option<Revision>,
    /// The acquire to undo. Without it, `lease` and `fence` are needed, and the latest is undone.
    pub request_id: Option<String>,
}

/// `POST break`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "LockBreak")]
pub struct Break {
    /// The lock. Its keys start with the name and a slash.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// The holder or waiter to remove; without it, all holders.
    pub fence: Option<Revision>,
}

/// Where an entry of a queue stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum State {
    /// It holds the lock.
    Held,
    /// It waits.
    Waiting,
    /// Its lease has expired, and its lock-delay runs.
    Expired,
}

/// A holder or a waiter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockMember")]
pub struct Member {
    /// Where it stands.
    pub state: State,
    /// What it asked for.
    pub kind: Kind,
    /// Of a semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// The `create_revision` of its key, which is also its ticket number.
    pub fence: Revision,
    /// 0 for a holder, 1 for the first waiter.
    pub place: usize,
    /// Its key.
    pub key: String,
    /// Its lease id, in hexadecimal.
    pub lease: Lease,
    /// Acquires that are not released yet.
    pub count: usize,
    /// As given to `acquire`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
}

/// The answer to `acquire`, `wait` and `renew`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockStanding")]
pub struct Standing {
    /// The caller's entry.
    #[serde(flatten)]
    pub member: Member,
    /// The lease lasts at least this long from when the request was sent.
    pub ttl_seconds: i64,
}

/// The answer to `release`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockReleased")]
pub struct Released {
    /// Whether the caller held the lock at that moment, or still waited.
    pub was: State,
    /// Acquires that remain.
    pub count: usize,
}

/// The answer to `break`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockBroken")]
pub struct Broken {
    /// Who was removed.
    pub removed: Vec<Member>,
}

/// A lock that somebody holds.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Lock {
    /// The lock. Its keys start with the name and a slash.
    #[schemars(length(min = 1, max = 1024))]
    pub name: String,
    /// Oldest first.
    pub holders: Vec<Member>,
    /// In the order in which they will be granted the lock.
    pub waiters: Vec<Member>,
}

/// The answer to `GET /althing/v1/locks`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockListing")]
pub struct Listing {
    /// By name.
    pub locks: Vec<Lock>,
    /// Whether the limit left some out.
    pub more: bool,
}
