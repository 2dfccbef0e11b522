//! Hashes and verifies passwords off the runtime's threads, remembers the verdicts, and throttles guessing.
//!
//! The attempts for one name from one address take turns. A remembered right password waits for its turn too: if it skipped the
//! queue, a guesser could tell it from the wrong ones at any speed. A remembered wrong one is no new guess, and is refused at once.
//!
//! Equal attempts from any addresses share one hash. Once it has begun, its verdict is kept even if all of its clients leave. A hash
//! that nobody waits for is not begun.

use std::convert::Infallible;
use std::hash::Hash;
use std::net::IpAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use aws_lc_rs::{digest, hmac};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use quick_cache::sync::Cache;
use tokio::sync::{Mutex, Semaphore};

use super::throttle::Throttle;
use crate::routes::Pending;

/// Hashes that are computed at a time; others wait, and the rest of the server goes on.
const AT_ONCE: usize = 2;

/// An attempt that pauses would delay for longer is refused unchecked.
const WAIT_MAX: Duration = Duration::from_secs(3);

/// Entries in each cache.
const REMEMBERED_MAX: usize = 10_000;

/// Marks bcrypt's hash of a password's SHA-256 in hex. Redis' ACL files hold only that digest.
const SHA256_PREFIX: &str = "sha256:";

/// A keyed hash. Nothing that a client sent is kept as it is: it may be a secret, or megabytes long.
type Digest = [u8; 32];

/// How far the check of one attempt has come. The task that computes the hash holds the lock.
#[derive(Clone, Copy, Debug, Default)]
enum Verification {
    #[default]
    Open,
    /// With the index of the stored hash that matched.
    Done(Option<usize>),
}

/// Why a password was not hashed or checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    /// bcrypt would truncate it.
    #[error("the password is too long")]
    TooLong,
    /// Too many guesses for this user from this address are ahead of this attempt.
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
    workers: Arc<Semaphore>,
    /// Random, and known only to this process.
    key: hmac::Key,
    /// Which stored hash a password matched. The digest covers the stored hashes, so a change of password outdates it.
    right: Cache<Digest, usize>,
    /// Apart from `right`, so that guesses cannot evict those.
    wrong: Cache<Digest, ()>,
    /// By address and name.
    throttles: Cache<(IpAddr, Digest), Arc<Mutex<Throttle>>>,
    /// An address waits for one worker at a time, so that a flood of names delays no other address.
    addresses: Cache<IpAddr, Arc<Mutex<()>>>,
    /// By the digest of the attempt.
    verifications: Cache<Digest, Arc<Mutex<Verification>>>,
    #[cfg(test)]
    jobs_begun: metrics::Counter,
}

impl Passwords {
    /// `cost` is bcrypt's: each step doubles the time.
    pub fn new(cost: u32) -> Passwords {
        Passwords {
            cost,
            workers: Arc::new(Semaphore::new(AT_ONCE)),
            key: hmac::Key::new(hmac::HMAC_SHA256, &rand::random::<[u8; 32]>()),
            right: Cache::new(REMEMBERED_MAX),
            wrong: Cache::new(REMEMBERED_MAX),
            throttles: Cache::new(REMEMBERED_MAX),
            addresses: Cache::new(REMEMBERED_MAX),
            verifications: Cache::new(REMEMBERED_MAX),
            #[cfg(test)]
            jobs_begun: metrics::Counter::default(),
        }
    }

    /// Hashes a new password.
    pub fn hash(&self, password: String) -> Pending<'_, Result<Bytes, PasswordError>> {
        Box::pin(async move {
            let cost = self.cost;
            let hash = self.work(move || bcrypt::non_truncating_hash(password, cost)).await?;
            hash.map(Bytes::from).map_err(|_| PasswordError::TooLong)
        })
    }

    /// Whether `hash` is that of `password`. It is not throttled, so it is only for callers who may set the password.
    pub fn is_hash_of<'a>(
        &'a self,
        hash: &'a [u8],
        password: String,
    ) -> Pending<'a, Result<bool, PasswordError>> {
        Box::pin(async move {
            let hash = String::from_utf8_lossy(hash).into_owned();
            self.work(move || is_password_of(&password, &hash)).await
        })
    }

    /// The index of the hash that `password` matches.
    pub fn check<'a>(
        &'a self,
        from: IpAddr,
        name: &'a str,
        password: &'a str,
        hashes: &'a [&'a [u8]],
    ) -> Pending<'a, Result<Option<usize>, PasswordError>> {
        Box::pin(async move {
            let attempt = self.digest([name.as_bytes(), password.as_bytes()].iter().chain(hashes));
            if self.wrong.get(&attempt).is_some() {
                return Ok(None);
            }
            let deadline = Instant::now() + WAIT_MAX;
            let mut throttle =
                entry(&self.throttles, &(from, self.digest(&[name.as_bytes()]))).lock_owned().await;
            if self.wrong.get(&attempt).is_some() {
                return Ok(None);
            }
            match throttle.paused_until(Instant::now()) {
                Some(until) if until > deadline => return Err(PasswordError::Throttled),
                Some(until) => tokio::time::sleep_until(until.into()).await,
                None => {}
            }
            if let Some(index) = self.right.get(&attempt) {
                return Ok(Some(index));
            }
            // Counted first: a guesser who gets no quick answer knows enough, and may hang up.
            let before = *throttle;
            *throttle = before.failed(Instant::now());
            let found = self.verify(from, &attempt, password, hashes).await?;
            match found {
                Some(index) => self.right.insert(attempt, index),
                None => self.wrong.insert(attempt, ()),
            }
            *throttle = if found.is_some() { before } else { before.failed(Instant::now()) };
            Ok(found)
        })
    }

    /// Without hashes it takes as long as with one, so that timing does not reveal which users exist.
    async fn verify(
        &self,
        from: IpAddr,
        attempt: &Digest,
        password: &str,
        hashes: &[&[u8]],
    ) -> Result<Option<usize>, PasswordError> {
        let _turn = entry(&self.addresses, &from).lock_owned().await;
        // Locked second, so that no other address waits in the queue of this one.
        let mut verification = entry(&self.verifications, attempt).lock_owned().await;
        if let Verification::Done(found) = *verification {
            sim_hooks::reached!("a login takes the verdict of an equal attempt");
            return Ok(found);
        }
        let hashes: Vec<String> = hashes.iter().map(|hash| String::from_utf8_lossy(hash).into()).collect();
        let (password, cost) = (password.to_owned(), self.cost);
        self.work(move || {
            if hashes.is_empty() {
                std::hint::black_box(bcrypt::hash(&password, cost).ok());
            }
            let found = hashes.iter().position(|hash| is_password_of(&password, hash));
            *verification = Verification::Done(found);
            found
        })
        .await
    }

    async fn work<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PasswordError> {
        let worker = self.workers.clone().acquire_owned().await.map_err(|_| PasswordError::Stopped)?;
        #[cfg(test)]
        self.jobs_begun.add(1);
        let job = move || {
            let _worker = worker; // the job goes on even if its client leaves
            job()
        };
        supervisor::spawn_blocking(job).await.map_err(|_| PasswordError::Stopped)
    }

    fn digest<'a>(&self, parts: impl IntoIterator<Item = &'a &'a [u8]>) -> Digest {
        let mut digest = hmac::Context::with_key(&self.key);
        for part in parts {
            digest.update(&part.len().to_le_bytes());
            digest.update(part);
        }
        digest.sign().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}

fn is_password_of(password: &str, hash: &str) -> bool {
    let Some(hash) = hash.strip_prefix(SHA256_PREFIX) else {
        return bcrypt::verify(password, hash).unwrap_or(false);
    };
    let sha256 = digest::digest(&digest::SHA256, password.as_bytes());
    let hex: String = sha256.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
    bcrypt::verify(hex, hash).unwrap_or(false)
}

fn entry<K: Clone + Eq + Hash, V: Clone + Default>(cache: &Cache<K, V>, key: &K) -> V {
    let Ok(value) = cache.get_or_insert_with(key, || Ok::<_, Infallible>(V::default()));
    value
}

/// Decodes a password that is already hashed, as etcd writes it: bcrypt's text in base64. After `sha256:`, it is of the password's SHA-256 in hex.
pub fn decode_hash(text: &str) -> Result<Bytes, PasswordError> {
    let hash = BASE64_STANDARD.decode(text).ok().and_then(|hash| String::from_utf8(hash).ok());
    let hash = hash
        .filter(|hash| bcrypt::HashParts::from_str(hash.strip_prefix(SHA256_PREFIX).unwrap_or(hash)).is_ok());
    hash.map(Bytes::from).ok_or(PasswordError::InvalidHash)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use futures_util::future::join_all;
    use tokio::task::JoinSet;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    #[sim_test::test]
    async fn a_verdict_is_remembered_until_the_stored_hashes_change() {
        let passwords = Passwords::new(4);
        let new = passwords.hash("new".into()).await.unwrap();
        let old = passwords.hash("old".into()).await.unwrap();
        for _ in 0..2 {
            for (password, verdict) in [("new", Some(0)), ("old", Some(1)), ("other", None)] {
                assert_eq!(passwords.check(HERE, "ann", password, &[&new, &old]).await, Ok(verdict));
            }
            passwords.workers.close(); // from here on, bcrypt is an error
        }
        assert_eq!(passwords.check(HERE, "ann", "old", &[&new]).await, Err(PasswordError::Stopped));
    }

    #[sim_test::test]
    async fn parallel_guesses_are_throttled_and_the_right_password_still_works() {
        let (checked, right) = attempts(|number| format!("guess {number}")).await;
        assert!((5..=9).contains(&checked), "{checked} of 60 were checked");
        assert_eq!(right, Ok(Some(0)));
    }

    #[sim_test::test]
    async fn one_outdated_password_is_one_guess() {
        assert_eq!(attempts(|_| "outdated".to_owned()).await, (60, Ok(Some(0))));
    }

    #[sim_test::test]
    async fn a_guess_counts_even_if_its_client_hangs_up() {
        let passwords = Passwords::new(4);
        let _busy = passwords.workers.acquire_many(AT_ONCE as u32).await.unwrap();
        let start = Instant::now();
        for guess in ["a", "b", "c", "d", "e"] {
            tokio::time::timeout(Duration::ZERO, passwords.check(HERE, "ann", guess, &[])).await.unwrap_err();
        }
        let throttle = entry(&passwords.throttles, &(HERE, passwords.digest(&["ann".as_bytes()])));
        assert!(throttle.lock().await.paused_until(start).is_some());
    }

    #[sim_test::test]
    async fn equal_attempts_from_many_addresses_cost_one_hash() {
        let passwords = Passwords::new(4);
        let hash = bcrypt::hash("right", 4).unwrap();
        let hashes = [hash.as_bytes()];
        let crowd = (0..200).zip(["right", "wrong"].into_iter().cycle());
        let checks =
            crowd.map(|(host, password)| passwords.check([127, 0, 1, host].into(), "ann", password, &hashes));
        assert_eq!(join_all(checks).await, [Ok(Some(0)), Ok(None)].repeat(100));
        assert_eq!(passwords.jobs_begun.get(), 2);
    }

    #[sim_test::test]
    async fn a_hash_outlives_its_client_but_does_not_begin_without_one() {
        let passwords = Passwords::new(4);
        let hash = bcrypt::hash("right", 6).unwrap();
        let hashes = [hash.as_bytes()];
        let busy = passwords.workers.acquire_many(AT_ONCE as u32).await.unwrap();
        assert_eq!(passwords.check(HERE, "ann", "wrong", &hashes).now_or_never(), None);
        drop(busy);

        passwords.check(HERE, "ann", "right", &hashes).now_or_never();
        assert_eq!(passwords.jobs_begun.get(), 1);
        assert_eq!(passwords.check(HERE, "ann", "right", &hashes).await, Ok(Some(0)));
        assert_eq!(passwords.jobs_begun.get(), 1);
    }

    #[sim_test::test]
    async fn nobody_has_no_password() {
        let passwords = Passwords::new(4);
        assert_eq!(passwords.check(HERE, "eve", "", &[]).await, Ok(None));
        assert!(passwords.hash("x".repeat(73)).await.is_err());
    }

    /// Sends 60 wrong passwords at once. Returns how many got a verdict, and the answer to the right one after them.
    async fn attempts(wrong: fn(u32) -> String) -> (usize, Result<Option<usize>, PasswordError>) {
        let passwords = Arc::new(Passwords::new(4));
        let hash = passwords.hash("right".into()).await.unwrap();
        let check = |from, password: String| {
            let (passwords, hash) = (passwords.clone(), hash.clone());
            async move { passwords.check(from, "ann", &password, &[&hash]).await }
        };
        let guesses: JoinSet<_> = (0..60).map(|number| check(HERE, wrong(number))).collect();
        tokio::task::yield_now().await;
        assert_eq!(check([127, 0, 0, 2].into(), "right".into()).await, Ok(Some(0)));
        let checked = guesses.join_all().await.into_iter().filter(|verdict| *verdict == Ok(None)).count();
        (checked, check(HERE, "right".into()).await)
    }
}
