//! Disk space: writes that add data are refused while there is still room to delete, compact and elect.

use std::path::Path;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use crate::{Resource, Shortage};

/// The reserve is a tenth of the file system, up to this much.
const RESERVE_BYTES_MAX: u64 = 512 << 20;

env::process_local! {
    static FREE: AtomicU64 = AtomicU64::new(u64::MAX);
    static RESERVE: AtomicU64 = AtomicU64::new(0);
}

/// The file system of the data directory.
#[derive(Clone, Copy, Debug)]
pub struct Space {
    /// What is available to this user.
    pub free_bytes: u64,
    /// What is kept free.
    pub reserve_bytes: u64,
}

/// Measures the file system of `data_dir`. Blocks while that hangs. Without `reserve_bytes`, the reserve follows from its size.
pub fn measure(data_dir: &Path, reserve_bytes: Option<u64>) {
    if let Some(found) = rustix::fs::statvfs(data_dir).ok().filter(|found| found.f_blocks > 0) {
        let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
        RESERVE.store(reserve_bytes.unwrap_or(RESERVE_BYTES_MAX.min(bytes(found.f_blocks) / 10)), Relaxed);
        FREE.store(bytes(found.f_bavail), Relaxed);
    }
}

/// The last measurement, if there is one.
pub fn space() -> Option<Space> {
    let free_bytes = FREE.load(Relaxed);
    (free_bytes < u64::MAX).then(|| Space { free_bytes, reserve_bytes: RESERVE.load(Relaxed) })
}

/// Admits a write that adds data, and for which `bytes` must be free besides the reserve.
///
/// # Errors
/// They are not.
pub fn admit(bytes: u64) -> Result<(), Shortage> {
    require(needed_for(bytes))
}

/// As [`admit`], for `default` and `system`. They may use half the reserve, so they outlast a keyspace that fills the disk.
///
/// # Errors
/// That half is used up.
pub fn admit_essential() -> Result<(), Shortage> {
    require(RESERVE.load(Relaxed) / 2)
}

/// Why [`admit`] would refuse. It counts no refusal.
pub fn shortage(bytes: u64) -> Option<String> {
    lack_of(needed_for(bytes))
}

fn needed_for(bytes: u64) -> u64 {
    match RESERVE.load(Relaxed) {
        0 => 0,
        reserve => reserve.saturating_add(bytes),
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
