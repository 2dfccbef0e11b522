//! The most memory that a process has had since it was last looked at (proc_pid_clear_refs(5), proc_pid_status(5)).

use std::fs;

use anyhow::Context;

/// Begins to look for the most.
pub fn forget_peak(pid: u32) -> anyhow::Result<()> {
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("cannot reset a process's peak of memory")
}

/// The most since then, in bytes.
pub fn peak_bytes(pid: u32) -> anyhow::Result<f64> {
    status(pid, "VmHWM:")
}

/// What it has now, in bytes.
pub fn bytes(pid: u32) -> anyhow::Result<f64> {
    status(pid, "VmRSS:")
}

fn status(pid: u32, field: &str) -> anyhow::Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(field)).context("no memory in a status")?;
    let kib: f64 = line.trim().trim_end_matches(" kB").parse()?;
    Ok(kib * 1024.0)
}
