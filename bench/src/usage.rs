//! What the servers' processes use.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::{Cluster, Node};

/// The processes of the members that run.
pub fn pids(cluster: &Cluster) -> Vec<u32> {
    cluster.nodes.iter().filter_map(Node::pid).collect()
}

/// The user and system time of all these processes. Each is counted in ticks of 10 ms.
pub fn cpu_time(pids: &[u32]) -> anyhow::Result<Duration> {
    pids.iter().map(|pid| Ok(of(*pid)?.cpu)).sum()
}

/// The CPU time of a server that forks for each connection: its own, its children's, and that of the children that have ended.
pub fn cpu_time_with_children(pid: u32) -> anyhow::Result<Duration> {
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    let mut ticks = 0;
    for process in fs::read_dir("/proc")? {
        // It is no process, or has ended.
        let Ok(stat) = fs::read_to_string(process?.path().join("stat")) else { continue };
        // The name in parentheses may have spaces. proc(5) counts the state, which follows it, as field 3.
        let Some((head, tail)) = stat.rsplit_once(") ") else { continue };
        let fields: Vec<&str> = tail.split(' ').collect();
        let number = |field: usize| fields.get(field - 3).and_then(|text| text.parse::<u64>().ok());
        if head.starts_with(&format!("{pid} ")) || number(4) == Some(pid.into()) {
            ticks += (14..=17).map(number).sum::<Option<u64>>().context("a process has no times")?;
        }
    }
    Ok(Duration::from_secs_f64(ticks as f64 / ticks_per_second as f64))
}

/// The CPU time of each thread of some processes, by its id. Unlike [`cpu_time`], it is not rounded to ticks of 10 ms.
pub struct ThreadTimes(BTreeMap<OsString, Duration>);

impl ThreadTimes {
    pub fn of(pids: &[u32]) -> anyhow::Result<ThreadTimes> {
        let mut times = BTreeMap::new();
        for pid in pids {
            for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
                let thread = thread?;
                // It may have ended.
                let Ok(stat) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
                let nanos = stat.split(' ').next().and_then(|nanos| nanos.parse().ok());
                times.insert(
                    thread.file_name(),
                    Duration::from_nanos(nanos.context("schedstat has no time")?),
                );
            }
        }
        ensure!(!times.is_empty(), "the kernel has no /proc/PID/task/ID/schedstat");
        Ok(ThreadTimes(times))
    }

    /// Leaves out the threads that have ended in between.
    pub fn since(&self, earlier: &ThreadTimes) -> Duration {
        let before = |id| earlier.0.get(id).copied().unwrap_or_default();
        self.0.iter().map(|(id, time)| time.saturating_sub(before(id))).sum()
    }
}

pub fn resident_bytes(pid: u32) -> anyhow::Result<u64> {
    Ok(of(pid)?.resident_bytes)
}

fn of(pid: u32) -> anyhow::Result<os::Usage> {
    os::usage(Some(pid)).with_context(|| format!("cannot measure process {pid}"))
}
