//! A process that does not outlive whoever started it.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::Context;
use rustix::process::{Pid, Signal, kill_process};

/// A member's process, real or simulated. Dropping it kills the process.
pub trait Control: Send + Sync {
    /// Its process id.
    fn id(&self) -> u32;

    /// Sends it a signal.
    fn signal(&self, signal: Signal) -> std::io::Result<()>;

    /// How it ended, if it has.
    fn exit_status(&mut self) -> std::io::Result<Option<ExitStatus>>;
}

/// A running process. Dropping it kills it.
pub struct Process(Child);

impl Process {
    /// Starts it, with nothing to read.
    ///
    /// # Errors
    /// If there is no such program.
    pub fn start(command: &mut Command) -> anyhow::Result<Process> {
        let process = command.stdin(Stdio::null()).spawn();
        process.map(Process).with_context(|| format!("cannot start {}", command.get_program().display()))
    }

    /// The same, with its output in a new file in `dir`, which is returned too.
    ///
    /// # Errors
    /// As for `start`.
    pub fn logged(dir: &Path, command: &mut Command) -> anyhow::Result<(Process, PathBuf)> {
        let (file, log) = tempfile::Builder::new().suffix(".log").tempfile_in(dir)?.keep()?;
        Ok((Process::start(command.stdout(file.try_clone()?).stderr(file))?, log))
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.0.id()
    }

    /// Whether it has ended by itself.
    ///
    /// # Errors
    /// If the operating system cannot tell.
    pub fn has_ended(&mut self) -> anyhow::Result<bool> {
        Ok(self.0.try_wait()?.is_some())
    }
}

impl Control for Process {
    fn id(&self) -> u32 {
        self.0.id()
    }

    fn signal(&self, signal: Signal) -> std::io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }

    fn exit_status(&mut self) -> std::io::Result<Option<ExitStatus>> {
        self.0.try_wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already; either way nothing is left to do about an error here.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The last lines of a log.
pub fn log_tail(log: &Path) -> String {
    let text = String::from_utf8_lossy(&std::fs::read(log).unwrap_or_default()).into_owned();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(20)..].join("\n")
}

/// Adds the end of a program's log to an error.
///
/// # Errors
/// That of `result`.
pub fn with_log<T>(log: &Path, result: anyhow::Result<T>) -> anyhow::Result<T> {
    result.with_context(|| format!("{} ends with:\n{}", log.display(), log_tail(log)))
}
