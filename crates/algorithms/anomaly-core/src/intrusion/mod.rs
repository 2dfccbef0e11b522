//! The intrusion rules of one member. Times are Unix milliseconds.
//!
//! ```text
//!   failed logins, denials, unknown peers ──────────────────────────────────────────▶ Tallies ─▶ suspicions
//!   logins, reads ─▶ Profiles ─▶ new here? ─▶ merged with the peers' ─▶ still new? ──┘
//! ```
//!
//! A client that fails over to this member is new here but not to the cluster, which is why the peers are asked first.

mod profiles;
mod tallies;

use std::net::IpAddr;

pub use profiles::SharedProfile;
pub(crate) use tallies::Suspicion;

use crate::event::Evidence;
use crate::metric::Cause;
use profiles::Profiles;
use tallies::{Subject, Tallies};

/// What one member knows of its clients.
#[derive(Debug, Default)]
pub struct Intrusions {
    tallies: Tallies,
    profiles: Profiles,
}

impl Intrusions {
    /// A wrong password was given for `user`.
    pub fn login_failed(&mut self, now_ms: u64, address: IpAddr, user: Option<&str>) {
        self.count_attempt(now_ms, Cause::FailedLogins, address, user, None);
    }

    /// A client was refused `operation`.
    pub fn denied(&mut self, now_ms: u64, address: IpAddr, user: Option<&str>, operation: &str) {
        self.count_attempt(now_ms, Cause::Denials, address, user, Some(operation));
    }

    /// Something that is not a member connected to the peer port.
    pub fn unknown_peer(&mut self, now_ms: u64, address: IpAddr, reason: &str) {
        self.count_attempt(now_ms, Cause::UnknownPeer, address, None, Some(reason));
    }

    /// A client proved to be `user`.
    pub fn authenticated(&mut self, now_ms: u64, address: IpAddr, user: &str) {
        self.profiles.authenticated(now_ms, address, user);
    }

    /// A user read `keys` keys. Reading the same ones again has the same `hash`.
    pub fn read(&mut self, now_ms: u64, address: IpAddr, user: &str, hash: u64, keys: u64) {
        if let Some(evidence) = self.profiles.read(now_ms, address, user, hash, keys) {
            self.tallies.add(now_ms, Cause::KeySweep, Subject::User(user.to_owned()), &evidence);
        }
    }

    /// The users that have done something new here. Ask the peers for their [`profiles`](Intrusions::profiles), then
    /// [`judge`](Intrusions::judge).
    pub fn users_in_doubt(&self) -> Vec<String> {
        self.profiles.users_in_doubt()
    }

    /// What is usual for `users` at this member.
    pub fn profiles(&self, now_ms: u64, users: &[String]) -> Vec<SharedProfile> {
        users.iter().filter_map(|user| self.profiles.share(now_ms, user)).collect()
    }

    /// Learns the peers' profiles, then decides about `users`.
    pub fn judge(&mut self, now_ms: u64, users: &[String], of_peers: &[SharedProfile]) {
        of_peers.iter().for_each(|shared| self.profiles.merge(now_ms, shared));
        for user in users {
            for (cause, evidence) in self.profiles.judge(user) {
                self.tallies.add(now_ms, cause, Subject::User(user.clone()), &evidence);
            }
        }
    }

    pub(crate) fn expire(&mut self, now_ms: u64) {
        self.tallies.expire(now_ms);
    }

    /// Whether a threshold would be reached if each of `members` had seen what this one has.
    pub(crate) fn may_be_burst(&self, members: usize) -> bool {
        self.tallies.may_be_burst(members as u64)
    }

    pub(crate) fn suspicions(&self, member: &str) -> Vec<Suspicion> {
        self.tallies.suspicions(member)
    }

    /// Counts by address, for one attacker who tries many names, and by user, for many who try one.
    fn count_attempt(
        &mut self,
        now_ms: u64,
        cause: Cause,
        address: IpAddr,
        user: Option<&str>,
        detail: Option<&str>,
    ) {
        let evidence = Evidence {
            count: 1,
            users: user.into_iter().map(str::to_owned).collect(),
            addresses: [address].into(),
            details: detail.into_iter().map(str::to_owned).collect(),
            ..Evidence::default()
        };
        self.tallies.add(now_ms, cause, Subject::Address(profiles::network(address)), &evidence);
        if let Some(user) = user {
            self.tallies.add(now_ms, cause, Subject::User(user.to_owned()), &evidence);
        }
    }
}
