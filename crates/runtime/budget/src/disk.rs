//! Disk space: writes that add data are refused while there is still room to delete, compact and elect.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use types::sync::lock;

use crate::{Resource, Shortage};

/// A member that is short of disk says so at least every second. One that has fallen silent holds nobody up.
const HEARD_FOR: Duration = Duration::from_secs(4);

/// The reserve is a tenth of the file system, up to this much.
const RESERVE_BYTES_MAX: u64 = 512 << 20;

/// The least reserve, unless that is more than a third. It must hold what is written until the other members hear of a shortage.
const RESERVE_BYTES_MIN: u64 = 16 << 20;

/// A disk with less counts as full.
const FULL_BYTES: u64 = 256 << 10;

sim_hooks::process_local! {
    static FREE: AtomicU64 = AtomicU64::new(u64::MAX);
    static FREE_INODES: AtomicU64 = AtomicU64::new(u64::MAX);
    static RESERVE: AtomicU64 = AtomicU64::new(0);
    static PENDING: AtomicU64 = AtomicU64::new(0);
    static WAITING: AtomicU64 = AtomicU64::new(0);
    static IS_SPARED: AtomicBool = AtomicBool::new(false);
    static IS_ANY_HEARD: AtomicBool = AtomicBool::new(false);
    /// By the name of the member.
    static HEARD: Mutex<BTreeMap<String, Heard>> = Mutex::new(BTreeMap::new());
}

/// Another member's report that it is short of disk.
struct Heard {
    at: Instant,
    free_bytes: u64,
    keyspaces: Vec<String>,
}

/// The file system of the data directory.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What is available to this user.
    pub free_bytes: u64,
    /// What is kept free.
    pub reserve_bytes: u64,
}

/// A write that has found the disk full, and waits for room.
#[derive(Debug)]
pub struct Waiting(());

impl Waiting {
    /// It counts until it is dropped.
    pub fn begin() -> Waiting {
        WAITING.fetch_add(1, Relaxed);
        Waiting(())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        WAITING.fetch_sub(1, Relaxed);
    }
}

/// Whether the disk is full, and not merely short: a write waits for room, or the next one may have to.
pub fn is_full() -> bool {
    WAITING.load(Relaxed) > 0 || FREE.load(Relaxed) < FULL_BYTES
}

/// Measures the file system of `data_dir`. Blocks while that hangs. Without `reserve_bytes`, the reserve follows from its size.
pub fn measure(data_dir: &Path, reserve_bytes: Option<u64>) {
    if let Some(found) = rustix::fs::statvfs(data_dir).ok().filter(|found| found.f_blocks > 0) {
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        let total = bytes(found.f_blocks);
        let automatic = (total / 10).clamp(RESERVE_BYTES_MIN.min(total / 3), RESERVE_BYTES_MAX);
        RESERVE.store(reserve_bytes.unwrap_or(automatic), Relaxed);
        FREE.store(bytes(found.f_bavail), Relaxed);
        FREE_INODES.store(if found.f_files > 0 { found.f_favail } else { u64::MAX }, Relaxed);
    }
}

/// The last measurement, if there is one.
pub fn space() -> Option<Space> {
    let free_bytes = FREE.load(Relaxed);
    (free_bytes < u64::MAX).then(|| Space { free_bytes, reserve_bytes: RESERVE.load(Relaxed) })
}

/// How many more files can be created, if the file system limits their number.
pub fn free_inodes() -> Option<u64> {
    Some(FREE_INODES.load(Relaxed)).filter(|free| *free < u64::MAX)
}

/// Whether the other members accept growth although this one is short.
pub fn is_spared() -> bool {
    IS_SPARED.load(Relaxed)
}

/// Returns whether that is news.
pub fn set_spared(is_spared: bool) -> bool {
    IS_SPARED.swap(is_spared, Relaxed) != is_spared
}

/// A spared member stores every write that the others accept, so refusing its own clients would save no space. Once its disk is full it
/// [withdraws](crate::withdrawal).
pub(crate) fn follows_the_others() -> bool {
    sim_hooks::planted!(SparedMemberRefuses => return false);
    is_spared() && !is_full()
}

/// Admits a client's write that adds data to all replicas.
///
/// # Errors
/// The reserve is reached.
pub fn admit_write() -> Result<(), Shortage> {
    if follows_the_others() { Ok(()) } else { admit(0) }
}

/// Admits work of this member alone, for which `bytes` must be free besides the reserve.
///
/// # Errors
/// They are not.
pub fn admit(bytes: u64) -> Result<(), Shortage> {
    require(needed_for(bytes))
}

/// As [`admit_write`], for `default` and `system`. They may use half the reserve, so they outlast a keyspace that fills the disk.
///
/// # Errors
/// That half is used up.
pub fn admit_essential() -> Result<(), Shortage> {
    if follows_the_others() { Ok(()) } else { require(essential_bytes()) }
}

/// Why [`admit_essential`] would refuse if this member were not spared. It counts no refusal.
pub fn essential_shortage() -> Option<String> {
    lack_of(essential_bytes())
}

/// Sets how much the engines have accepted and not yet written to their files. That space counts as used.
pub fn set_pending(bytes: u64) {
    PENDING.store(bytes, Relaxed);
}

/// What may still be written before [`admit`] refuses, if the disk has been measured.
pub fn room() -> Option<u64> {
    space().map(|space| space.free_bytes.saturating_sub(needed_for(0)))
}

/// Notes that another member has `free_bytes` left, and no room for the growth of `keyspaces`. It replaces that member's last report.
pub fn hear(member: String, free_bytes: u64, keyspaces: Vec<String>) {
    lock(&HEARD).insert(member, Heard { at: Instant::now(), free_bytes, keyspaces });
    IS_ANY_HEARD.store(true, Relaxed);
}

/// Admits a write that adds data to `keyspace`, as far as the disks of its other replicas are concerned.
///
/// # Errors
/// One of them is short.
pub fn admit_elsewhere(keyspace: &str) -> Result<(), Shortage> {
    if !IS_ANY_HEARD.load(Relaxed) {
        return Ok(());
    }
    let mut heard = lock(&HEARD);
    heard.retain(|_, report| report.at.elapsed() < HEARD_FOR && !report.keyspaces.is_empty());
    IS_ANY_HEARD.store(!heard.is_empty(), Relaxed);
    let short = heard.iter().find(|(_, report)| report.keyspaces.iter().any(|name| name == keyspace));
    short.map_or(Ok(()), |(member, report)| {
        let cause =
            format!("the disk of member {member} is nearly full: {} MiB are free", report.free_bytes >> 20);
        Err(Resource::Disk.refuse(cause))
    })
}

fn essential_bytes() -> u64 {
    needed_for(0).saturating_sub(RESERVE.load(Relaxed) / 2)
}

/// Why [`admit`] would refuse. It counts no refusal.
pub fn shortage(bytes: u64) -> Option<String> {
    lack_of(needed_for(bytes))
}

fn needed_for(bytes: u64) -> u64 {
    match RESERVE.load(Relaxed) {
        0 => 0,
        reserve => reserve.saturating_add(bytes).saturating_add(PENDING.load(Relaxed)),
    }
}

fn require(needed: u64) -> Result<(), Shortage> {
    lack_of(needed).map_or(Ok(()), |cause| Err(Resource::Disk.refuse(cause)))
}

fn lack_of(needed: u64) -> Option<String> {
    let free = FREE.load(Relaxed);
    (free < needed).then(|| {
        format!(
            "the member's disk is nearly full: {} MiB are free, and {} MiB must stay free",
            free >> 20,
            needed.div_ceil(1 << 20)
        )
    })
}
