//! Hides the host's system files and the name of the working directory from simulated processes.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, memfd_create};

use crate::control::MEMORY_BYTES;
use crate::kernel::Kernel;

/// The working directory, by a name that is the same in every run.
pub(crate) const WORKING_DIRECTORY: &str = "/proc/self/cwd";

const HIDDEN: [&str; 5] = ["/proc", "/sys", "/etc", "/usr/lib/ssl", "/usr/share"];

/// A backtrace needs the last two.
const VISIBLE: [&str; 3] = [WORKING_DIRECTORY, "/proc/self/exe", "/proc/self/maps"];

/// Fails for paths that describe the host.
pub(crate) fn check_visible(path: &Path) -> io::Result<()> {
    let is_below = |roots: &[&str]| roots.iter().any(|root| path.starts_with(root));
    if is_below(&HIDDEN) && !is_below(&VISIBLE) {
        Err(io::Error::from_raw_os_error(libc::ENOENT))
    } else {
        Ok(())
    }
}

/// Opens one of the system files that a simulated machine has.
pub(crate) fn open_system_file(kernel: &Kernel, path: &Path) -> io::Result<Option<File>> {
    let machine = kernel.machine();
    let content = match path.to_str() {
        Some("/proc/meminfo") => format!("MemTotal: {} kB\n", MEMORY_BYTES >> 10),
        Some("/proc/self/statm") => {
            let Some(bytes) = kernel.machines[machine].resident_bytes else { return Ok(None) };
            let pages = bytes / rustix::param::page_size() as u64;
            format!("{pages} {pages} 0 0 0 0 0\n")
        }
        Some("/proc/sys/kernel/random/boot_id") => {
            format!(
                "{machine:08x}-0000-4000-8000-{:012x}\n",
                kernel.disks.reboots.get(&machine).unwrap_or(&0)
            )
        }
        Some("/proc/net/snmp") => {
            let counts = kernel.net.segments.get(&kernel.ip()).copied().unwrap_or_default();
            format!("Tcp: OutSegs RetransSegs\nTcp: {} {}\n", counts.sent, counts.retransmitted)
        }
        _ => return Ok(None),
    };
    let file = File::from(memfd_create("system", MemfdFlags::CLOEXEC)?);
    file.write_all_at(content.as_bytes(), 0)?;
    Ok(Some(file))
}

/// The canonical path, with [`WORKING_DIRECTORY`] in place of that directory's real name.
pub(crate) fn canonicalize(path: &Path) -> io::Result<PathBuf> {
    check_visible(path)?;
    let path = path.canonicalize()?;
    Ok(match path.strip_prefix(std::env::current_dir()?) {
        Ok(rest) => Path::new(WORKING_DIRECTORY).iter().chain(rest).collect(),
        Err(_) => path,
    })
}
