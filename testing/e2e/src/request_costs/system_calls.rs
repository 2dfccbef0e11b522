//! Counts a process's system calls from strace's output, while it runs.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use cluster::tracer::{Tracer, is_traced};
use cluster::wait::until;

pub struct SystemCalls {
    _tracer: Tracer,
    output: BufReader<File>,
    /// The start of a line that strace has not finished.
    line: String,
    seen: Seen,
}

/// What all threads have done since strace attached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    pub calls: u64,
    /// How often `SIGSTOP` has stopped a thread.
    pub stops: u64,
}

impl SystemCalls {
    pub fn attach(pid: u32, dir: &Path) -> anyhow::Result<SystemCalls> {
        let path = dir.join("system-calls");
        let output = BufReader::new(File::create_new(&path)?);
        let tracer = Tracer::record(pid, &["--raw=all"], &path)?;
        until("strace does not attach", || is_traced(pid))?;
        Ok(SystemCalls { _tracer: tracer, output, line: String::new(), seen: Seen::default() })
    }

    pub fn seen(&mut self) -> anyhow::Result<Seen> {
        while self.output.read_line(&mut self.line)? > 0 && self.line.ends_with('\n') {
            self.seen.add(&self.line);
            self.line.clear();
        }
        Ok(self.seen)
    }
}

impl Seen {
    fn add(&mut self, line: &str) {
        let event = line.trim_start_matches(|it: char| it.is_ascii_digit() || it == ' ');
        if event.starts_with("--- stopped by SIGSTOP") {
            self.stops += 1;
        // The kernel itself restarts the waits that a signal has interrupted.
        } else if event.starts_with(char::is_alphabetic) && !event.starts_with("restart_syscall(") {
            self.calls += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_counts_once_even_if_another_thread_interrupts_its_line() {
        let mut seen = Seen::default();
        for line in [
            "71    futex(0x10, 0x89, 0 <unfinished ...>",
            "72    sendto(0x9, 0x20, 0x5, 0x4000, 0, 0) = 0x5",
            "71    <... futex resumed>)              = 0",
            "71    --- SIGSTOP {si_signo=SIGSTOP, si_code=SI_USER} ---",
            "71    --- stopped by SIGSTOP ---",
            "71    restart_syscall(0x10, 0x89, 0) = 0",
            "73    +++ exited with 0 +++",
        ] {
            seen.add(line);
        }
        assert_eq!(seen, Seen { calls: 2, stops: 1 });
    }
}
