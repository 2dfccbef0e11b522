//! Disk space for work that can wait: a conversion, or a large merge. It must not fill the disk, which would end the member.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Space reserved for the logs and for flushes of the write buffer: the smaller of `RESERVE_BYTES` and the file system's size
/// divided by `RESERVE_PARTS`.
const RESERVE_BYTES: u64 = 64 << 20;
const RESERVE_PARTS: u64 = 10;

/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;

/// [`spare_bytes`], or a test's model of a small disk.
pub(crate) type SpareBytes = fn(&Path) -> u64;

/// Free bytes of the file system that holds `path`, less a reserve. Unlimited if the file system does not tell.
pub(crate) fn spare_bytes(path: &Path) -> u64 {
    let Some(file_system) = rustix::fs::statvfs(path).ok().filter(|found| found.f_blocks > 0) else {
        return u64::MAX;
    };
    let bytes = |blocks: u64| blocks.saturating_mul(file_system.f_frsize);
    let reserve = RESERVE_BYTES.min(bytes(file_system.f_blocks) / RESERVE_PARTS);
    bytes(file_system.f_bavail).saturating_sub(reserve)
}

/// Bytes that the readable files below `directory` take, without their holes.
pub(crate) fn used_bytes(directory: &Path) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => used_bytes(&entry.path()),
        Ok(metadata) => metadata.len().min(metadata.blocks() * STAT_BLOCK_BYTES),
        Err(_) => 0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}
