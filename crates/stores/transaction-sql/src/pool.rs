//! A connection pool that takes a connection back only when told that it is clean.
//!
//! The drivers' own pools take back whatever is dropped. A connection that is dropped at a time-out may be in the middle of a
//! statement or hold a prepared branch; closing it is the only safe thing to do.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};
use transaction_contract::participant::{Answer, BranchError, BranchStart, ErrorKind};
use types::sync::lock;

use crate::Endpoint;

/// A connection is validated before use if it has been idle this long, and a busy one at the longer interval.
const VALIDATE_AFTER_IDLE: Duration = Duration::from_millis(100);
const VALIDATE_EVERY: Duration = Duration::from_secs(1);
const VALIDATE_TIMEOUT: Duration = Duration::from_secs(2);

/// After how many idle seconds the database itself is to roll back an unprepared branch. Nobody else can release its locks
/// if the leader's machine dies.
pub fn idle_seconds_max(start: &BranchStart) -> u64 {
    start.deadline.saturating_duration_since(Instant::now()).as_secs() + 6
}

/// A connection, as the pool sees it.
pub trait Session: Sized + Send {
    /// Connects to one host, at the first of its allowed addresses that accepts.
    fn open<'a>(endpoint: &'a Arc<Endpoint>, name: &'a str, addresses: &'a [SocketAddr]) -> Answer<'a, Self>;

    /// Asks the server.
    fn is_writable(&mut self) -> Answer<'_, bool>;
}

/// Both pools of one database.
pub struct Pools<C> {
    pub endpoint: Arc<Endpoint>,
    branches: Arc<Pool<C>>,
    shares: Shares,
    /// For everything but running statements, because all those connections may be waiting for locks that are to be released.
    pub recovery: Arc<Pool<C>>,
}

/// Connections to one database.
pub struct Pool<C> {
    endpoint: Arc<Endpoint>,
    idle: Mutex<Vec<(C, Times)>>,
    permits: Arc<Semaphore>,
    /// The host to try first: the last primary, or the one after a host that did not answer.
    next_host: AtomicUsize,
}

#[derive(Clone, Copy)]
struct Times {
    retire_at: Instant,
    validated_at: Instant,
    released_at: Instant,
}

/// A connection in use. Dropping it closes the connection.
pub struct Pooled<C> {
    pub connection: C,
    times: Times,
    pool: Arc<Pool<C>>,
    permits: Vec<OwnedSemaphorePermit>,
}

/// Keeps a fifth of a pool from any one class of transactions. Each class has a few permits of its own, and competes for the rest.
struct Shares {
    own_count: usize,
    own: Mutex<HashMap<u64, Arc<Semaphore>>>,
    common: Arc<Semaphore>,
}

impl<C: Session> Pools<C> {
    pub fn new(endpoint: Endpoint) -> Pools<C> {
        let (settings, endpoint) = (endpoint.settings, Arc::new(endpoint));
        Pools {
            branches: Pool::new(endpoint.clone(), settings.pool_size),
            shares: Shares::new(settings.pool_size as usize),
            recovery: Pool::new(endpoint.clone(), settings.recovery_pool_size),
            endpoint,
        }
    }

    /// A connection for a branch.
    pub async fn get(&self, start: &BranchStart) -> Result<Pooled<C>, BranchError> {
        let share = self.shares.acquire(start.class).await;
        let mut pooled = self.branches.get().await?;
        pooled.permits.push(share);
        Ok(pooled)
    }

    /// Closes the idle connections that have reached their age.
    pub fn retire_old(&self) {
        for pool in [&self.branches, &self.recovery] {
            pool.idle().retain(|(_, times)| Instant::now() < times.retire_at);
        }
    }
}

impl<C: Session> Pool<C> {
    fn new(endpoint: Arc<Endpoint>, size: u32) -> Arc<Pool<C>> {
        let permits = Arc::new(Semaphore::new(size as usize));
        Arc::new(Pool { endpoint, idle: Mutex::default(), permits, next_host: AtomicUsize::new(0) })
    }

    /// Waits for a free place, then takes an idle connection or opens one.
    pub async fn get(self: &Arc<Self>) -> Result<Pooled<C>, BranchError> {
        let permit = acquire(self.permits.clone()).await;
        let (connection, times) = match self.reuse().await {
            Some(idle) => idle,
            None => self.connect().await.map_err(|error| error.at("cannot connect"))?,
        };
        Ok(Pooled { connection, times, pool: self.clone(), permits: vec![permit] })
    }

    async fn reuse(&self) -> Option<(C, Times)> {
        let now = Instant::now();
        let (mut connection, mut times) =
            std::iter::from_fn(|| self.idle().pop()).find(|(_, times)| now < times.retire_at)?;
        if now > (times.released_at + VALIDATE_AFTER_IDLE).min(times.validated_at + VALIDATE_EVERY) {
            if timeout(VALIDATE_TIMEOUT, connection.is_writable()).await != Ok(Ok(true)) {
                // The others lead to the same server.
                self.idle().clear();
                return None;
            }
            times.validated_at = now;
        }
        Some((connection, times))
    }

    /// Finds the primary. A lone host that is read-only can still serve reads, on a connection that is not kept.
    async fn connect(&self) -> Result<(C, Times), BranchError> {
        let hosts = &self.endpoint.address.hosts;
        let first = self.next_host.load(Ordering::Relaxed);
        let mut failures = Vec::new();
        for index in (0..hosts.len()).map(|step| (first + step) % hosts.len()) {
            let (name, port) = &hosts[index];
            // The caller may give up before this host does.
            self.next_host.store(index + 1, Ordering::Relaxed);
            match self.connect_to(name, *port).await {
                Ok((connection, is_writable)) if is_writable || hosts.len() == 1 => {
                    self.next_host.store(index, Ordering::Relaxed);
                    let seconds = if is_writable { self.endpoint.settings.max_age_seconds } else { 0 };
                    let now = Instant::now();
                    let retire_at = now + Duration::from_secs(seconds.into());
                    return Ok((connection, Times { retire_at, validated_at: now, released_at: now }));
                }
                Ok(_) => failures.push(format!("{name}:{port} is read-only")),
                Err(error) if hosts.len() == 1 => return Err(error),
                Err(error) => failures.push(format!("{name}:{port}: {error}")),
            }
        }
        Err(BranchError::unavailable(failures.join("; ")))
    }

    async fn connect_to(&self, name: &str, port: u16) -> Result<(C, bool), BranchError> {
        let connect = async {
            let addresses = self.endpoint.resolve(name, port).await?;
            let opened = C::open(&self.endpoint, name, &addresses).await;
            let mut connection =
                opened.map_err(|error| BranchError { kind: ErrorKind::Unavailable, ..error })?;
            let is_writable = connection.is_writable().await?;
            Ok((connection, is_writable))
        };
        let connected = timeout(self.endpoint.address.connect_timeout, connect).await;
        connected.unwrap_or_else(|_| Err(BranchError::unavailable("timed out")))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(C, Times)>> {
        lock(&self.idle)
    }
}

impl<C: Session> Pooled<C> {
    pub fn endpoint(&self) -> &Endpoint {
        &self.pool.endpoint
    }

    /// Retires this connection and the idle ones, because their server has turned read-only.
    pub fn retire_all(&mut self) {
        self.times.retire_at = Instant::now();
        self.pool.idle().clear();
    }

    /// Returns the connection to the pool. It must be outside any transaction, and hold nothing of its last user.
    pub fn release(self) {
        let released_at = Instant::now();
        if released_at < self.times.retire_at {
            self.pool.idle().push((self.connection, Times { released_at, ..self.times }));
        }
    }
}

impl Shares {
    fn new(size: usize) -> Shares {
        let (reserve, own_count) = (size / 5, (size / 10).max(1));
        Shares {
            own_count,
            own: Mutex::default(),
            common: Arc::new(Semaphore::new(size - reserve - own_count)),
        }
    }

    async fn acquire(&self, class: u64) -> OwnedSemaphorePermit {
        let own = {
            let mut all = lock(&self.own);
            all.retain(|_, permits| Arc::strong_count(permits) > 1);
            all.entry(class).or_insert_with(|| Arc::new(Semaphore::new(self.own_count))).clone()
        };
        tokio::select! {
            biased;
            permit = acquire(own) => permit,
            permit = acquire(self.common.clone()) => permit,
        }
    }
}

async fn acquire(permits: Arc<Semaphore>) -> OwnedSemaphorePermit {
    permits.acquire_owned().await.expect("the semaphore is never closed")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn one_class_leaves_a_fifth_of_the_pool_to_others() {
        for (size, first, second) in [(40, 32, 4), (5, 4, 1), (1, 1, 1)] {
            let shares = Shares::new(size);
            let take_all =
                |class| std::iter::from_fn(|| shares.acquire(class).now_or_never()).collect::<Vec<_>>();
            let greedy = take_all(1);
            assert_eq!((greedy.len(), take_all(2).len()), (first, second));
        }
    }
}
