//! What this machine can do: its clock, its limits, and the disk that a member's data is on.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use types::ColdSort;

use super::facts::{Disk, Machine};
use report::failure::Failure;

/// Synced writes that a disk is judged by, and how long they may take together.
const SYNCS: u64 = 200;
const SYNCS_TIME: Duration = Duration::from_secs(5);

/// Bytes of each: a small command's record in the log.
const WRITE_BYTES: usize = 4096;

/// Looks at this machine, and measures the disk under `data_dir`.
///
/// # Errors
/// Nothing can be written there.
pub fn examine(data_dir: Option<&Path>) -> Result<Machine, Failure> {
    let measure = |directory: &Path| {
        disk(directory).map_err(|error| {
            Failure::new(format_args!("cannot write to {}: {error}", directory.display()))
                .next("name an existing --data-dir, and run as the member's user")
        })
    };
    Ok(Machine {
        clock_source: os::clock_source(),
        files_max: os::open_files_max(),
        disk: data_dir.map(measure).transpose()?,
    })
}

fn disk(directory: &Path) -> io::Result<Disk> {
    // It has no name, so that nothing is left behind whatever happens.
    let syncs = syncs(&tempfile::tempfile_in(directory)?)?;
    let space = rustix::fs::statvfs(directory)?;
    Ok(Disk {
        directory: directory.display().to_string(),
        syncs,
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        total_bytes: space.f_blocks.saturating_mul(space.f_frsize),
        is_memory: os::is_in_memory(directory),
    })
}

/// How long synced writes take, ascending. As a member's log, they go where space has been taken before.
fn syncs(file: &File) -> io::Result<Vec<Duration>> {
    let block = [b'd'; WRITE_BYTES];
    for place in 0..SYNCS {
        file.write_all_at(&block, place * WRITE_BYTES as u64)?;
    }
    file.sync_all()?;
    let began = Instant::now();
    let mut took = Vec::new();
    for place in 0..SYNCS {
        let started = Instant::now();
        file.write_all_at(&block, place * WRITE_BYTES as u64)?;
        file.sync_data()?;
        took.push(started.elapsed());
        if began.elapsed() > SYNCS_TIME {
            break;
        }
    }
    took.cold_sort();
    Ok(took)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_measured_and_nothing_is_left_behind() {
        let directory = tempfile::tempdir().unwrap();
        let disk = examine(Some(directory.path())).unwrap().disk.unwrap();
        assert!(!disk.syncs.is_empty() && disk.syncs.is_sorted());
        assert!(disk.free_bytes <= disk.total_bytes);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_directory_that_is_not_there_is_named() {
        let failure = examine(Some(Path::new("/nowhere/at/all"))).unwrap_err().to_string();
        assert!(failure.starts_with("cannot write to /nowhere/at/all: "), "{failure}");
    }
}
