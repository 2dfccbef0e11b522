//! A process that does not outlive whoever started it.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::wait;

/// How long a [`Logged`] process may take to say something, or to end.
const LOGGED_LIMIT: Duration = Duration::from_secs(60);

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
        Process::spawn(command.stdin(Stdio::null()))
    }

    fn spawn(command: &mut Command) -> anyhow::Result<Process> {
        command
            .spawn()
            .map(Process)
            .with_context(|| format!("cannot start {}", command.get_program().display()))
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

/// A running process, and what it has written to either stream. Dropping it kills the process.
///
/// A method fails if the process cannot be handled, or does not do within a minute what the method waits for.
pub struct Logged {
    process: Process,
    log: NamedTempFile,
}

impl Logged {
    /// Starts it, with nothing to read.
    pub fn start(command: &mut Command) -> anyhow::Result<Logged> {
        Logged::reading(Stdio::null(), command)
    }

    /// Starts it with a standard input.
    pub fn reading(input: impl Into<Stdio>, command: &mut Command) -> anyhow::Result<Logged> {
        let log = tempfile::Builder::new().append(true).tempfile()?;
        command.stdin(input).stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
        Ok(Logged { process: Process::spawn(command)?, log })
    }

    /// Its process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    /// Sends it a signal.
    pub fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        Ok(self.process.signal(signal)?)
    }

    /// Whether it has ended.
    pub fn has_ended(&mut self) -> anyhow::Result<bool> {
        self.process.has_ended()
    }

    /// All that it has written so far.
    pub fn said(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// Waits for a whole line that contains `words`, and returns it. It fails at once if the process ends without one.
    pub fn wait_for_line(&mut self, words: &str) -> anyhow::Result<String> {
        let line = wait::closely(LOGGED_LIMIT, "it still runs", || {
            // Asked first, because the line may be the last one before the end.
            let has_ended = self.has_ended()?;
            let said = self.said();
            let line = said.split_inclusive('\n').find(|line| line.contains(words) && line.ends_with('\n'));
            ensure!(line.is_some() || !has_ended, "it has ended");
            Ok(line.map(|line| line.trim_end().to_owned()))
        });
        line.with_context(|| format!("no line has {words:?} in:\n{}", self.said()))
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        let status = wait::closely(LOGGED_LIMIT, "it still runs", || Ok(self.process.exit_status()?));
        status.with_context(|| self.said())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_found_after_the_end_and_a_missing_one_is_not_waited_for() {
        let mut process =
            Logged::start(Command::new("sh").args(["-c", "echo out; echo last words >&2"])).unwrap();
        assert!(process.wait().unwrap().success());
        assert_eq!(process.wait_for_line("last").unwrap(), "last words");
        let error = process.wait_for_line("more").unwrap_err();
        assert_eq!(format!("{error:#}"), "no line has \"more\" in:\nout\nlast words\n: it has ended");
    }
}
