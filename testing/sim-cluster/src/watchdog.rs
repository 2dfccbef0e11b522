//! Waits for a seed's process, and gives up on one that hangs.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::process::{Control, Process};
use nix::time::ClockId;
use nix::unistd::Pid;

const POLL: Duration = Duration::from_millis(20);

/// The limits of one process.
pub struct Watchdog<'a> {
    /// Real time for the whole run.
    pub timeout: Duration,
    /// A file that grows while the simulation advances.
    pub progress_file: &'a Path,
    /// CPU time that the process may use while that file does not grow. Unlike real time, it does not depend on the host's load.
    pub spin_limit: Duration,
    /// Real time between two calls of `on_slow`.
    pub slow_interval: Duration,
}

impl Watchdog<'_> {
    /// Fails, and kills the process, unless it exits successfully within the limits. `on_slow` is told how long it has been running.
    pub fn wait(&self, mut child: Process, mut on_slow: impl FnMut(Duration)) -> anyhow::Result<()> {
        let (started, mut slow_at) = (Instant::now(), self.slow_interval);
        let (mut size, mut cpu_at_growth, mut measure_at) = (0, Duration::ZERO, Duration::ZERO);
        loop {
            if let Some(status) = child.exit_status()? {
                ensure!(status.success(), "its process ended with {status}");
                return Ok(());
            }
            ensure!(started.elapsed() < self.timeout, "it still ran after {:?} of real time", self.timeout);
            // The clock is gone if the process has just exited.
            if started.elapsed() >= measure_at
                && let Some(cpu) = cpu_time(&child)
            {
                // Linux adds up the times of all threads for each reading, so it is not taken at every poll.
                measure_at = started.elapsed() + self.spin_limit / 10;
                let latest_size = fs::metadata(self.progress_file).map_or(0, |file| file.len());
                if latest_size > size {
                    (size, cpu_at_growth) = (latest_size, cpu);
                }
                ensure!(
                    cpu.saturating_sub(cpu_at_growth) < self.spin_limit,
                    "a thread spins: no message was sent during {:?} of CPU time",
                    self.spin_limit
                );
            }
            if started.elapsed() >= slow_at {
                on_slow(slow_at);
                slow_at += self.slow_interval;
            }
            std::thread::sleep(POLL);
        }
    }
}

fn cpu_time(process: &Process) -> Option<Duration> {
    let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(process.id().try_into().ok()?)).ok()?;
    clock.now().ok().map(Duration::from)
}
