//! `althing sim show FILE`: a trace as a story, a line an event, a lane a node (`event_schema::show`), or as a file that another
//! program draws (`event_schema::export`).

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter};
use std::path::{Path, PathBuf};

use clap::Args;
use event_schema::{Filter, Format, Kind, OpId, Reader, ShowError};
use report::failure::{Failure, Outcome};
use report::input::{InputError, decode_stream};
use report::output;
use types::with_sources;
use types::{NodeId, Time};

/// `althing sim show`.
#[derive(Clone, Debug, Args)]
pub struct ShowArgs {
    /// The trace file, as written by `althing sim --seed N --trace FILE`
    file: PathBuf,
    /// Show only events at or between these nodes
    #[arg(long = "node", value_name = "NODE", value_delimiter = ',', value_parser = parse_node)]
    nodes: Vec<NodeId>,
    /// Show only these kinds of event: send, deliver, crash, role, apply, invoke, return, violation, …
    #[arg(long = "kind", value_name = "KIND", value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Show only the events of these client operations
    #[arg(long = "op", value_name = "NUMBER", value_delimiter = ',', value_parser = parse_op)]
    ops: Vec<OpId>,
    /// Start at this simulated time
    #[arg(long, value_name = "DURATION", default_value = "0", hide_default_value = true, value_parser = parse_time)]
    from: Time,
    /// Stop at this simulated time
    #[arg(long, value_name = "DURATION", value_parser = parse_time)]
    until: Option<Time>,
    /// Export for ui.perfetto.dev (Chrome trace event JSON) instead of printing
    #[arg(long, value_name = "FILE")]
    perfetto: Option<PathBuf>,
    /// Export for ShiViz (a log with vector clocks, its parser on the first line) instead of printing
    #[arg(long, value_name = "FILE")]
    shiviz: Option<PathBuf>,
}

/// Prints or exports a trace.
///
/// # Errors
/// The file cannot be read, or is no trace; an export cannot be written.
pub fn run(args: &ShowArgs) -> Outcome {
    let wrong = |why: String| {
        Failure::new(format_args!("{}: {why}", args.file.display()))
            .next("althing sim --seed N --trace FILE writes a trace")
    };
    let open = || {
        let file = File::open(&args.file).map_err(InputError::from);
        file.and_then(|file| decode_stream(BufReader::new(file))).map_err(|error| wrong(error.to_string()))
    };
    args.check()?;
    // A pipe can be read only once.
    if !args.nodes.is_empty() && args.file.is_file() {
        let reader = Reader::new(open()?).map_err(|error| wrong(with_sources(&error)))?;
        check_nodes(&args.nodes, &reader.header().nodes)?;
    }
    let exports = [(Format::Perfetto, &args.perfetto), (Format::ShiViz, &args.shiviz)];
    let exports = exports.map(|(format, path)| path.as_deref().map(|path| (format, path)));
    if exports.iter().any(Option::is_some) {
        for (format, path) in exports.into_iter().flatten() {
            let (all, shown) = export(format, open()?, &args.filter(), path, &wrong)?;
            output::line(format_args!("{}: {shown} of {all} events", path.display()))?;
        }
        return Ok(());
    }
    let file = open()?;
    let mut out = BufWriter::new(io::stdout().lock());
    match event_schema::show(file, args.filter(), output::coloured(), &mut out) {
        Ok((all, shown)) => {
            drop(out);
            eprintln!("{shown} of {all} events");
            Ok(())
        }
        // Whoever reads us has seen enough.
        Err(ShowError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        Err(error) => Err(wrong(with_sources(&error))),
    }
}

/// Writes one export and returns how many events the trace has, and how many were exported.
fn export(
    format: Format,
    input: impl BufRead,
    filter: &Filter,
    path: &Path,
    wrong: &dyn Fn(String) -> Failure,
) -> Result<(u64, u64), Failure> {
    let unwritten = |error: io::Error| {
        Failure::new(format_args!("cannot write {}: {error}", path.display())).next("use a writable file")
    };
    let mut out = BufWriter::new(File::create(path).map_err(unwritten)?);
    let counts = event_schema::export(format, input, filter, &mut out).map_err(|error| match error {
        ShowError::Write(error) => unwritten(error),
        error => wrong(with_sources(&error)),
    })?;
    io::Write::flush(&mut out).map_err(unwritten)?;
    Ok(counts)
}

/// A filter on a node that the run does not have would show nothing, as if nothing had happened there.
fn check_nodes(wanted: &[NodeId], present: &[NodeId]) -> Result<(), Failure> {
    let Some(unknown) = wanted.iter().find(|node| !present.contains(node)) else { return Ok(()) };
    let present: Vec<String> = present.iter().map(|node| format!("n{node}")).collect();
    Err(Failure::new(format_args!("the trace has no node n{unknown}"))
        .next(format_args!("--node takes {}", present.join(", "))))
}

impl ShowArgs {
    fn check(&self) -> Result<(), Failure> {
        if self.until.is_some_and(|until| until < self.from) {
            return Err(Failure::new("--until is before --from"));
        }
        let trace = self.file.canonicalize().ok();
        let mut exports = self.perfetto.iter().chain(&self.shiviz);
        match exports.find(|export| trace.is_some() && export.canonicalize().ok() == trace) {
            Some(export) => {
                Err(Failure::new(format_args!("the export would overwrite the trace {}", export.display())))
            }
            None => Ok(()),
        }
    }

    fn filter(&self) -> Filter {
        Filter {
            nodes: self.nodes.clone(),
            kinds: self.kinds.clone(),
            ops: self.ops.clone(),
            from: self.from,
            until: self.until.unwrap_or(Time(u64::MAX)),
        }
    }
}

/// A node as traces print it, `n1f`, or its number alone, in hexadecimal.
///
/// # Errors
/// The text is neither.
pub fn parse_node(text: &str) -> Result<NodeId, String> {
    let text = text.trim();
    let digits = text.strip_prefix('n').unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .map(NodeId)
        .map_err(|_| format!("{text:?} is not a node, such as 1 or n1"))
}

/// The number of a client's operation.
///
/// # Errors
/// The text is no number.
pub fn parse_op(text: &str) -> Result<OpId, String> {
    text.trim().parse().map(OpId).map_err(|_| format!("{text:?} is not an operation number"))
}

/// Seconds with a fraction, as the run's clock counts them: nanoseconds.
///
/// # Errors
/// The text is no such number, or longer than any run.
pub fn parse_time(text: &str) -> Result<Time, String> {
    let with_unit = |_| humantime::parse_duration(text).map(|duration| duration.as_secs_f64());
    match text.trim_end_matches('s').parse::<f64>().or_else(with_unit) {
        Ok(seconds) if (0.0..1e9).contains(&seconds) => Ok(Time((seconds * 1e9) as u64)),
        _ => Err(format!("{text:?} is not a time, such as 1.5 or 250ms")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_and_times_are_read_as_traces_print_them() {
        assert_eq!(parse_node("n1f").unwrap(), NodeId(0x1f));
        assert_eq!(parse_time("1.5").unwrap(), Time(1_500_000_000));
        assert_eq!(parse_time("250ms"), parse_time("0.25"));
        assert!(parse_time("-1").is_err() && parse_time("soon").is_err() && parse_node("leader").is_err());
    }
}
