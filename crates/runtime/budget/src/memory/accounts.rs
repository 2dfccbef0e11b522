//! The keyspaces that live in memory.
//!
//! Each replica has an allowance, which its store puts into commands in place of a higher quota. That stops a burst between two
//! measurements, and every replica stops it at the same command. A replica cannot refuse what its group commits, so members tell each
//! other their allowances, and the lowest holds.
//!
//! A cache evicts down to its allowance, so it is never short of memory, and its writes are not refused here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};

use capacity::{checkpoint_bytes, memory_share, memory_share_min};
use types::sync::lock;

use super::Resident;
use crate::{Resource, Shortage, disk};

/// How long another member's allowances hold unless it repeats them.
const HEARD_FOR: Duration = Duration::from_secs(5);

/// A keyspace's room is divided into at most this many parts. With one for each of a thousand shards, a single busy shard would use up
/// its part between two measurements.
const ROOM_PARTS_MAX: u64 = 16;

sim_hooks::process_local! {
    static ACCOUNTS: Mutex<Vec<Weak<Account>>> = Mutex::new(Vec::new());
    static HEARD: Mutex<BTreeMap<String, (Instant, Vec<Allowance>)>> = Mutex::new(BTreeMap::new());
}

sim_hooks::process_local! {
    /// The keyspaces that may not grow, and whether there is any.
    static SHORTAGES: Mutex<BTreeMap<String, Shortage>> = Mutex::new(BTreeMap::new());
    static IS_ANY_SHORT: AtomicBool = AtomicBool::new(false);
}

/// One replica's memory. It counts until it is dropped.
pub struct Account {
    keyspace: String,
    shard: usize,
    size: Box<dyn Fn() -> u64 + Send + Sync>,
    evicts: Box<dyn Fn() -> bool + Send + Sync>,
    bytes_max: AtomicU64,
    has_files: AtomicBool,
}

/// How far one member lets a shard grow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Allowance {
    /// The shard's keyspace.
    pub keyspace: String,
    /// Its number.
    pub shard: usize,
    /// Its size on that member, less what it is about to evict.
    pub size_bytes: u64,
    /// The most that it may have.
    pub bytes_max: u64,
}

/// An [`Account`] as it was measured.
#[derive(Clone, Copy, Debug)]
struct Measured<'a> {
    keyspace: &'a str,
    shard: usize,
    size_bytes: u64,
    evicts: bool,
}

impl Account {
    /// `size` estimates the replica's bytes, as its quota counts them.
    pub fn open(
        keyspace: &str,
        shard: usize,
        size: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Arc<Account> {
        Account::open_evicting(keyspace, shard, size, || false)
    }

    /// As [`open`](Account::open), for a replica that is a cache whenever `evicts` says so. Its store must then bring it down to
    /// [`bytes_max`](Account::bytes_max).
    pub fn open_evicting(
        keyspace: &str,
        shard: usize,
        size: impl Fn() -> u64 + Send + Sync + 'static,
        evicts: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Arc<Account> {
        let bytes_max = super::usage().map_or(u64::MAX, |usage| usage.keyspace_bytes_max).into();
        let account = Arc::new(Account {
            keyspace: keyspace.to_owned(),
            shard,
            size: Box::new(size),
            evicts: Box::new(evicts),
            bytes_max,
            has_files: true.into(),
        });
        lock(&ACCOUNTS).push(Arc::downgrade(&account));
        account
    }

    /// Says that its keyspace writes no checkpoints, so that the disk does not limit it.
    pub fn set_without_disk(&self) {
        self.has_files.store(false, Relaxed);
    }

    /// The lowest allowance of any member.
    pub fn bytes_max(&self) -> u64 {
        self.bytes_max.load(Relaxed)
    }

    /// Whether it is a cache now.
    pub fn evicts(&self) -> bool {
        (self.evicts)()
    }

    fn measure(&self) -> Measured<'_> {
        Measured {
            keyspace: &self.keyspace,
            shard: self.shard,
            size_bytes: (self.size)(),
            evicts: self.evicts(),
        }
    }

    /// [`admit_write`] for its keyspace.
    ///
    /// # Errors
    /// Likewise.
    pub fn admit_write(&self) -> Result<(), Shortage> {
        admit_write(&self.keyspace)
    }
}

/// Admits a write that adds data to a keyspace that lives in memory.
///
/// # Errors
/// It has outgrown its allowance on some member and cannot evict, or a member's disk has no room for its next checkpoint.
#[inline]
pub fn admit_write(keyspace: &str) -> Result<(), Shortage> {
    disk::admit_elsewhere(keyspace)?;
    if !IS_ANY_SHORT.load(Relaxed) {
        return Ok(());
    }
    let shortage = lock(&SHORTAGES).get(keyspace).cloned();
    match shortage {
        Some(Shortage { resource: Resource::Disk, .. }) if disk::follows_the_others() => Ok(()),
        Some(Shortage { resource, cause }) => Err(resource.refuse(cause)),
        None => Ok(()),
    }
}

/// Admits a write that the machine itself stops at the allowance, but whose arguments would still be written to the log.
///
/// # Errors
/// The disk of one of the keyspace's replicas is short.
pub fn admit_logged(keyspace: &str) -> Result<(), Shortage> {
    let has_files_here = || {
        let accounts: Vec<_> = lock(&ACCOUNTS).iter().filter_map(Weak::upgrade).collect();
        accounts.iter().any(|it| it.keyspace == keyspace && it.has_files.load(Relaxed))
    };
    // The list of shortages is only as new as the last measurement, and one of memory hides one of the disk.
    if disk::shortage(0).is_some() && has_files_here() {
        disk::admit_write()?;
    }
    let lacks_disk = IS_ANY_SHORT.load(Relaxed)
        && lock(&SHORTAGES).get(keyspace).is_some_and(|it| it.resource == Resource::Disk);
    if lacks_disk { admit_write(keyspace) } else { disk::admit_elsewhere(keyspace) }
}

/// The keyspaces that [`admit_write`] refuses.
pub fn shortages() -> BTreeMap<String, Shortage> {
    lock(&SHORTAGES).clone()
}

/// The size of one keyspace in this member's memory now. It may wait for a state machine's lock.
pub fn keyspace_bytes(keyspace: &str) -> u64 {
    let accounts: Vec<_> = lock(&ACCOUNTS).iter().filter_map(Weak::upgrade).collect();
    accounts.iter().filter(|account| account.keyspace == keyspace).map(|account| (account.size)()).sum()
}

/// The keyspaces whose replicas on this member are all caches.
pub fn evicting_keyspaces() -> BTreeSet<String> {
    let accounts: Vec<_> = lock(&ACCOUNTS).iter().filter_map(Weak::upgrade).collect();
    let (caches, others): (Vec<_>, Vec<_>) = accounts.iter().partition(|account| account.evicts());
    let names =
        |accounts: Vec<&Arc<Account>>| BTreeSet::from_iter(accounts.iter().map(|it| it.keyspace.clone()));
    &names(caches) - &names(others)
}

/// Takes what [`measure`](super::measure) returned on the member of this name.
pub fn hear(member: String, allowances: Vec<Allowance>) {
    lock(&HEARD).insert(member, (Instant::now(), allowances));
}

/// Sets every allowance. Returns the size of all keyspaces, and this member's allowances that are half used.
pub(super) fn divide(capacity: u64, resident: Resident) -> (u64, Vec<Allowance>) {
    lock(&ACCOUNTS).retain(|account| account.strong_count() > 0);
    let accounts: Vec<_> = lock(&ACCOUNTS).iter().filter_map(Weak::upgrade).collect();
    let sizes: Vec<_> = accounts.iter().map(|account| account.measure()).collect();
    let totals = totals(&sizes);
    let mut own = allowances(&sizes, capacity, resident);
    let mut heard = lock(&HEARD);
    heard.retain(|_, (at, _)| at.elapsed() < HEARD_FOR);
    let of_peers = heard.iter().flat_map(|(member, (_, all))| all.iter().map(move |it| (Some(member), it)));
    let mut lowest = BTreeMap::new();
    for (_, it) in of_peers.clone() {
        let bytes_max = lowest.entry((it.keyspace.as_str(), it.shard)).or_insert(u64::MAX);
        *bytes_max = it.bytes_max.min(*bytes_max);
    }
    for (account, it) in accounts.iter().zip(&own) {
        let elsewhere = lowest.get(&(it.keyspace.as_str(), it.shard)).copied().unwrap_or(u64::MAX);
        account.bytes_max.store(it.bytes_max.min(elsewhere), Relaxed);
    }
    let all = of_peers.chain(own.iter().map(|it| (None, it)));

    let mut shortages = BTreeMap::new();
    let mut note =
        |keyspace: &str, resource, cause| shortages.insert(keyspace.to_owned(), Shortage { resource, cause });
    let without_files = accounts.iter().filter(|it| !it.has_files.load(Relaxed));
    let without_files: BTreeSet<_> = without_files.map(|it| it.keyspace.as_str()).collect();
    for (keyspace, (size, _)) in totals.into_iter().filter(|(keyspace, _)| !without_files.contains(keyspace))
    {
        if let Some(cause) = disk::shortage(checkpoint_bytes(size)) {
            note(keyspace, Resource::Disk, cause);
        }
    }
    // Last, because a spared member ignores the shortage of its disk, which must not hide this one.
    for (member, Allowance { keyspace, .. }) in all.filter(|(_, it)| it.size_bytes > it.bytes_max) {
        let member = member.map_or("the member".to_owned(), |name| format!("member {name}"));
        note(
            keyspace,
            Resource::Memory,
            format!("keyspace {keyspace} has used up its share of the memory of {member}"),
        );
    }
    IS_ANY_SHORT.store(!shortages.is_empty(), Relaxed);
    *lock(&SHORTAGES) = shortages;
    own.retain(|it| it.size_bytes > it.bytes_max / 2);
    (sizes.iter().map(|it| it.size_bytes).sum(), own)
}

/// The shards of a keyspace divide the room in its share equally, and its excess by their sizes. A shard of a cache may always grow to an
/// equal part, since a full cache has no room. The larger shards then evict.
fn allowances(sizes: &[Measured<'_>], capacity: u64, resident: Resident) -> Vec<Allowance> {
    let (total, totals) = (sizes.iter().map(|it| it.size_bytes).sum::<u64>(), totals(sizes));
    let caches_bytes = sizes.iter().filter(|it| it.evicts).map(|it| it.size_bytes).sum();
    let share_min = memory_share_min(totals.len());
    let allowance = |&Measured { keyspace, shard, size_bytes, evicts }: &Measured<'_>| {
        let (own, shards) = totals[keyspace];
        let share = memory_share(capacity, total - own, totals.len());
        let of_share = match share.checked_sub(own) {
            Some(room) => size_bytes + room / shards.min(ROOM_PARTS_MAX),
            None => (u128::from(size_bytes) * u128::from(share) / u128::from(own)) as u64,
        };
        let bytes_max = if evicts {
            let of_resident = resident.cache_bytes_max(size_bytes, caches_bytes).max(share_min / shards);
            of_share.max(share / shards).min(of_resident)
        } else {
            of_share.min(resident.shard_bytes_max(size_bytes).max(share_min))
        };
        let bytes_max = bytes_max.max(1);
        let size_bytes = if evicts { size_bytes.min(bytes_max) } else { size_bytes };
        Allowance { keyspace: keyspace.to_owned(), shard, size_bytes, bytes_max }
    };
    sizes.iter().map(allowance).collect()
}

/// The size of each keyspace, and its number of shards.
fn totals<'a>(sizes: &[Measured<'a>]) -> BTreeMap<&'a str, (u64, u64)> {
    let mut totals = BTreeMap::new();
    for Measured { keyspace, size_bytes, .. } in sizes {
        let (bytes, shards) = totals.entry(*keyspace).or_insert((0, 0));
        (*bytes, *shards) = (*bytes + size_bytes, *shards + 1);
    }
    totals
}

impl fmt::Debug for Account {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Account").field("keyspace", &self.keyspace).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const ROOMY: Resident = Resident { bytes: 0, limit_bytes: u64::MAX, elapsed: Duration::from_millis(250) };
    const FULL: Resident = Resident { bytes: 1000 * MIB, limit_bytes: 1000 * MIB, ..ROOMY };

    /// The allowances of shards that are given by keyspace, number and size. The keyspace `lru` evicts.
    fn allowances(sizes: &[(&str, usize, u64)], capacity: u64) -> Vec<Allowance> {
        let measured = sizes.iter().map(|&(keyspace, shard, size_bytes)| Measured {
            keyspace,
            shard,
            size_bytes,
            evicts: keyspace == "lru",
        });
        super::allowances(&Vec::from_iter(measured), capacity, ROOMY)
    }

    #[test]
    fn an_empty_shard_of_a_full_cache_may_grow_and_the_larger_one_gives_way() {
        let divide = |first: u64, second: u64| {
            let all = allowances(&[("lru", 0, first * MIB), ("lru", 1, second * MIB)], 800 * MIB);
            assert!(all.iter().all(|it| it.size_bytes <= it.bytes_max), "other members would refuse writes");
            Vec::from_iter(all.iter().map(|it| it.bytes_max / MIB))
        };
        assert_eq!(
            [divide(700, 0), divide(700, 300), divide(350, 350)],
            [[700, 350], [490, 350], [350, 350]]
        );
    }

    #[test]
    fn a_full_keyspace_leaves_room_for_the_others_however_many_shards_it_has() {
        let divide =
            |sizes: &[_]| Vec::from_iter(allowances(sizes, 800 * MIB).iter().map(|it| it.bytes_max / MIB));
        assert_eq!(divide(&[("a", 0, 100 * MIB), ("a", 1, 0)]), [400, 300]);
        assert_eq!(divide(&[("a", 0, 360 * MIB), ("a", 1, 360 * MIB), ("b", 0, 0)]), [350, 350, 70]);
        assert_eq!(divide(&[("a", 0, 900 * MIB), ("b", 0, 0)]), [700, 4]);
    }

    #[test]
    fn one_of_a_thousand_shards_has_room_to_grow_and_a_thousand_minimums_fit() {
        let shards = Vec::from_iter((0..1000).map(|shard| ("a", shard, 0)));
        assert_eq!(allowances(&shards, 800 * MIB)[0].bytes_max, 700 * MIB / 16);
        let names = Vec::from_iter((0..1000).map(|number| format!("k{number}")));
        let keyspaces = Vec::from_iter(names.iter().map(|name| (name.as_str(), 0, 0)));
        assert!(allowances(&keyspaces, 0).iter().map(|it| it.bytes_max).sum::<u64>() <= 64 * MIB);
    }

    #[test]
    fn the_smallest_member_limits_a_keyspace_until_it_has_room_again() {
        let (cache, other) = (Account::open("cache", 0, || 100 * MIB), Account::open("other", 0, || 0));
        let small =
            Allowance { keyspace: "cache".to_owned(), shard: 0, size_bytes: 100 * MIB, bytes_max: 90 * MIB };
        hear("n3".to_owned(), vec![small]);
        assert_eq!(divide(800 * MIB, ROOMY), (100 * MIB, Vec::new()));
        assert_eq!(cache.bytes_max(), 90 * MIB);
        assert!(cache.admit_write().unwrap_err().cause.ends_with("memory of member n3"));
        assert_eq!(other.admit_write(), Ok(()));

        hear("n3".to_owned(), Vec::new());
        divide(800 * MIB, ROOMY);
        assert_eq!((cache.bytes_max(), cache.admit_write()), (700 * MIB, Ok(())));
        let (_, told) = divide(800 * MIB, FULL);
        assert!(told[0].size_bytes > told[0].bytes_max, "the other members must stop too");
        assert!(cache.admit_write().is_err() && other.admit_write().is_ok());

        let evicting = Account::open_evicting("lru", 0, || 160 * MIB, || true);
        divide(800 * MIB, FULL);
        assert_eq!((evicting.bytes_max(), evicting.admit_write()), (150 * MIB, Ok(())));
        assert_eq!(Vec::from_iter(evicting_keyspaces()), ["lru"]);
    }
}
