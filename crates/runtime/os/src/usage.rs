//! The resources that a process uses.
//!
//! Five fields of `/proc` are parsed here. The `procfs` crate would add a parser for all of it to the crate that everything waits for.

use std::time::Duration;
use std::{fs, io};

use rustix::process::{Resource, getrlimit};

/// The processor time and memory of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Usage {
    /// User and system time.
    pub cpu: Duration,
    /// The part of `cpu` that was spent in the kernel.
    pub system_cpu: Duration,
    /// When the process started, since 1970.
    pub started_at: Duration,
    /// Resident memory.
    pub resident_bytes: u64,
    /// The most memory that was ever resident.
    pub resident_peak_bytes: u64,
    /// Virtual memory.
    pub virtual_bytes: u64,
}

/// The file descriptors of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFiles {
    /// How many are open.
    pub count: u64,
    /// How many may be open; `None` if there is no limit.
    pub limit: Option<u64>,
}

impl Usage {
    /// Parses `/proc/PID/stat`, `/proc/PID/status` and `/proc/stat` (`proc_pid_stat(5)`, `proc_pid_status(5)`, `proc_stat(5)`).
    pub fn parse(stat: &str, status: &str, system_stat: &str, ticks_per_second: u64) -> Option<Usage> {
        // The second field, the program's name, may hold spaces and parentheses.
        let (_, after_name) = stat.rsplit_once(')')?;
        let time = |field: usize| {
            let ticks: u64 = after_name.split_whitespace().nth(field - 3)?.parse().ok()?;
            Some(Duration::from_millis(ticks.saturating_mul(1000).checked_div(ticks_per_second)?))
        };
        let bytes = |name| number(status, name).unwrap_or(0).saturating_mul(1024);
        Some(Usage {
            cpu: time(14)? + time(15)?,
            system_cpu: time(15)?,
            started_at: Duration::from_secs(number(system_stat, "btime ")?).saturating_add(time(22)?),
            resident_bytes: bytes("VmRSS:"),
            resident_peak_bytes: bytes("VmHWM:"),
            virtual_bytes: bytes("VmSize:"),
        })
    }
}

impl OpenFiles {
    /// Counts the entries of a directory that lists this process's descriptors.
    pub(crate) fn listed_in(directory: &str) -> io::Result<OpenFiles> {
        let count = fs::read_dir(directory)?.count() as u64;
        Ok(OpenFiles { count, limit: getrlimit(Resource::Nofile).current })
    }
}

/// The number after `name`, on the line that starts with it.
pub(crate) fn number(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_with_spaces_and_brackets_does_not_shift_the_fields() {
        let stat = "7 (a) b (c) S 1 1 1 0 -1 4194304 1 0 0 0 250 50 0 0 20 0 1 0 1 1 1";
        let status = "Name:\tx\nVmSize:\t    2048 kB\nVmHWM:\t    1024 kB\nVmRSS:\t     512 kB\n";
        let expected = Usage {
            cpu: Duration::from_secs(3),
            system_cpu: Duration::from_millis(500),
            started_at: Duration::from_millis(1_700_000_000_010),
            resident_bytes: 512 << 10,
            resident_peak_bytes: 1 << 20,
            virtual_bytes: 2 << 20,
        };
        assert_eq!(Usage::parse(stat, status, "cpu 1 2\nbtime 1700000000\n", 100), Some(expected));
        assert_eq!(Usage::parse("7 (a) S 1", status, "btime 1\n", 100), None);
    }
}
