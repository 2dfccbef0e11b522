//! System calls of a running node are recorded, failed, delayed or made its last, by strace.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};

/// strace, attached to a process until this is dropped.
pub struct Tracer {
    child: Child,
}

impl Tracer {
    /// Attaches to process `pid`, with all its threads, and injects: `fdatasync:error=EIO:when=3`, say.
    ///
    /// # Errors
    /// strace is not there.
    pub fn attach(pid: u32, inject: &str) -> anyhow::Result<Tracer> {
        let calls = inject.split(':').next().unwrap_or_default();
        let options = [format!("--trace={calls}"), format!("--inject={inject}")];
        Tracer::record(pid, &options.each_ref().map(String::as_str), Path::new("/dev/null"))
    }

    /// Attaches with any `options` of strace. The file `output` gets a line for each call, as soon as the call begins.
    ///
    /// # Errors
    /// strace is not there.
    pub fn record(pid: u32, options: &[&str], output: &Path) -> anyhow::Result<Tracer> {
        let child = Command::new("strace")
            .args(["--follow-forks", "--quiet=all", "--output"])
            .arg(output)
            .args(options)
            .arg(format!("--attach={pid}"))
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn()
            .context("cannot start strace")?;
        Ok(Tracer { child })
    }
}

impl Drop for Tracer {
    fn drop(&mut self) {
        // On SIGTERM it lets go of the process. It has ended already if the process has.
        kill_process(Pid::from_child(&self.child), Signal::TERM).ok();
        self.child.wait().ok();
    }
}

/// Whether every thread of a process is traced.
///
/// # Errors
/// The process has ended.
pub fn is_traced(pid: u32) -> anyhow::Result<bool> {
    for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
        let Ok(status) = fs::read_to_string(thread?.path().join("status")) else { continue }; // it has ended
        if status.lines().any(|line| line.split_whitespace().eq(["TracerPid:", "0"])) {
            return Ok(false);
        }
    }
    Ok(true)
}
