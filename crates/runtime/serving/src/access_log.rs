//! Every port records logins, denials and administrative changes here. They go to the audit log, and to intrusion detection, which
//! takes its records about once a second.
//!
//! A request that is neither refused nor new costs one hash and two loads: the queues are locked only for a record that has not
//! been made since they were last taken, and only one small read in [`READ_SAMPLING`] is recorded.

mod audit;

use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard};
use std::time::Instant;
use std::{fmt, mem};

use metrics::Counter;
use os::{LogQueue, LogStatus};

use crate::health::ErrorKind;
use crate::refusals;
use audit::RefusalBudget;
use types::sync::lock;

/// One in this many keys is recorded, chosen by its hash, and stands for the others.
const READ_SAMPLING: u64 = 8;
/// Records of each kind that wait at most. A flood of one kind cannot hide another.
const QUEUE_MAX: usize = 2048;
/// Slots of the filter of repeated records.
const FILTER_SLOTS: usize = 4096;
/// Names and operations are cut to this many characters: anybody may send megabytes.
const TEXT_CHARS_MAX: usize = 128;

/// Who sent a request.
#[derive(Clone, Copy, Debug, Hash)]
pub struct Client<'a> {
    /// Its address.
    pub address: IpAddr,
    /// The user that it is. In a failed login it is the name that was given, but only if such a user exists.
    pub user: Option<&'a str>,
}

/// One thing that a client did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Access {
    /// The client's address.
    pub address: IpAddr,
    /// Its user.
    pub user: Option<String>,
    /// What it did.
    pub kind: AccessKind,
}

/// What a client did.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessKind {
    /// It proved to be its user.
    Authenticated,
    /// It gave a wrong name or password.
    LoginFailed,
    /// It lacked the right for an operation.
    Denied(String),
    /// It read about `keys` keys. Reading the same ones again gives the same `hash`.
    Read {
        /// Identifies the keys.
        hash: u64,
        /// How many keys this record stands for.
        keys: u64,
    },
}

/// An administrative request was refused, because its line might be missing from the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member refuses administration while its audit log is blocked: use another member, or unblock the log"
)]
pub struct AuditBlocked;

/// The records of one member that have not been taken yet.
pub struct AccessLog {
    queues: Mutex<[Vec<Access>; 4]>,
    /// Seeded at random, so that nobody can choose keys that escape the sample.
    hasher: RandomState,
    filter: Box<[Counter]>,
    /// Part of each entry of the filter, so that raising it empties the filter.
    generation: Counter,
    dropped: Counter,
    refusals: RefusalBudget,
}

impl Default for AccessLog {
    fn default() -> AccessLog {
        AccessLog {
            queues: Mutex::default(),
            hasher: RandomState::new(),
            filter: (0..FILTER_SLOTS).map(|_| Counter::default()).collect(),
            generation: Counter::default(),
            dropped: Counter::default(),
            refusals: RefusalBudget::default(),
        }
    }
}

impl AccessLog {
    /// A client was identified by a password, a token or a certificate.
    pub fn authenticated(&self, client: Client<'_>) {
        if client.user.is_some() && self.is_new(client) {
            self.record(client, AccessKind::Authenticated);
        }
    }

    /// A client gave a wrong name or password, or tried again while it was throttled.
    pub fn login_failed(&self, client: Client<'_>, reason: impl fmt::Display) {
        self.audit_refusal("login failed", client, reason);
        self.record(client, AccessKind::LoginFailed);
    }

    /// A client's token was refused. That is no sign of an intrusion: clients renew theirs only after such a refusal.
    pub fn token_refused(&self, client: Client<'_>, protocol: &str, operation: &str) {
        self.audit_refusal("invalid token", client, format_args!("{protocol}: {operation}"));
    }

    /// Checks that an administrative request can be recorded. Call it before the request has any effect.
    ///
    /// # Errors
    /// Every output of the audit log is blocked.
    pub fn admit_administration(&self) -> Result<(), AuditBlocked> {
        check_outputs(&LogQueue::statuses())
    }

    /// A client made an administrative request. `what` has its outcome, and no secret.
    pub fn administered(&self, client: Client<'_>, what: impl fmt::Display) {
        audit::write("administration", client.address, client.user, what);
    }

    /// A client of `protocol` was refused `operation` for lack of a right or a login.
    pub fn denied(&self, client: Client<'_>, protocol: &str, operation: &str) {
        refusals::note(protocol, "permission denied", ErrorKind::Permission);
        self.audit_refusal("denied", client, format_args!("{protocol}: {operation}"));
        self.record(client, AccessKind::Denied(format!("{protocol}: {}", shorten(operation))));
    }

    /// A user read `keys` keys, starting at `first_key`. Reads without a user are not recorded.
    pub fn read(&self, client: Client<'_>, first_key: &[u8], keys: u64) {
        if client.user.is_none() || keys == 0 {
            return;
        }
        // A listing that has grown a little is the same listing.
        let hash = self.hasher.hash_one((first_key, keys.ilog2()));
        let keys = match keys {
            READ_SAMPLING.. => keys,
            _ if hash.is_multiple_of(READ_SAMPLING) => keys * READ_SAMPLING,
            _ => return,
        };
        if self.is_new((client, hash)) {
            self.record(client, AccessKind::Read { hash: hash / READ_SAMPLING, keys });
        }
    }

    /// Takes all records.
    pub fn take(&self) -> Vec<Access> {
        self.refusals.flush(Instant::now());
        let queues = mem::take(&mut *self.queues());
        self.generation.add(1);
        queues.into_iter().flatten().collect()
    }

    /// How many records were lost to a full queue.
    pub fn dropped(&self) -> u64 {
        self.dropped.get()
    }

    fn audit_refusal(&self, message: &str, client: Client<'_>, what: impl fmt::Display) {
        if self.refusals.admits(client.address, Instant::now()) {
            audit::write(message, client.address, client.user, what);
        }
    }

    fn is_new(&self, record: impl Hash) -> bool {
        let hash = self.hasher.hash_one(record);
        let slot = &self.filter[hash as usize % FILTER_SLOTS];
        let entry = hash.wrapping_add(self.generation.get());
        let is_new = slot.get() != entry;
        if is_new {
            slot.set(entry);
        }
        is_new
    }

    fn record(&self, client: Client<'_>, kind: AccessKind) {
        let index = match kind {
            AccessKind::Authenticated => 0,
            AccessKind::LoginFailed => 1,
            AccessKind::Denied(_) => 2,
            AccessKind::Read { .. } => 3,
        };
        let queue = &mut self.queues()[index];
        if queue.len() == QUEUE_MAX {
            return self.dropped.add(1);
        }
        queue.push(Access { address: client.address.to_canonical(), user: client.user.map(shorten), kind });
    }

    fn queues(&self) -> MutexGuard<'_, [Vec<Access>; 4]> {
        lock(&self.queues)
    }
}

impl fmt::Debug for AccessLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessLog").finish_non_exhaustive()
    }
}

fn check_outputs(logs: &[LogStatus]) -> Result<(), AuditBlocked> {
    let outputs = || logs.iter().filter(|log| log.has_audit);
    // A program that embeds a member has no such queue.
    if outputs().count() > 0 && outputs().all(|log| log.is_blocked) { Err(AuditBlocked) } else { Ok(()) }
}

fn shorten(text: &str) -> String {
    text.chars().take(TEXT_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    const ALICE: Client<'_> = Client { address: IpAddr::V4(Ipv4Addr::LOCALHOST), user: Some("alice") };

    #[test]
    fn administration_is_refused_only_while_no_output_takes_the_audit_log() {
        let log = |has_audit, is_blocked| LogStatus {
            output: os::LogOutput::Stderr,
            blocked_for: std::time::Duration::ZERO,
            dropped_lines: 0,
            is_blocked,
            has_audit,
        };
        assert_eq!(check_outputs(&[log(true, true), log(false, false)]), Err(AuditBlocked));
        assert_eq!(check_outputs(&[log(true, true), log(true, false)]), Ok(()));
        assert_eq!(check_outputs(&[log(false, true)]), Ok(()));
    }

    #[test]
    fn a_busy_client_is_recorded_once_until_the_records_are_taken() {
        let log = AccessLog::default();
        for _ in 0..2 {
            (0..100).for_each(|_| log.authenticated(ALICE));
            assert_eq!(log.take().len(), 1);
            (0..100).for_each(|_| log.read(ALICE, b"/pods/", 500));
            assert_eq!(log.take().len(), 1);
        }
    }

    #[test]
    fn the_sample_of_single_reads_stands_for_all_of_them() {
        let log = AccessLog::default();
        (0..8000u32).for_each(|key| log.read(ALICE, &key.to_be_bytes(), 1));
        let keys = |access: Access| if let AccessKind::Read { keys, .. } = access.kind { keys } else { 0 };
        let estimate: u64 = log.take().into_iter().map(keys).sum();
        // Over eight standard deviations on each side.
        assert!((6000..10_000).contains(&estimate), "{estimate}");
    }

    #[test]
    fn a_flood_of_denials_is_bounded_and_hides_no_failed_login() {
        let log = AccessLog::default();
        (0..QUEUE_MAX + 5).for_each(|_| log.denied(ALICE, "redis", "get"));
        log.login_failed(Client { user: Some(&"é".repeat(10_000)), ..ALICE }, "wrong password");
        let records = log.take();
        assert_eq!((records.len(), log.dropped()), (QUEUE_MAX + 1, 5));
        assert_eq!(records[0].user, Some("é".repeat(TEXT_CHARS_MAX)));
    }
}
