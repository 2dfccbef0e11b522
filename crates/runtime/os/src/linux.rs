//! The Linux implementation. Hints return nothing: if the kernel refuses one, only time is lost.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::net::TcpStream;
use std::num::NonZeroU64;
use std::os::fd::BorrowedFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use nix::time::{ClockId, clock_gettime};
use rustix::fs::{Advice, OFlags, fadvise};
use rustix::process::{Resource, getrlimit};
use socket2::SockRef;

use crate::usage::number;
use crate::{OpenFiles, TcpSegments, Usage};

/// `TMPFS_MAGIC` in `linux/magic.h`.
const TMPFS: i128 = 0x0102_1994;

const CLOCK_SOURCE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

/// Opens a file for sector-aligned writes that bypass the page cache; `None` if its file system cannot do that.
pub fn open_direct(path: &Path) -> Option<File> {
    OpenOptions::new().write(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path).ok()
}

/// Hint: start writing the dirty pages of this range, and evict its clean ones from the page cache.
pub fn evict(file: &File, offset: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        fadvise(file, offset, Some(len), Advice::DontNeed).ok();
    }
}

/// Hint: the whole file will be read soon.
pub fn read_ahead(file: &File) {
    fadvise(file, 0, None, Advice::WillNeed).ok();
}

/// Whether `path` is known to be on a file system that lives in memory.
pub fn is_in_memory(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|found| i128::from(found.f_type) == TMPFS)
}

/// Hint: give the calling thread, and threads that it starts, this `nice` value. Other threads keep theirs.
pub fn set_thread_nice(nice: i32) {
    rustix::process::setpriority_process(None, nice).ok();
}

/// Hint: use no transparent huge pages in this process and its children.
pub fn disable_huge_pages() {
    rustix::thread::disable_transparent_huge_pages(true).ok();
}

/// A monotonic clock that keeps running while the machine is suspended.
pub fn since_boot() -> Duration {
    // Every supported kernel has this clock.
    clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(Duration::ZERO, Duration::from)
}

/// Names this run of the operating system: it changes with every reboot.
pub fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// The name of the kernel's clock source, if it tells.
pub fn clock_source() -> Option<String> {
    fs::read_to_string(CLOCK_SOURCE).ok().map(|text| text.trim().to_owned())
}

/// Closes the connection when sent bytes stay unacknowledged for `timeout`.
///
/// # Errors
/// The kernel refuses the option.
pub fn set_unacknowledged_timeout(stream: &TcpStream, timeout: Duration) -> io::Result<()> {
    SockRef::from(stream).set_tcp_user_timeout(Some(timeout))
}

/// Hint: let writes to this TCP socket wait while about `bytes` are not sent yet. Bytes in flight do not count, so it costs no throughput.
pub fn limit_unsent(socket: BorrowedFd<'_>, bytes: u32) {
    SockRef::from(&socket).set_tcp_notsent_lowat(bytes).ok();
}

/// Hint: hold back the last, partial segment of this TCP socket's output for up to 200 ms. A shutdown then leaves in the same segment.
pub fn cork(socket: BorrowedFd<'_>) {
    SockRef::from(&socket).set_tcp_cork(true).ok();
}

/// Hint: delay ACKs on this connection. The kernel forgets this after every pause.
pub fn delay_acks(stream: &TcpStream) {
    SockRef::from(stream).set_tcp_quickack(false).ok();
}

/// The counts of TCP segments, if the kernel tells them. `before` is the last reading.
pub fn tcp_segments(before: Option<TcpSegments>) -> Option<TcpSegments> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    TcpSegments::parse(&read("/proc/net/snmp"), || read("/proc/net/netstat"), before)
}

/// The address of a Unix socket in the abstract namespace.
///
/// # Errors
/// The name is too long.
pub fn abstract_address(name: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}

/// The processor time and memory of a process; `None` means this one.
///
/// # Errors
/// There is no such process, or `/proc` is not mounted.
pub fn usage(pid: Option<u32>) -> io::Result<Usage> {
    let process = pid.map_or("self".to_owned(), |pid| pid.to_string());
    let read = |file: &str| fs::read_to_string(format!("/proc/{process}/{file}"));
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    Usage::parse(&read("stat")?, &read("status")?, &fs::read_to_string("/proc/stat")?, ticks_per_second)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "/proc has an unknown format"))
}

/// The file descriptors of this process.
///
/// # Errors
/// `/proc` is not mounted.
pub fn open_files() -> io::Result<OpenFiles> {
    // Since Linux 6.2 the directory's size is the count, which saves listing it.
    match fs::metadata("/proc/self/fd")?.len() {
        0 => OpenFiles::listed_in("/proc/self/fd"),
        count => Ok(OpenFiles { count, limit: getrlimit(Resource::Nofile).current }),
    }
}

/// How far this process may raise its limit on file descriptors; `None` if there is no bound.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// The most memory that this process can have: the least of the machine's, its control groups' limits and `ulimit -d`.
pub fn memory_limit() -> Option<u64> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let machine = number(&read("/proc/meminfo"), "MemTotal:").map(|kib| kib << 10);
    let group = cgroup_memory_limit(&read("/proc/self/cgroup"), Path::new("/sys/fs/cgroup"));
    [machine, group, getrlimit(Resource::Data).current].into_iter().flatten().min()
}

/// The lowest limit of the groups in `membership` and of their ancestors (`cgroups(7)`). A container sees its own group as the root.
fn cgroup_memory_limit(membership: &str, mount: &Path) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        // Above `memory.high` the kernel does not end the process, but throttles it until it serves nothing.
        let files: &[&str] = match controllers {
            "" => &["memory.max", "memory.high"],
            "memory" => &["memory.limit_in_bytes"],
            _ => return None,
        };
        let paths = Path::new(group)
            .ancestors()
            .flat_map(|group| files.iter().map(move |file| mount.join(controllers).join(group).join(file)));
        paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok()).min()
    };
    membership.lines().filter_map(limit_of).min()
}

/// The resident memory of this process that no file backs, so that the kernel cannot reclaim it.
pub fn anonymous_memory() -> Option<u64> {
    let pages = fs::read_to_string("/proc/self/statm").ok()?;
    let field = |index| pages.split(' ').nth(index)?.parse::<u64>().ok();
    Some(field(1)?.saturating_sub(field(2)?) * rustix::param::page_size() as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_above_a_control_group_holds_in_both_versions() {
        let mount = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("a/b/memory.max", "max"),
            ("a/memory.max", "700"),
            ("a/memory.high", "max"),
            ("a/c/memory.high", "600"),
            ("memory/memory.limit_in_bytes", "500"),
        ] {
            let file = mount.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, format!("{limit}\n")).unwrap();
        }
        assert_eq!(cgroup_memory_limit("0::/a/b\n", mount.path()), Some(700));
        assert_eq!(cgroup_memory_limit("0::/a/c\n", mount.path()), Some(600));
        assert_eq!(cgroup_memory_limit("5:cpu:/a\n4:memory:/docker/1\n0::/\n", mount.path()), Some(500));
        assert_eq!(cgroup_memory_limit("0::/other\n", mount.path()), None);
    }
}
