//! The keys of a lock, and what their values say.
//!
//! ```text
//!   NAME/6f1a   lease 6f1a   {"version":1,"kind":"write","holds":[…]}     a holder or a waiter
//!   NAME/22c0   lease 22c0   (empty)                                      one of `etcdctl lock`
//!   NAME/9b3e   lease 9b3e   {"version":1,"kind":"write","is_delay":true} a lock-delay
//! ```
//!
//! A lock-delay key is created in the same revision as its holder's key, on a lease that is longer by the delay. A release deletes
//! both. An expiry leaves the second key, which keeps the holder's place until its own lease expires.
//!
//! A least holding time has such a key too. It is on the entry's own lease while that waits. The grant moves it to a lease that lasts
//! for that time and is never renewed, and a release then leaves it alone.

use bytes::Bytes;
use etcd_machine::{Compare, CompareResult, CompareTarget, KeyValue, LeaseId, RangeRequest, Revision};
use serde::{Deserialize, Serialize};

use crate::view::{Kind, Lease};

const VERSION: u32 = 1;
const CANDIDATE_BYTES_MAX: usize = 64;

/// One key of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// `NAME/`, and the lease in hexadecimal.
    pub key: Bytes,
    /// The lease that the key is attached to.
    pub lease: LeaseId,
    /// The key's `create_revision`, which orders the queue.
    pub fence: Revision,
    /// When the key was last written.
    pub mod_revision: Revision,
    /// The key's value.
    pub claim: Claim,
    /// The start of a value that is neither empty nor a claim, as in etcd's elections.
    pub candidate: Option<String>,
}

/// The stored value of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    version: u32,
    /// The kind of lock that was asked for.
    pub kind: Kind,
    /// How many may hold a semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// Shown in listings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// The user who asked for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// When it was asked for, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// One for each acquire that is not released yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
    /// The lease of this entry's lock-delay key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_lease: Option<Lease>,
    /// The least holding time, in the entry and in the key that enforces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_hold: Option<MinHold>,
    /// Whether this key only keeps an entry's place, for a lock-delay or a least holding time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_delay: bool,
}

/// A least holding time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MinHold {
    /// Counted from the grant.
    pub seconds: u32,
    /// Names its key. The lease exists only from the grant on.
    pub lease: Lease,
}

/// One acquire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The same in every attempt of the acquire.
    pub request_id: String,
    /// Counts retries. An attempt that times out must not withdraw what a later one has reported as granted.
    pub attempt: u32,
}

impl Entry {
    /// Reads a key below the prefix of `name`. As for etcd, any key there is an exclusive entry unless its value says otherwise.
    pub fn parse(name: &str, pair: KeyValue) -> Entry {
        let claim = serde_json::from_slice(&pair.value).ok().filter(|claim: &Claim| {
            let marker = claim.min_hold.filter(|_| claim.is_delay);
            claim.version == VERSION && pair.key == key(name, marker.map_or(pair.lease, |it| it.lease.0))
        });
        let start = &pair.value[..pair.value.len().min(CANDIDATE_BYTES_MAX)];
        Entry {
            candidate: (claim.is_none() && !start.is_empty())
                .then(|| String::from_utf8_lossy(start).into_owned()),
            key: pair.key,
            lease: pair.lease,
            fence: pair.create_revision,
            mod_revision: pair.mod_revision,
            claim: claim.unwrap_or_else(Claim::of_etcd),
        }
    }
}

impl Claim {
    /// A claim without any hold.
    pub fn new(kind: Kind, permits: Option<u32>, label: Option<String>) -> Claim {
        Claim {
            version: VERSION,
            kind,
            permits,
            label,
            user: None,
            since_ms: None,
            holds: Vec::new(),
            delay_lease: None,
            min_hold: None,
            is_delay: false,
        }
    }

    /// What an entry of etcd's Lock service stands for.
    fn of_etcd() -> Claim {
        let holds = vec![Hold { request_id: String::new(), attempt: 0 }];
        Claim { holds, ..Claim::new(Kind::Consensus, None, None) }
    }

    /// A value for a client that runs etcd's recipe itself. It means the same as an empty one, and names its owner.
    pub fn labelled(label: String, since_ms: u64) -> Claim {
        Claim { label: Some(label), since_ms: Some(since_ms), ..Claim::of_etcd() }
    }

    /// The value of the lock-delay key that goes with this one.
    pub fn delay(&self) -> Claim {
        Claim { is_delay: true, ..Claim::new(self.kind, self.permits, self.label.clone()) }
    }

    /// The value of the key that enforces this claim's least holding time.
    pub fn min_hold_marker(&self) -> Claim {
        Claim { min_hold: self.min_hold, ..self.delay() }
    }

    /// Records an acquire, or one more attempt of it.
    pub fn add_hold(&mut self, request_id: &str) -> Hold {
        if let Some(hold) = self.holds.iter_mut().find(|hold| hold.request_id == request_id) {
            hold.attempt = hold.attempt.wrapping_add(1);
            return hold.clone();
        }
        let hold = Hold { request_id: request_id.to_owned(), attempt: 0 };
        self.holds.push(hold.clone());
        hold
    }

    /// The value to store.
    pub fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a claim has only strings and numbers").into()
    }
}

/// What all keys of a lock start with.
pub fn prefix(name: &str) -> Bytes {
    format!("{name}/").into()
}

/// A read of all keys of a lock.
pub fn range(name: &str) -> RangeRequest {
    // `0` is the character after the slash.
    RangeRequest { key: prefix(name), range_end: format!("{name}0").into(), ..RangeRequest::default() }
}

/// The condition under which a lease may create its key. A token needs an empty queue, because it never waits.
pub fn may_join(name: &str, kind: Kind, lease: LeaseId) -> Compare {
    let RangeRequest { key, range_end, .. } = match kind {
        Kind::Token => range(name),
        _ => RangeRequest { key: key(name, lease), ..RangeRequest::default() },
    };
    Compare { key, range_end, result: CompareResult::Equal, target: CompareTarget::Mod(0) }
}

/// The key of a lease in a lock, as etcd names it.
pub fn key(name: &str, lease: LeaseId) -> Bytes {
    format!("{name}/{lease:x}").into()
}

/// The lock that `key`, which is attached to `lease`, is an entry of.
pub fn lock_of(key: &[u8], lease: LeaseId) -> Option<&str> {
    let name = key.strip_suffix(format!("/{lease:x}").as_bytes())?;
    str::from_utf8(name).ok().filter(|_| lease != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(key: &'static str, value: &'static str) -> Claim {
        let pair = KeyValue { key: key.into(), value: value.into(), lease: 0x1f, ..KeyValue::default() };
        Entry::parse("jobs", pair).claim
    }

    #[test]
    fn the_stored_form_is_stable() {
        let stored = r#"{"version":1,"kind":"semaphore","permits":3,"holds":[{"request_id":"r","attempt":0}],"delay_lease":"2a"}"#;
        let mut claim = Claim::new(Kind::Semaphore, Some(3), None);
        claim.add_hold("r");
        claim.delay_lease = Some(Lease(0x2a));
        assert_eq!(claim.encode(), stored);
        assert_eq!(parse("jobs/1f", stored), claim);
    }

    #[test]
    fn other_keys_below_the_prefix_are_exclusive() {
        let read = r#"{"version":1,"kind":"read"}"#;
        assert_eq!(parse("jobs/1f", read).kind, Kind::Read);
        assert_eq!(parse("jobs/1f", "").kind, Kind::Consensus);
        assert_eq!(parse("jobs/nested/1f", read).kind, Kind::Consensus);
        assert_eq!(parse("jobs/1f", r#"{"version":2,"kind":"read"}"#).kind, Kind::Consensus);
    }

    #[test]
    fn a_key_names_its_lock() {
        assert_eq!(lock_of(&key("a/b", 0x1f), 0x1f), Some("a/b"));
        assert_eq!(lock_of(&key("a", -1), -1), Some("a"));
        assert_eq!(lock_of(b"a/1f", 0x2f), None);
        assert_eq!(lock_of(b"a/0", 0), None);
    }
}
