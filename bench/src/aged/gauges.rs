//! What the benchmark reads from the operating system.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;

/// A process's highest resident memory since the last call, without mapped files.
pub(super) fn take_peak_bytes(pid: u32) -> anyhow::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let kib = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().next());
        anyhow::Ok(value.with_context(|| format!("process {pid} has no {field}"))?.parse::<u64>()?)
    };
    fs::write(format!("/proc/{pid}/clear_refs"), "5").context("cannot reset the peak of resident memory")?;
    Ok((kib("VmHWM:")? - kib("RssFile:")?) << 10)
}

/// All bytes that have crossed the loopback interface.
pub(super) fn loopback_bytes() -> anyhow::Result<u64> {
    let table = fs::read_to_string("/proc/net/dev")?;
    let received = table.lines().find_map(|line| line.trim().strip_prefix("lo:")?.split_whitespace().next());
    Ok(received.context("there is no loopback interface")?.parse()?)
}

/// The files below `directory`, with their sizes. Those that vanish meanwhile are left out.
pub(super) fn files(directory: &Path) -> Vec<(PathBuf, u64)> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let below = entries.flat_map(|entry| match entry.metadata() {
        Ok(found) if found.is_file() => vec![(entry.path(), found.len())],
        _ => files(&entry.path()),
    });
    below.collect()
}
