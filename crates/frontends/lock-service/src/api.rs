//! The JSON bodies of `/althing/v1/locks`, for the server and its clients. Their comments appear in `docs/openapi.json`.

use etcd_machine::Revision;
pub use lock_queue::{Kind, Lease, Lock, Member, State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Join a semaphore that is in use with other permits. The new number holds once the entries ahead have left.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resize: bool,
    /// The caller's session, in hexadecimal. Without it, a lease is created.
    pub lease: Option<Lease>,
    /// The TTL of a created lease; 10 if it is not given. Leave it out with `lease`.
    #[schemars(range(min = 1, max = 86_400))]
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
    /// The least holding time: the lock stays taken for this long after the grant, even if it is released or expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 86_400))]
    pub min_hold_seconds: Option<u32>,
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
    /// For `wait`: answer as soon as the place is another than this. A move beyond place 10 does not end a wait early.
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

/// The answer to `GET /althing/v1/locks`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "LockListing")]
pub struct Listing {
    /// By name.
    pub locks: Vec<Lock>,
    /// Whether the limit left some out.
    pub more: bool,
}
