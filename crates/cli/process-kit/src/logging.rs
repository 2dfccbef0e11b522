//! A server's log: one JSON object a line in the shape that etcd's zap logger writes, so that
//! log collectors and scripts written for etcd read it, or plain lines for people.
//!
//! Each output has a [`LogQueue`], so an output that blocks holds up neither the server nor the other outputs.

use std::fmt;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use os::{LogFile, LogOutput, LogQueue};
use report::failure::{self, Failure, Outcome};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime, SystemTime};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt;

/// What these say below a warning is about their own files, and no news to anybody here.
const LIBRARIES: [&str; 2] = ["fjall", "lsm_tree"];
/// Names in `--log-outputs`. Under systemd, standard error is the journal.
const STDERR: [&str; 4] = ["default", "stderr", "/dev/stderr", "systemd/journal"];
const STDOUT: [&str; 2] = ["stdout", "/dev/stdout"];

/// Starts logging to standard error.
///
/// # Errors
/// An unknown level or format.
pub fn init(level: &str, format: &str) -> Result<(), Failure> {
    // A program that embeds the commands has set up its own.
    if tracing::dispatcher::has_been_set() {
        return Ok(());
    }
    init_to(level, format, &["stderr"])
}

/// Starts logging to `outputs`, which are named as in etcd's `--log-outputs`.
///
/// # Errors
/// An unknown level or format, or a file that cannot be opened.
pub fn init_to(level: &str, format: &str, outputs: &[&str]) -> Result<(), Failure> {
    let (filter, format) = (parse_level(level)?, parse_format(format)?);
    let filter = LIBRARIES.into_iter().fold(Targets::new().with_default(filter), |filter, library| {
        filter.with_target(library, Level::WARN)
    });
    // It calls a merge failed that was only stopped with the node. One that does fail ends the node, which says why.
    let filter = filter.with_target("lsm_tree::compaction::worker", LevelFilter::OFF);
    let layer = tracing_subscriber::fmt::layer().with_writer(Arc::new(Outputs::open(outputs)?));
    let registry = tracing_subscriber::registry().with(filter);
    let started = match format {
        LogFormat::Json => registry.with(layer.event_format(Zap)).try_init(),
        LogFormat::Console => registry.with(layer.with_ansi(false).event_format(Console)).try_init(),
    };
    started.map_err(Failure::new)?;
    flush_on_panic();
    reopen_on_signal()
        .map_err(|error| Failure::new(format_args!("cannot listen for SIGHUP and SIGUSR1: {error}")))
}

/// Waits a short time for the queued lines, before the process ends or is replaced. Returns whether standard error has taken its lines.
pub fn flush() -> bool {
    !LogQueue::flush_all().contains(&LogOutput::Stderr)
}

/// Writes the last lines of the log and then the failure, if any. Returns what the process ends with, even if standard error is blocked.
pub fn finish(outcome: Outcome) -> ExitCode {
    let can_print = flush();
    match outcome {
        Err(failure) if !can_print => failure.code(),
        outcome => failure::conclude(outcome),
    }
}

/// A panic's message follows the lines that led to it, and does not block its thread.
fn flush_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if flush() {
            print(panic);
        } else {
            tracing::error!("{panic}");
        }
    }));
}

/// Checks the arguments of [`init_to`], and returns those of `outputs` that are files.
///
/// # Errors
/// An unknown level or format.
pub fn check<'a>(level: &str, format: &str, outputs: &[&'a str]) -> Result<Vec<&'a str>, Failure> {
    parse_level(level)?;
    parse_format(format)?;
    Ok(outputs.iter().copied().filter(|name| !STDERR.contains(name) && !STDOUT.contains(name)).collect())
}

fn parse_level(level: &str) -> Result<LevelFilter, Failure> {
    match level.trim().to_ascii_lowercase().as_str() {
        "debug" => Ok(LevelFilter::DEBUG),
        "info" => Ok(LevelFilter::INFO),
        "warn" | "warning" => Ok(LevelFilter::WARN),
        "error" | "dpanic" | "panic" | "fatal" => Ok(LevelFilter::ERROR),
        _ => Err(Failure::new(format_args!("--log-level is {level:?}"))
            .next("--log-level with one of: debug, info, warn, error, panic, fatal")),
    }
}

enum LogFormat {
    Json,
    Console,
}

fn parse_format(format: &str) -> Result<LogFormat, Failure> {
    match format.trim() {
        "json" => Ok(LogFormat::Json),
        "console" => Ok(LogFormat::Console),
        _ => Err(Failure::new(format_args!("--log-format is {format:?}"))
            .next("--log-format with one of: json, console")),
    }
}

/// On a thread of its own, so that these signals end nothing even while the server starts.
fn reopen_on_signal() -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let mut hangups = runtime.block_on(async { signal(SignalKind::hangup()) })?;
    let mut rotations = runtime.block_on(async { signal(SignalKind::user_defined1()) })?;
    let listen = async move {
        loop {
            let name = tokio::select! {
                Some(()) = hangups.recv() => "SIGHUP",
                Some(()) = rotations.recv() => "SIGUSR1",
                else => return,
            };
            LogFile::reopen_all();
            tracing::info!("{name}: reopening the log files");
        }
    };
    std::thread::Builder::new().name("hangups".to_owned()).spawn(move || runtime.block_on(listen)).map(drop)
}

/// Everywhere that a line is written to.
struct Outputs(Vec<LogQueue>);

impl Outputs {
    fn open(names: &[&str]) -> Result<Outputs, Failure> {
        let is_stderr = |name: &&str| STDERR.contains(name);
        let stderr = (names.is_empty() || names.iter().any(is_stderr)).then_some(LogOutput::Stderr);
        let others = names.iter().filter(|name| !is_stderr(name)).map(|name| match *name {
            name if STDOUT.contains(&name) => LogOutput::Stdout,
            path => LogOutput::File(path.into()),
        });
        let open = |output: LogOutput| {
            LogQueue::open(output.clone(), Duration::ZERO).map(LogQueue::with_audit).map_err(|error| {
                Failure::new(format_args!("--log-outputs: cannot open {output}: {error}"))
                    .next("use stderr, stdout or a writable file")
            })
        };
        stderr.into_iter().chain(others).map(open).collect::<Result<_, _>>().map(Outputs)
    }
}

/// The subscriber writes each line with one call.
impl Write for &Outputs {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.0.iter().for_each(|output| output.push(line));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// `{"level":"info","ts":"…","caller":"node::disk","msg":"…", fields…}`
struct Zap;

impl<S, N> FormatEvent<S, N> for Zap
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        _: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut ts = String::new();
        SystemTime.format_time(&mut Writer::new(&mut ts))?;
        writeln!(writer, "{}", line(event, ts))
    }
}

/// Plain lines for people.
struct Console;

impl<S, N> FormatEvent<S, N> for Console
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut text = String::new();
        let format = tracing_subscriber::fmt::format().with_target(false).with_ansi(false);
        format.format_event(context, Writer::new(&mut text), event)?;
        writer.write_str(text.trim_end_matches('\n'))?;
        request_ids().iter().try_for_each(|(name, id)| write!(writer, " {name}={id}"))?;
        writeln!(writer)
    }
}

/// The ids of the request that this thread is working on, if any.
fn request_ids() -> Vec<(&'static str, String)> {
    let Some(context) = trace_spans::current() else { return Vec::new() };
    let mut ids = vec![("trace_id", context.trace_id.to_string()), ("span_id", context.span_id.to_string())];
    let request_id = context.request_id.as_ref().and_then(|id| id.to_str().ok());
    ids.extend(request_id.map(|id| ("request_id", id.to_owned())));
    ids
}

/// The object by hand, because readers of logs expect the level first and the fields last.
fn line(event: &Event<'_>, ts: String) -> String {
    let metadata = event.metadata();
    let mut fields = Fields::default();
    event.record(&mut fields);
    fields.others.extend(request_ids().into_iter().map(|(name, id)| (name.replace('_', "-"), id.into())));
    let head = [
        ("level", level_name(*metadata.level()).into()),
        ("ts", ts.into()),
        ("caller", metadata.target().into()),
        ("msg", fields.message.into()),
    ];
    let pairs: Vec<String> = head
        .into_iter()
        .chain(fields.others.iter().map(|(name, value)| (name.as_str(), value.clone())))
        .map(|(name, value): (&str, Value)| format!("{}:{value}", Value::from(name)))
        .collect();
    format!("{{{}}}", pairs.join(","))
}

fn level_name(level: Level) -> &'static str {
    match level {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        Level::DEBUG | Level::TRACE => "debug",
    }
}

#[derive(Default)]
struct Fields {
    message: String,
    others: Vec<(String, Value)>,
}

impl Fields {
    fn put(&mut self, field: &Field, value: Value) {
        self.others.push((field.name().replace('_', "-"), value));
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        if field.name() == "message" { self.message = text } else { self.put(field, text.into()) }
    }
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "message" {
            self.message = value.to_owned()
        } else {
            self.put(field, value.into())
        }
    }
    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, value.into());
    }
    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, value.into());
    }
    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, value.into());
    }
    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, value.into());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    /// What scripts that wait for an etcd grep for.
    #[test]
    fn a_line_has_the_shape_that_zap_writes() {
        let sink = Sink::default();
        let (writer, caller) = (sink.clone(), trace_spans::Context::new_trace());
        let subscriber =
            tracing_subscriber::fmt().event_format(Zap).with_writer(move || writer.clone()).finish();
        tracing::subscriber::with_default(subscriber, || {
            let mut span = trace_spans::Span::server("etcd", "Put").below(Some(&caller));
            span.enter(|| tracing::info!(member_id = 7_u64, "ready to serve client requests"));
        });
        let text = String::from_utf8(sink.0.lock().unwrap().clone()).unwrap();
        let line: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["level"], "info");
        assert_eq!(line["msg"], "ready to serve client requests");
        assert_eq!(line["caller"], "process_kit::logging::tests");
        assert_eq!(line["member-id"], 7);
        assert_eq!(line["trace-id"], caller.trace_id.to_string());
        assert!(text.starts_with("{\"level\":\"info\",\"ts\":\""), "{text}");
        assert!(line["ts"].as_str().unwrap().ends_with('Z'));
    }
}
