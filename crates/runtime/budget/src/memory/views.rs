//! Views: a replica's state at one moment, kept for slow work while writes go on.
//!
//! A view shares its memory with the state, until writes replace that memory. From then on the view *pins* it.
//!
//! Invariant `ViewsAreBounded`: once memory is short, and views have taken a sixteenth of the limit, those that wait for another party
//! are revoked. Audits, checkpoints and reads must finish, and run at the member's own speed. For them, the replica's writes are slowed instead.

use std::fmt;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use types::sync::lock;

use super::{Resident, VIEWS_STOP_PERCENT, footprint};

/// While memory is short, views may pin one part in this many of the limit.
const PINNED_SHARE: u64 = 16;

/// Slowed replicas together replace one part in this many of the limit each second.
const SLOWED_SHARE: u64 = 64;

/// The longest pause after one batch of writes.
const PAUSE_MAX: Duration = Duration::from_millis(100);

sim_hooks::process_local! {
    static VIEWS: Mutex<Vec<Weak<dyn Revocable>>> = Mutex::new(Vec::new());
    static SLOWED: Mutex<Vec<Arc<Churn>>> = Mutex::new(Vec::new());
}

/// The work that a view is kept for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ViewOwner {
    /// The digest that replicas compare.
    Audit,
    /// The replica's own checkpoint file.
    Checkpoint,
    /// A copy for another replica.
    Transfer,
    /// A backup, an export, or a copy for the archive or a mirror.
    Backup,
    /// The first copy for a Redis follower.
    Follower,
    /// A long read.
    Read,
    /// Stored values that wait to be sent to a client.
    Reply,
}

/// How much of one replica's memory its writes have replaced. It stays at zero for a state on disk.
#[derive(Debug, Default)]
pub struct Churn {
    size_bytes: AtomicU64,
    replaced_bytes: AtomicU64,
    /// 0 unless the replica is slowed.
    bytes_per_second: AtomicU64,
}

/// A value that shares memory with some replicas' states. The budget may drop the value.
pub struct View<T>(Arc<Held<T>>);

/// The value of a view was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this copy was given up: the data has changed too much since it began, and the member needs the memory"
)]
pub struct Revoked;

struct Held<T> {
    pin: Pin,
    is_revoked: AtomicBool,
    value: Mutex<Option<T>>,
}

/// The moment at which a view was opened.
#[derive(Clone, Debug)]
struct Pin {
    owner: ViewOwner,
    replicas: Vec<Baseline>,
    overhead_bytes: u64,
}

#[derive(Clone, Debug)]
struct Baseline {
    churn: Arc<Churn>,
    size_bytes: u64,
    replaced_bytes: u64,
}

trait Revocable: Send + Sync {
    fn pin(&self) -> &Pin;
    fn is_revoked(&self) -> bool;
    fn revoke(&self);
}

impl ViewOwner {
    /// Every owner.
    pub const ALL: [ViewOwner; 7] = [
        ViewOwner::Audit,
        ViewOwner::Checkpoint,
        ViewOwner::Transfer,
        ViewOwner::Backup,
        ViewOwner::Follower,
        ViewOwner::Read,
        ViewOwner::Reply,
    ];

    /// Its name in metrics and in the log.
    pub fn name(self) -> &'static str {
        match self {
            ViewOwner::Audit => "audit",
            ViewOwner::Checkpoint => "checkpoint",
            ViewOwner::Transfer => "transfer",
            ViewOwner::Backup => "backup",
            ViewOwner::Follower => "follower",
            ViewOwner::Read => "read",
            ViewOwner::Reply => "reply",
        }
    }

    /// The sum of [`View::pinned_bytes`] over its views.
    pub fn pinned_bytes(self) -> u64 {
        open_views().iter().map(|view| view.pin()).filter(|pin| pin.owner == self).map(Pin::bytes).sum()
    }
}

impl Churn {
    /// Notes that writes have stored `written_bytes`, and left the state at `size_bytes`. What did not make it grow has replaced
    /// something. Returns how long the writer must pause. Only one thread may call it at a time.
    pub fn record(&self, written_bytes: u64, size_bytes: u64) -> Duration {
        let replaced = (self.size_bytes() + written_bytes).saturating_sub(size_bytes);
        self.size_bytes.store(size_bytes, Relaxed);
        self.replaced_bytes.store(self.replaced_bytes.load(Relaxed) + replaced, Relaxed);
        match self.bytes_per_second.load(Relaxed) {
            0 => Duration::ZERO,
            rate => Duration::from_micros(replaced.saturating_mul(1_000_000) / rate).min(PAUSE_MAX),
        }
    }

    /// The size of the state after the last write.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes.load(Relaxed)
    }

    /// Whether [`record`](Churn::record) asks for pauses.
    pub fn is_slowed(&self) -> bool {
        self.bytes_per_second.load(Relaxed) > 0
    }

    /// Revokes the replica's views, because each is about to pin the whole state. A checkpoint is never revoked.
    pub fn revoke_views(&self) {
        for view in open_views() {
            let Pin { owner, replicas, .. } = view.pin();
            if *owner != ViewOwner::Checkpoint && replicas.iter().any(|it| std::ptr::eq(&*it.churn, self)) {
                view.revoke();
            }
        }
    }
}

impl<T: Send + 'static> View<T> {
    /// Counts `value`, which has just been taken from `replicas`. A state that is not written to needs none.
    pub fn open(owner: ViewOwner, replicas: &[Arc<Churn>], value: T) -> View<T> {
        View::at(Pin::now(owner, replicas), value)
    }

    /// As [`open`](View::open), for a value that shares only `bytes` with a replica.
    pub fn of_part(owner: ViewOwner, replicas: &[Arc<Churn>], bytes: u64, value: T) -> View<T> {
        let mut pin = Pin::now(owner, replicas);
        pin.replicas.iter_mut().for_each(|it| it.size_bytes = it.size_bytes.min(bytes));
        View::at(pin, value)
    }

    /// Another view of the same moment, for a value that shares memory with this one's.
    pub fn sibling<U: Send + 'static>(&self, value: U) -> View<U> {
        View::at(self.0.pin.clone(), value)
    }

    /// Uses the value. Long work should end once [`is_revoked`](View::is_revoked), since the value is dropped only afterwards.
    ///
    /// # Errors
    /// It was revoked before.
    pub fn with<R>(&self, work: impl FnOnce(&mut T) -> R) -> Result<R, Revoked> {
        let result = lock(&self.0.value).as_mut().map(work).ok_or(Revoked);
        if self.is_revoked() {
            *lock(&self.0.value) = None;
        }
        result
    }

    /// Whether the budget wants the value dropped.
    pub fn is_revoked(&self) -> bool {
        self.0.is_revoked()
    }

    /// An estimate of the memory that it keeps besides the state. A key that is written twice counts twice.
    pub fn pinned_bytes(&self) -> u64 {
        self.0.pin.bytes()
    }

    /// The size of the state that it shows.
    pub fn size_bytes(&self) -> u64 {
        self.0.pin.replicas.iter().map(|it| it.size_bytes).sum()
    }

    fn at(pin: Pin, value: T) -> View<T> {
        let held = Arc::new(Held { pin, is_revoked: AtomicBool::new(false), value: Mutex::new(Some(value)) });
        let weak = Arc::downgrade(&held);
        register(weak);
        View(held)
    }
}

impl Pin {
    fn now(owner: ViewOwner, replicas: &[Arc<Churn>]) -> Pin {
        let baseline = |churn: &Arc<Churn>| Baseline {
            churn: churn.clone(),
            size_bytes: churn.size_bytes(),
            replaced_bytes: churn.replaced_bytes.load(Relaxed),
        };
        Pin {
            owner,
            replicas: replicas.iter().map(baseline).collect(),
            overhead_bytes: footprint().overhead_bytes(),
        }
    }

    fn bytes(&self) -> u64 {
        let replaced =
            |it: &Baseline| it.churn.replaced_bytes.load(Relaxed).saturating_sub(it.replaced_bytes);
        self.replicas.iter().map(|it| replaced(it).min(it.size_bytes)).sum()
    }
}

impl<T: Send> Revocable for Held<T> {
    fn pin(&self) -> &Pin {
        &self.pin
    }

    fn is_revoked(&self) -> bool {
        self.is_revoked.load(SeqCst)
    }

    fn revoke(&self) {
        self.is_revoked.store(true, SeqCst);
        // A holder that is using the value drops it itself.
        if let Ok(mut value) = self.value.try_lock() {
            *value = None;
        }
    }
}

/// Enforces `ViewsAreBounded` until the next call. `overhead_bytes` is the resident memory besides the keyspaces.
pub(super) fn bound(resident: Resident, overhead_bytes: u64) {
    let bytes_max = resident.limit_bytes / PINNED_SHARE;
    let mut views = if resident.headroom(VIEWS_STOP_PERCENT) == 0 { open_views() } else { Vec::new() };
    // The estimate is too high if a few keys get all writes, so the process must have grown as well.
    views.retain(|view| overhead_bytes.saturating_sub(view.pin().overhead_bytes) > bytes_max);
    views.sort_by_cached_key(|view| view.pin().bytes());
    let (mut total, mut slowed) = (0, Vec::new());
    for view in views {
        let pin = view.pin();
        total += pin.bytes();
        match pin.owner {
            _ if total <= bytes_max => {}
            ViewOwner::Audit | ViewOwner::Checkpoint | ViewOwner::Read => {
                slowed.extend(pin.replicas.iter().map(|it| it.churn.clone()))
            }
            ViewOwner::Transfer | ViewOwner::Backup | ViewOwner::Follower | ViewOwner::Reply => {
                tracing::warn!(
                    owner = pin.owner.name(),
                    pinned_bytes = pin.bytes(),
                    "a copy is given up, because memory is short"
                );
                view.revoke();
            }
        }
    }
    let mut earlier = lock(&SLOWED);
    earlier.iter().for_each(|churn| churn.bytes_per_second.store(0, Relaxed));
    for churn in &slowed {
        churn.bytes_per_second.store(resident.limit_bytes / SLOWED_SHARE / slowed.len() as u64, Relaxed);
    }
    *earlier = slowed;
}

fn register(view: Weak<dyn Revocable>) {
    let mut views = lock(&VIEWS);
    views.retain(|other| other.strong_count() > 0);
    views.push(view);
}

fn open_views() -> Vec<Arc<dyn Revocable>> {
    let mut views = Vec::from_iter(lock(&VIEWS).iter().filter_map(Weak::upgrade));
    views.retain(|view| !view.is_revoked());
    views
}

impl From<Revoked> for std::io::Error {
    fn from(error: Revoked) -> std::io::Error {
        std::io::Error::other(error)
    }
}

impl<T> fmt::Debug for View<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("View").field(&self.0.pin.owner).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_view_pins_what_was_overwritten_or_deleted_since_and_no_more_than_it_shows() {
        let replica = replica_of(1_000);
        replica[0].record(500, 1_000);
        let view = View::open(ViewOwner::Checkpoint, &replica, ());
        let part = View::of_part(ViewOwner::Read, &replica, 70, ());
        let pinned = [(200, 1_200), (100, 1_200), (0, 900), (5_000, 900)].map(|(written, size)| {
            replica[0].record(written, size);
            view.sibling(()).pinned_bytes()
        });
        assert_eq!(pinned, [0, 100, 400, 1_000]);
        assert_eq!(part.pinned_bytes(), 70);
    }

    #[test]
    fn when_memory_is_short_a_backup_is_revoked_and_an_audit_slows_its_replica() {
        let (busy, calm, data) = (replica_of(500 * MIB), replica_of(MIB), Arc::new(()));
        let audit = View::open(ViewOwner::Audit, &busy, ());
        let backup = View::open(ViewOwner::Backup, &busy, data.clone());
        let other = View::open(ViewOwner::Backup, &calm, ());
        busy[0].record(100 * MIB, 500 * MIB);
        let measure = |resident: u64, overhead: u64| {
            bound(
                Resident { bytes: resident * MIB, limit_bytes: 1024 * MIB, elapsed: Duration::ZERO },
                overhead * MIB,
            );
            (Arc::strong_count(&data), busy[0].record(MIB, 500 * MIB).as_millis())
        };
        assert_eq!(measure(700, 200), (2, 0), "there is room");
        assert_eq!(measure(820, 10), (2, 0), "the views have not made it grow");
        assert_eq!(measure(820, 320), (1, 62));
        assert_eq!(
            [audit.with(|()| ()), backup.with(|_| ()), other.with(|()| ())],
            [Ok(()), Err(Revoked), Ok(())]
        );
        drop(audit);
        assert_eq!(measure(820, 320), (1, 0));
    }

    #[test]
    fn a_view_that_is_revoked_while_it_is_used_is_freed_afterwards() {
        let (replica, data) = (replica_of(1), Arc::new(()));
        let audit = View::open(ViewOwner::Audit, &replica, data.clone());
        let checkpoint = View::open(ViewOwner::Checkpoint, &replica, ());
        assert_eq!(audit.with(|_| replica[0].revoke_views()), Ok(()));
        assert_eq!((Arc::strong_count(&data), checkpoint.is_revoked()), (1, false));
    }

    fn replica_of(size_bytes: u64) -> [Arc<Churn>; 1] {
        let churn = Churn::default();
        churn.record(0, size_bytes);
        [Arc::new(churn)]
    }
}
