//! Hashes and verifies passwords off the runtime's threads, and throttles failed logins by user and address.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use kv::Secret;
use quick_cache::sync::Cache;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;
use tonic::Status;

use crate::errors;

/// Hashes that are computed at a time; others wait, and the rest of the server goes on.
const AT_ONCE: usize = 2;

/// Wrong passwords for a name from an address before the next one has to wait, and how long that is at first and at most.
const FREE_FAILURES: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Names and addresses whose failures are remembered.
const REMEMBERED_MAX: usize = 10_000;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Passwords {
    cost: u32,
    workers: Semaphore,
    /// By address and digest of the name: anybody may send names of megabytes.
    failures: Cache<(IpAddr, [u8; 32]), Failures>,
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    last: Instant,
}

impl Passwords {
    /// `cost` is bcrypt's: each step doubles the time.
    pub(crate) fn new(cost: u32) -> Passwords {
        Passwords { cost, workers: Semaphore::new(AT_ONCE), failures: Cache::new(REMEMBERED_MAX) }
    }

    /// Hashes a new password.
    pub(crate) async fn hash(&self, password: String) -> Result<Secret, Status> {
        let cost = self.cost;
        let hashed = self.work(move || bcrypt::non_truncating_hash(password, cost)).await?;
        hashed.map(|hash| Secret(Bytes::from(hash))).map_err(|_| errors::PASSWORD_TOO_LONG.into())
    }

    /// Whether `password` is the one whose hash is given. Without a hash it never is, but that takes as long, so that
    /// nobody learns who exists.
    pub(crate) async fn check(
        &self,
        from: IpAddr,
        name: &str,
        password: String,
        hash: Option<Secret>,
    ) -> Result<bool, Status> {
        let who = (from, Sha256::digest(name).into());
        if self.failures.get(&who).is_some_and(|failures| failures.last.elapsed() < pause(failures.count)) {
            return Err(errors::TOO_MANY_REQUESTS.into());
        }
        let cost = self.cost;
        let is_right = self
            .work(move || match hash {
                Some(Secret(hash)) => std::str::from_utf8(&hash)
                    .is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false)),
                None => bcrypt::hash(password, cost).is_err(),
            })
            .await?;
        if is_right {
            self.failures.remove(&who);
        } else {
            let count = self.failures.get(&who).map_or(0, |failures| failures.count).saturating_add(1);
            self.failures.insert(who, Failures { count, last: Instant::now() });
        }
        Ok(is_right)
    }

    async fn work<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> Result<T, Status> {
        let _turn = self.workers.acquire().await.map_err(|_| errors::STOPPED)?;
        tokio::task::spawn_blocking(job).await.map_err(|_| errors::STOPPED.into())
    }
}

/// A password that somebody else has hashed, as etcd writes it: bcrypt's text in base64.
pub(crate) fn hashed(text: &str) -> Result<Secret, Status> {
    let hash = BASE64_STANDARD.decode(text).ok().and_then(|hash| String::from_utf8(hash).ok());
    let hash = hash.filter(|hash| bcrypt::HashParts::from_str(hash).is_ok());
    hash.map(|hash| Secret(Bytes::from(hash))).ok_or_else(|| errors::NO_HASH.into())
}

/// How long to wait after so many failures in a row.
fn pause(failures: u32) -> Duration {
    match failures.checked_sub(FREE_FAILURES) {
        None => Duration::ZERO,
        Some(more) => PAUSE_MIN.saturating_mul(1 << more.min(16)).min(PAUSE_MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[tokio::test]
    async fn guessing_becomes_slow_and_the_owner_of_another_address_is_not_kept_out() {
        let passwords = Passwords::new(4);
        let hash = passwords.hash("right".into()).await.unwrap();
        let there = IpAddr::from([127, 0, 0, 2]);
        let check = |from, password: &str| {
            let hash = Some(hash.clone());
            let password = password.to_owned();
            let passwords = &passwords;
            async move { passwords.check(from, "ann", password, hash).await.map_err(|status| status.code()) }
        };
        for _ in 0..FREE_FAILURES {
            assert_eq!(check(HERE, "wrong").await, Ok(false));
        }
        assert_eq!(check(HERE, "right").await, Err(tonic::Code::ResourceExhausted));
        assert_eq!(check(there, "right").await, Ok(true));
        assert_eq!([4, 5, 6, 7, 99].map(pause).map(|pause| pause.as_millis()), [0, 250, 500, 1000, 30_000]);
    }

    #[tokio::test]
    async fn nobody_has_no_password() {
        let passwords = Passwords::new(4);
        assert!(!passwords.check(HERE, "eve", String::new(), None).await.unwrap());
        assert!(passwords.hash("x".repeat(73)).await.is_err());
    }
}
