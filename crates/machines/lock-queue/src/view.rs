//! A lock as clients see it. These comments appear in `docs/openapi.json`.

use std::fmt;
use std::str::FromStr;

use etcd_machine::{LeaseId, Revision};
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

/// Where an entry of a queue stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum State {
    /// It holds the lock.
    Held,
    /// It waits.
    Waiting,
    /// Its holder is gone, and a lock-delay or a least holding time runs.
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
    /// Its least holding time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_hold_seconds: Option<u32>,
    /// As given to `acquire`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The user who asked for it, if that is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// When it was asked for, in milliseconds since 1970, if that is recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
}

impl Member {
    /// Its label and its user, for people.
    pub fn owner(&self) -> Option<String> {
        match (&self.label, &self.user) {
            (Some(label), Some(user)) => Some(format!("{label}, as {user}")),
            (label, user) => label.as_ref().or(user.as_ref()).cloned(),
        }
    }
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
