//! Starts members so that their counts do not depend on the machine: on a fixed number of CPUs, and with clocks that can be slowed.
//!
//! A counted member runs far more slowly than usual, and on a busy machine more slowly still. With real clocks its timers would cut
//! batches short, it would log and trace every request as slow, and heartbeats would be a large part of each count.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;

use cluster::tools;

/// A C library that is preloaded into members, and the file of eight bytes that it shares with this process.
pub struct Preload {
    library: PathBuf,
    /// The variable that names the file, with its value.
    assignment: String,
    shared: File,
}

impl Preload {
    /// Compiles `source` into `dir`. The library finds the shared file in the environment's `variable`.
    pub(super) fn compile(dir: &Path, source: &str, variable: &str) -> anyhow::Result<Preload> {
        let path = dir.join(variable.to_lowercase());
        let [source_file, library] = ["c", "so"].map(|extension| path.with_extension(extension));
        fs::write(&source_file, source)?;
        tools::run(
            Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).args([&library, &source_file]),
        )?;
        let shared = File::create_new(&path)?;
        shared.set_len(8)?;
        Ok(Preload { library, assignment: format!("{variable}={}", path.display()), shared })
    }

    pub(super) fn read(&self) -> anyhow::Result<u64> {
        let mut bytes = [0; 8];
        self.shared.read_exact_at(&mut bytes, 0)?;
        Ok(u64::from_ne_bytes(bytes))
    }
}

/// The clocks of the members that preload it.
pub struct SlowClock(pub Preload);

impl SlowClock {
    /// Keeps its files in `dir`. Time passes normally at first, so that members can elect their leaders.
    ///
    /// # Errors
    /// There is no C compiler.
    pub fn new(dir: &Path) -> anyhow::Result<SlowClock> {
        Preload::compile(dir, include_str!("slow_clock.c"), "SLOW_CLOCK_FILE").map(SlowClock)
    }

    /// From now on, a second takes five minutes.
    ///
    /// # Errors
    /// Its file cannot be written.
    pub fn slow_down(&self) -> anyhow::Result<()> {
        let now_ns = u64::try_from(UNIX_EPOCH.elapsed()?.as_nanos())?;
        Ok(self.0.shared.write_all_at(&now_ns.to_ne_bytes(), 0)?)
    }
}

/// A member's launcher that preloads these libraries, and allows it at most `cpus` CPUs. A member sizes its pools by that number.
///
/// # Errors
/// This process cannot find out its own CPUs.
pub fn launcher(cpus: usize, preloads: &[&Preload]) -> anyhow::Result<Vec<String>> {
    let chosen: Vec<_> = allowed_cpus()?.iter().take(cpus).map(usize::to_string).collect();
    let libraries: Vec<_> = preloads.iter().map(|it| it.library.display().to_string()).collect();
    let mut words = Vec::from(["taskset", "--cpu-list", &chosen.join(","), "env"].map(str::to_owned));
    words.push(format!("LD_PRELOAD={}", libraries.join(":")));
    words.extend(preloads.iter().map(|it| it.assignment.clone()));
    Ok(words)
}

#[cfg(target_os = "linux")]
fn allowed_cpus() -> anyhow::Result<Vec<usize>> {
    use anyhow::Context;
    use rustix::thread::{CpuSet, sched_getaffinity};

    let allowed = sched_getaffinity(None).context("cannot list the CPUs")?;
    Ok((0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu)).collect())
}

#[cfg(not(target_os = "linux"))]
fn allowed_cpus() -> anyhow::Result<Vec<usize>> {
    anyhow::bail!("pinning a process to CPUs needs Linux")
}
