//! What processes have used: CPU time and memory.

use std::time::Duration;

use report::failure::Failure;

/// What some processes have used since they started, or between two looks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// User and system time of all of them.
    pub cpu: Duration,
    /// Memory that is resident now, summed, bytes.
    pub rss_bytes: u64,
    /// The most that was resident at once since each started, summed, bytes.
    pub rss_peak_bytes: u64,
    /// How many processes.
    pub count: usize,
}

impl Usage {
    /// Of these processes, now.
    ///
    /// # Errors
    /// One of them does not exist, or this is not Linux.
    pub fn of(pids: &[u32]) -> Result<Usage, Failure> {
        let mut usage = Usage { count: pids.len(), ..Usage::default() };
        for pid in pids {
            let process = os::usage(Some(*pid)).map_err(|error| {
                Failure::new(format_args!("cannot measure process {pid}: {error}"))
                    .next("--pids with the servers' process ids, as `pgrep -d, etcd` prints them")
            })?;
            usage.cpu += process.cpu;
            usage.rss_bytes += process.resident_bytes;
            usage.rss_peak_bytes += process.resident_peak_bytes;
        }
        Ok(usage)
    }

    /// The CPU time used since an earlier look, and the memory as it is now.
    #[must_use]
    pub fn since(mut self, before: &Usage) -> Usage {
        self.cpu = self.cpu.saturating_sub(before.cpu);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "only Linux measures processes")]
    fn this_process_uses_something() {
        let usage = Usage::of(&[std::process::id()]).unwrap();
        assert!(usage.rss_bytes > 0 && usage.rss_peak_bytes >= usage.rss_bytes);
    }
}
