//! The fallbacks for other Unix systems. `linux` documents what each function is for.

use std::fs::File;
use std::io;
use std::net::TcpStream;
use std::os::fd::BorrowedFd;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use rustix::process::{Resource, getrlimit};

use crate::{OpenFiles, TcpSegments, Usage};

/// Always `None`: writes go through the page cache.
pub fn open_direct(_path: &Path) -> Option<File> {
    None
}

/// Does nothing: a scrub may read cached pages instead of the disk.
pub fn evict(_file: &File, _offset: u64, _len: u64) {}

/// Does nothing: the file is read when it is needed.
pub fn read_ahead(_file: &File) {}

/// Always `false`: POSIX does not tell the type of a file system.
pub fn is_in_memory(_path: &Path) -> bool {
    false
}

/// Does nothing: in POSIX a `nice` value applies to the whole process.
pub fn set_thread_nice(_nice: i32) {}

/// Does nothing: transparent huge pages are a Linux feature.
pub fn disable_huge_pages() {}

/// `CLOCK_MONOTONIC`. It keeps running during suspension on macOS, but not on every system.
pub fn since_boot() -> Duration {
    // POSIX requires this clock.
    clock_gettime(ClockId::CLOCK_MONOTONIC).map_or(Duration::ZERO, Duration::from)
}

/// Known only on macOS.
pub fn boot_id() -> Option<String> {
    macos_sysctl("kern.bootsessionuuid")
}

/// Always `None`.
pub fn clock_source() -> Option<String> {
    None
}

/// Does nothing: TCP's own retransmission limit closes a dead connection, later.
///
/// # Errors
/// None.
pub fn set_unacknowledged_timeout(_stream: &TcpStream, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Does nothing: other systems delay ACKs by default.
pub fn delay_acks(_stream: &TcpStream) {}

/// Does nothing.
pub fn cork(_socket: BorrowedFd<'_>) {}

/// Does nothing.
pub fn limit_unsent(_socket: BorrowedFd<'_>, _bytes: u32) {}

/// Not known.
pub fn tcp_segments(_before: Option<TcpSegments>) -> Option<TcpSegments> {
    None
}

/// Not supported.
///
/// # Errors
/// Always.
pub fn abstract_address(_name: &str) -> io::Result<SocketAddr> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "abstract socket names need Linux"))
}

/// Not supported.
///
/// # Errors
/// Always.
pub fn usage(_pid: Option<u32>) -> io::Result<Usage> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "measuring a process needs Linux"))
}

/// The file descriptors of this process.
///
/// # Errors
/// There is no `/dev/fd`.
pub fn open_files() -> io::Result<OpenFiles> {
    OpenFiles::listed_in("/dev/fd")
}

/// The hard limit. macOS reports it as unlimited, and enforces `kern.maxfilesperproc`.
pub fn open_files_max() -> Option<u64> {
    [macos_sysctl("kern.maxfilesperproc"), getrlimit(Resource::Nofile).maximum].into_iter().flatten().min()
}

/// The lesser of `ulimit -d` and, on macOS, the machine's memory.
pub fn memory_limit() -> Option<u64> {
    [macos_sysctl("hw.memsize"), getrlimit(Resource::Data).current].into_iter().flatten().min()
}

/// Not known.
pub fn anonymous_memory() -> Option<u64> {
    None
}

#[cfg(target_os = "macos")]
fn macos_sysctl<T: std::str::FromStr>(name: &str) -> Option<T> {
    use sysctl::{Ctl, Sysctl};

    Ctl::new(name).and_then(|it| it.value_string()).ok().filter(|text| !text.is_empty())?.parse().ok()
}

#[cfg(not(target_os = "macos"))]
fn macos_sysctl<T>(_name: &str) -> Option<T> {
    None
}
