//! One seed again, and its trace.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use event_schema::{Header, Recorder};
use report::escape::shell_word;
use report::failure::{self, Failure, Outcome};
use report::output;
use sim_consensus::{Options, Report};
use types::sync::lock;

/// Runs one seed. Succeeds if every invariant held.
///
/// # Errors
/// The trace cannot be written.
pub fn run(options: &Options, seed: u64, trace: Option<&Path>) -> Outcome {
    let report = match trace {
        Some(path) => write_trace(options, seed, path)?,
        None => sim_consensus::run_seed(options, seed),
    };
    output::line(&report)?;
    if let Some(path) = trace {
        output::line(format_args!("trace: althing sim show {}", shell_word(path.display())))?;
    }
    failure::verdict(report.is_ok())
}

/// Where the trace of a failure is left.
pub fn trace_path(options: &Options, seed: u64) -> PathBuf {
    PathBuf::from(format!("{}-seed-{seed}.labtrace", options.protocol))
}

/// Runs a seed and writes its trace.
///
/// # Errors
/// The file cannot be written; the run's result is lost with it, since it can be had again.
pub fn write_trace(options: &Options, seed: u64, path: &Path) -> Result<Report, Failure> {
    let header = sim_consensus::trace_header(options, seed, env!("CARGO_PKG_VERSION"));
    record(&header, path, |recorder| sim_consensus::run_recorded(options, seed, recorder))
}

/// Calls `run` with a recorder that writes to `path`.
///
/// # Errors
/// The file cannot be written.
pub fn record<R>(header: &Header, path: &Path, run: impl FnOnce(Recorder) -> R) -> Result<R, Failure> {
    let failed = |error: io::Error| {
        Failure::new(format_args!("cannot write the trace {}: {error}", path.display()))
            .next("use --trace with a writable file")
    };
    let file = File::create(path).map_err(failed)?;
    let (report, _) = record_to(header, BufWriter::new(file), run).map_err(failed)?;
    Ok(report)
}

/// Calls `run` with a recorder that writes to `writer`, and flushes it.
pub fn record_to<W: Write + Send + 'static, R>(
    header: &Header,
    writer: W,
    run: impl FnOnce(Recorder) -> R,
) -> io::Result<(R, Sink<W>)> {
    let mut sink = Sink(Arc::new(Mutex::new(writer)));
    let report = run(Recorder::lines(header, Sink(Arc::clone(&sink.0)))?);
    sink.flush()?;
    Ok((report, sink))
}

/// A writer that can still be flushed and read after the run has consumed its recorder.
pub struct Sink<W>(Arc<Mutex<W>>);

impl<W> Sink<W> {
    pub fn writer(&self) -> MutexGuard<'_, W> {
        lock(&self.0)
    }
}

impl<W: Write> Write for Sink<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }
    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tracing_state_adds_logs_and_timers_and_changes_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let run = |trace_state| {
            let path = dir.path().join("trace");
            let report =
                write_trace(&Options { nodes: Some(3), trace_state, ..Options::default() }, 11, &path)
                    .unwrap();
            let bytes = std::fs::read(path).unwrap();
            let events = event_schema::Reader::new(bytes.as_slice()).unwrap().map(Result::unwrap);
            (
                report.hash,
                events
                    .map(|event| (event.kind.to_string(), event.at, event.node, event.body))
                    .collect::<Vec<_>>(),
            )
        };
        let (hash, mut events) = run(true);
        for added in ["x.log", "x.timers"] {
            assert!(events.extract_if(.., |(kind, ..)| kind == added).count() > 10, "{added}");
        }
        assert!((hash, events) == run(false));
    }

    #[test]
    fn a_schedule_can_write_read_force_a_timeout_and_drop_one_message() {
        let faults = "at 3s for 0s write leader\nat 3s for 1s drop leader>\nat 4s for 0s read follower\nat 5s for 0s timeout follower";
        let options = Options {
            nodes: Some(3),
            clients: Some(0),
            baseline: true,
            trace_state: true,
            schedule: faults.parse().ok(),
            ..Options::default()
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        assert!(write_trace(&options, 1, file.path()).unwrap().is_ok());
        let bytes = std::fs::read(file.path()).unwrap();
        let events: Vec<_> =
            event_schema::Reader::new(bytes.as_slice()).unwrap().map(Result::unwrap).collect();
        let in_second = |second: u64, kind: &str| -> Vec<String> {
            let found = events
                .iter()
                .filter(|event| event.at.0 / 1_000_000_000 == second && event.kind.to_string() == kind);
            found.map(|event| format!("{} {}", event.name, event.body)).collect()
        };
        assert_eq!(in_second(3, "drop").len(), 1);
        assert!(in_second(3, "x.log").iter().any(|event| event.contains("put cart=milk")));
        assert_eq!(in_second(4, "return"), ["ok {values: milk}"]);
        assert!(in_second(5, "role")[0].starts_with("precandidate"));
    }

    /// The same seed writes the same trace, byte for byte.
    #[test]
    fn the_same_seed_writes_the_same_trace() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options { nodes: Some(3), ..Options::default() };
        let trace = |name: &str| {
            let path = dir.path().join(name);
            assert!(write_trace(&options, 11, &path).unwrap().is_ok());
            std::fs::read(path).unwrap()
        };
        let first = trace("a");
        assert!(first.len() > 10_000);
        assert!(first == trace("b"));
    }
}
