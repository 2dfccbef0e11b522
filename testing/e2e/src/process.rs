//! A process that does not outlive whoever started it.

use std::process::{Child, Command, Stdio};

use anyhow::Context;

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

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended already; either way nothing is left to do about an error here.
        drop(self.0.kill());
        drop(self.0.wait());
    }
}
