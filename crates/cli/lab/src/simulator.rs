//! Runs `althing sim` in a child process.
//!
//! A simulation cannot be interrupted from within, but a process can be killed when it passes a limit or the page stops
//! waiting. It also means that the command which the page shows is the one that ran.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use report::output::size;
use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::Command;

use crate::address::{Address, statements};
use crate::trace_file::BYTES_MAX;

const TIME_MAX: Duration = Duration::from_secs(60);

/// Why there is no trace.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    #[error("cannot run the simulator: {0}")]
    Process(#[from] io::Error),
    /// What the simulator printed instead of running.
    #[error("{0}")]
    Refused(String),
    #[error(
        "the run's trace is larger than the limit of {}: use fewer nodes or clients, or a shorter schedule",
        size(BYTES_MAX)
    )]
    TooLarge,
    #[error(
        "the run took longer than the limit of {TIME_MAX:?}: use fewer nodes or clients, or a shorter schedule"
    )]
    TooSlow,
}

/// A finished run.
#[derive(Debug)]
pub struct Run {
    pub about: About,
    pub trace: Vec<u8>,
}

/// What the page shows besides the trace.
#[derive(Debug, Serialize)]
pub struct About {
    command: String,
    /// The statements of the fault schedule, whether the address or the seed chose them.
    schedule: Vec<String>,
    /// The simulator's warnings about faults that cannot happen.
    warnings: Vec<String>,
}

/// The `althing` binary.
#[derive(Debug)]
pub struct Simulator {
    program: PathBuf,
}

/// What a child process printed.
struct Printed {
    stdout: Vec<u8>,
    stderr: String,
}

impl Simulator {
    pub fn new(program: PathBuf) -> Simulator {
        Simulator { program }
    }

    /// Runs the address. A run that violates an invariant is a success: its trace ends with the violation.
    pub async fn run(&self, address: &Address) -> Result<Run, RunError> {
        tokio::time::timeout(TIME_MAX, self.run_unbounded(address)).await.map_err(|_| RunError::TooSlow)?
    }

    async fn run_unbounded(&self, address: &Address) -> Result<Run, RunError> {
        let given = address.schedule().map(statements);
        let input = address.schedule().map(ToString::to_string).unwrap_or_default();
        let Printed { stdout: mut trace, stderr } =
            self.call(&address.run_arguments("/dev/stdout"), &input).await?;
        let length = trace_length(&trace);
        // The report follows the trace. Without it the process has ended early.
        if length == 0 || length == trace.len() {
            return Err(RunError::Refused(explanation(&stderr)));
        }
        trace.truncate(length);
        let schedule = match given {
            Some(given) => given,
            None => self.schedule_of_seed(address, &trace).await?,
        };
        let warnings = stderr.lines().filter_map(|line| line.strip_prefix("warning: ")).map(str::to_owned);
        Ok(Run { about: About { command: address.command(), schedule, warnings: warnings.collect() }, trace })
    }

    /// Consensus traces record their schedule, which depends on flags that `sim schedule` does not take.
    async fn schedule_of_seed(&self, address: &Address, trace: &[u8]) -> Result<Vec<String>, RunError> {
        let reader = event_schema::Reader::new(trace).map_err(io::Error::other)?;
        let text = match reader.header().options.get("schedule") {
            Some(event_schema::Value::Text(text)) => text.to_string(),
            _ => String::from_utf8_lossy(&self.call(&address.schedule_arguments(), "").await?.stdout)
                .into_owned(),
        };
        Ok(statements(&text.parse().map_err(io::Error::other)?))
    }

    async fn call(&self, arguments: &[String], input: &str) -> Result<Printed, RunError> {
        let mut child = Command::new(&self.program)
            .args(arguments)
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let (Some(mut stdin), Some(stdout), Some(stderr)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            unreachable!("all three are piped");
        };
        let write = async move {
            match stdin.write_all(input.as_bytes()).await {
                // The simulator refuses a bad flag before it reads the schedule.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
                result => result.map_err(RunError::Process),
            }
        };
        let ((), stdout, stderr) = tokio::try_join!(write, read_bounded(stdout), read_bounded(stderr))?;
        child.wait().await?;
        Ok(Printed { stdout, stderr: String::from_utf8_lossy(&stderr).into_owned() })
    }
}

async fn read_bounded(pipe: impl AsyncRead + Unpin) -> Result<Vec<u8>, RunError> {
    let mut bytes = Vec::new();
    pipe.take(BYTES_MAX + 1).read_to_end(&mut bytes).await?;
    if bytes.len() as u64 > BYTES_MAX { Err(RunError::TooLarge) } else { Ok(bytes) }
}

/// The length of the output up to the end of its last JSON line.
fn trace_length(output: &[u8]) -> usize {
    let lines = output.split_inclusive(|byte| *byte == b'\n');
    let report = lines.rev().take_while(|line| !line.starts_with(b"{\""));
    output.len() - report.map(<[u8]>::len).sum::<usize>()
}

/// The errors and warnings on standard error, without the advice that is meant for a terminal.
fn explanation(stderr: &str) -> String {
    let with_prefix = |prefix| stderr.lines().filter_map(move |line| line.strip_prefix(prefix));
    let lines: Vec<&str> = with_prefix("error: ").chain(with_prefix("warning: ")).collect();
    if lines.is_empty() { "the simulator ended before the run did".to_owned() } else { lines.join("\n") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_is_no_part_of_the_trace() {
        let trace = "{\"schema\":1}\n{\"i\":1}\n";
        assert_eq!(trace_length(format!("{trace}seed 1: 3 nodes\n\ntrace: x\n").as_bytes()), trace.len());
        assert_eq!(trace_length(b""), 0);
    }

    #[test]
    fn a_refusal_names_the_error_first() {
        let stderr = "warning: there is no node n9\nerror: no fault can happen\n  help: use --nodes\n";
        assert_eq!(explanation(stderr), "no fault can happen\nthere is no node n9");
    }

    #[tokio::test]
    async fn endless_output_is_cut_off() {
        assert!(matches!(read_bounded(tokio::io::repeat(b'x')).await, Err(RunError::TooLarge)));
    }
}
