//! Hashes and verifies passwords off the runtime's threads, and throttles failed logins by user and address.

use std::net::IpAddr;
use std::str::FromStr;
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use quick_cache::sync::Cache;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

/// Hashes that are computed at a time; others wait, and the rest of the server goes on.
const AT_ONCE: usize = 2;

/// Wrong passwords for a name from an address before the next one has to wait, and how long that is at first and at most.
const FREE_FAILURES: u32 = 5;
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// Names and addresses whose failures are remembered.
const REMEMBERED_MAX: usize = 10_000;

/// Why a password was not hashed or checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// bcrypt would truncate it.
    #[error("the password is too long")]
    TooLong,
    /// This user has failed to log in from this address too often, and must wait.
    #[error("too many failed logins")]
    Throttled,
    /// A hashed password is not bcrypt's text in base64.
    #[error("the password hash is invalid")]
    InvalidHash,
    /// The runtime is shutting down.
    #[error("the server is stopping")]
    Stopped,
}

/// Hashes and checks passwords with bcrypt.
#[derive(Debug)]
pub struct Passwords {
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
    pub fn new(cost: u32) -> Passwords {
        Passwords { cost, workers: Semaphore::new(AT_ONCE), failures: Cache::new(REMEMBERED_MAX) }
    }

    /// Hashes a new password.
    pub async fn hash(&self, password: String) -> Result<Bytes, PasswordError> {
        let cost = self.cost;
        let hash = self.work(move || bcrypt::non_truncating_hash(password, cost)).await?;
        hash.map(Bytes::from).map_err(|_| PasswordError::TooLong)
    }

    /// Whether `password` matches `hash`. Without a hash the answer is no, but takes as long, so that timing does not reveal
    /// which users exist.
    pub async fn check(
        &self,
        from: IpAddr,
        name: &str,
        password: String,
        hash: Option<Bytes>,
    ) -> Result<bool, PasswordError> {
        let who = (from, Sha256::digest(name).into());
        if self.failures.get(&who).is_some_and(|failures| failures.last.elapsed() < pause(failures.count)) {
            return Err(PasswordError::Throttled);
        }
        let cost = self.cost;
        let is_right = self
            .work(move || match hash {
                Some(hash) => std::str::from_utf8(&hash)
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

    async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PasswordError> {
        let _turn = self.workers.acquire().await.map_err(|_| PasswordError::Stopped)?;
        tokio::task::spawn_blocking(job).await.map_err(|_| PasswordError::Stopped)
    }
}

/// Decodes a password that is already hashed, as etcd writes it: bcrypt's text in base64.
pub fn decode_hash(text: &str) -> Result<Bytes, PasswordError> {
    let hash = BASE64_STANDARD.decode(text).ok().and_then(|hash| String::from_utf8(hash).ok());
    let hash = hash.filter(|hash| bcrypt::HashParts::from_str(hash).is_ok());
    hash.map(Bytes::from).ok_or(PasswordError::InvalidHash)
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
            async move { passwords.check(from, "ann", password, hash).await }
        };
        for _ in 0..FREE_FAILURES {
            assert_eq!(check(HERE, "wrong").await, Ok(false));
        }
        assert_eq!(check(HERE, "right").await, Err(PasswordError::Throttled));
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
