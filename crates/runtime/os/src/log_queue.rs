//! Lines on their way to a log. If the output blocks, lines are dropped, and no thread that logs has to wait.
//!
//! ```text
//!   any thread ──push──▶ a bounded buffer ──▶ the output's own thread ──▶ a pipe, a terminal or a file
//!                           └── full: the line is dropped and counted
//! ```
//!
//! `tracing-appender` has such a queue too, but it cannot tell for how long its output has been blocked, or flush and go on.

use std::fmt;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, Weak, mpsc};
use std::time::{Duration, Instant};

use types::sync::{IgnorePoison, lock};

use crate::LogFile;

/// As much again may be with the output's thread.
const BUFFER_BYTES_MAX: usize = 8 << 20;

/// A collector of logs that restarts is back sooner.
const BLOCKED_AFTER: Duration = Duration::from_secs(5);

/// One write has about this much, so that a reader which is only slow shows progress.
const WRITE_BYTES: usize = 64 << 10;

/// How long a start waits for a file to open, and a stop for the last lines.
const WAIT_MAX: Duration = Duration::from_secs(2);

sim_hooks::process_local! {
    static QUEUES: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());
}

/// Where a log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A [`LogFile`].
    File(PathBuf),
}

/// How one output is doing.
#[derive(Clone, Debug)]
pub struct LogStatus {
    /// Which one.
    pub output: LogOutput,
    /// For how long its current write has been waiting; zero if there is none.
    pub blocked_for: Duration,
    /// The lines that found the buffer full, or whose write failed.
    pub dropped_lines: u64,
    /// Whether a new line is at risk: the output has taken nothing for seconds, or the buffer is half full.
    pub is_blocked: bool,
    /// Whether it is an output of the audit log.
    pub has_audit: bool,
}

/// The queue before one output. Its thread ends after the queue has been dropped.
#[derive(Debug)]
pub struct LogQueue(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    output: LogOutput,
    state: Mutex<State>,
    /// Wakes the output's thread.
    filled: Condvar,
    /// Wakes those who flush.
    written: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: Vec<u8>,
    /// When the thread began its current call, if it is in one.
    busy_since: Option<Instant>,
    /// Whether the thread waits for lines. Only then does a push cost a system call.
    is_parked: bool,
    is_closed: bool,
    has_audit: bool,
    dropped_lines: u64,
}

impl LogQueue {
    /// Opens `output`. After each write its thread rests for `pause`, so that a busy log needs few writes.
    ///
    /// A file that does not open in time counts as blocked. If it then fails to open, its lines are dropped.
    ///
    /// # Errors
    /// The system refuses the file, or a thread.
    pub fn open(output: LogOutput, pause: Duration) -> io::Result<LogQueue> {
        LogQueue::open_with(output.clone(), pause, move || {
            Ok(match output {
                LogOutput::Stderr => Box::new(io::stderr()),
                LogOutput::Stdout => Box::new(io::stdout()),
                LogOutput::File(path) => Box::new(LogFile::open(path)?),
            })
        })
    }

    fn open_with(
        output: LogOutput,
        pause: Duration,
        open: impl FnOnce() -> io::Result<Box<dyn Write>> + Send + 'static,
    ) -> io::Result<LogQueue> {
        let state = Mutex::new(State { busy_since: Some(Instant::now()), ..State::default() });
        let shared = Arc::new(Shared { output, state, filled: Condvar::new(), written: Condvar::new() });
        let (queue, (failure, failed)) = (LogQueue(shared.clone()), mpsc::channel());
        std::thread::Builder::new().name("log".to_owned()).spawn(move || {
            let writer = open().map_err(|error| failure.send(error)).ok();
            drop(failure);
            shared.write_until_closed(writer, pause);
        })?;
        if let Ok(error) = failed.recv_timeout(WAIT_MAX) {
            return Err(error);
        }
        let mut queues = lock(&QUEUES);
        queues.retain(|queue| queue.strong_count() > 0);
        queues.push(Arc::downgrade(&queue.0));
        Ok(queue)
    }

    /// Marks it as an output of the audit log.
    #[must_use]
    pub fn with_audit(self) -> LogQueue {
        self.0.state().has_audit = true;
        self
    }

    /// Adds a line with its line end, or drops it. It never waits for the output.
    pub fn push(&self, line: &[u8]) {
        let mut state = self.0.state();
        if state.lines.len() >= BUFFER_BYTES_MAX {
            state.dropped_lines += 1;
            return;
        }
        state.lines.extend_from_slice(line);
        if std::mem::take(&mut state.is_parked) {
            drop(state);
            self.0.filled.notify_one();
        }
    }

    /// Waits a short time for all lines to be written. Returns whether they are.
    pub fn flush(&self) -> bool {
        self.0.flush()
    }

    /// How its output is doing.
    pub fn status(&self) -> LogStatus {
        self.0.status()
    }

    /// Flushes every log of this process. Returns the outputs that still lack lines.
    pub fn flush_all() -> Vec<LogOutput> {
        all().iter().filter(|queue| !queue.flush()).map(|queue| queue.output.clone()).collect()
    }

    /// How every log of this process is doing.
    pub fn statuses() -> Vec<LogStatus> {
        all().iter().map(|queue| queue.status()).collect()
    }
}

impl Drop for LogQueue {
    fn drop(&mut self) {
        self.0.state().is_closed = true;
        self.0.filled.notify_one();
    }
}

fn all() -> Vec<Arc<Shared>> {
    lock(&QUEUES).iter().filter_map(Weak::upgrade).collect()
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    fn status(&self) -> LogStatus {
        let state = self.state();
        let (blocked_for, dropped_lines) = (state.blocked_for(), state.dropped_lines);
        // The other half is for the lines of the work that was admitted before.
        let is_blocked = blocked_for >= BLOCKED_AFTER || state.lines.len() >= BUFFER_BYTES_MAX / 2;
        let has_audit = state.has_audit;
        LogStatus { output: self.output.clone(), blocked_for, dropped_lines, is_blocked, has_audit }
    }

    fn flush(&self) -> bool {
        let state = self.state();
        // An output that has been blocked for long gets no more time.
        let left = WAIT_MAX.saturating_sub(state.blocked_for());
        self.written
            .wait_timeout_while(state, left, |state| !state.is_written())
            .ignore_poison()
            .0
            .is_written()
    }

    fn write_until_closed(&self, mut writer: Option<Box<dyn Write>>, pause: Duration) {
        self.end_call();
        while let Some(lines) = self.take_lines() {
            let mut rest = &lines[..];
            while !rest.is_empty() {
                // Whole lines, because another process may append to the same file.
                let line_end = rest.iter().skip(WRITE_BYTES).position(|byte| *byte == b'\n');
                let part;
                (part, rest) = rest.split_at(line_end.map_or(rest.len(), |at| WRITE_BYTES + at + 1));
                let is_written =
                    writer.as_mut().is_some_and(|out| out.write_all(part).and_then(|()| out.flush()).is_ok());
                let mut state = self.state();
                state.busy_since = Some(Instant::now());
                if !is_written {
                    state.dropped_lines += part.split_inclusive(|byte| *byte == b'\n').count() as u64;
                }
            }
            self.end_call();
            std::thread::sleep(pause);
        }
    }

    fn end_call(&self) {
        self.state().busy_since = None;
        self.written.notify_all();
    }

    /// Waits for lines. `None` once there will be no more.
    fn take_lines(&self) -> Option<Vec<u8>> {
        let mut state = self.state();
        while state.lines.is_empty() {
            if state.is_closed {
                return None;
            }
            state.is_parked = true;
            state = self.filled.wait(state).ignore_poison();
        }
        state.busy_since = Some(Instant::now());
        Some(std::mem::take(&mut state.lines))
    }
}

impl State {
    fn blocked_for(&self) -> Duration {
        self.busy_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    fn is_written(&self) -> bool {
        self.lines.is_empty() && self.busy_since.is_none()
    }
}

impl fmt::Display for LogOutput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogOutput::Stderr => f.write_str("standard error"),
            LogOutput::Stdout => f.write_str("standard output"),
            LogOutput::File(path) => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn an_unread_output_costs_whole_lines_which_are_counted() {
        const LINES: u64 = 20_000;
        let (writer, reader) = UnixStream::pair().unwrap();
        let queue = LogQueue::open_with(LogOutput::Stderr, Duration::ZERO, || Ok(Box::new(writer))).unwrap();
        assert!(!queue.status().is_blocked);
        (0..LINES).for_each(|number| queue.push(format!("{number:999}\n").as_bytes()));
        assert!(queue.status().is_blocked);
        assert!(!queue.flush());
        let LogStatus { blocked_for, dropped_lines, .. } = queue.status();
        assert!(dropped_lines > 0 && !blocked_for.is_zero());

        drop(queue);
        let number = |line: io::Result<String>| line.unwrap().trim().parse::<u64>().unwrap();
        let numbers = Vec::from_iter(BufReader::new(reader).lines().map(number));
        assert!(numbers.is_sorted());
        assert_eq!(numbers.len() as u64 + dropped_lines, LINES);
    }

    #[test]
    fn a_file_that_opens_late_gets_the_earlier_lines() {
        let (writer, reader) = UnixStream::pair().unwrap();
        let (mount, mounted) = mpsc::channel();
        let queue = LogQueue::open_with(LogOutput::Stdout, Duration::ZERO, move || {
            mounted.recv().unwrap();
            Ok(Box::new(writer))
        });
        queue.unwrap().push(b"early\n");
        mount.send(()).unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "early\n");
    }

    #[test]
    fn a_file_that_is_refused_fails_the_start() {
        let directory = tempfile::tempdir().unwrap();
        assert!(LogQueue::open(LogOutput::File(directory.path().join("no/log")), Duration::ZERO).is_err());
    }
}
