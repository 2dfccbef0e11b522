//! Checks a trace file before the page draws it, so that the page can rely on its format and size.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;

use bytes::Bytes;
use event_schema::{ReadError, Reader};
use report::failure::Failure;
use report::input::{self, InputError};
use report::output::size;

/// The largest trace, whether it is opened or simulated.
pub const BYTES_MAX: u64 = 64 << 20;
/// A parsed line takes many times its size.
const LINE_BYTES_MAX: u64 = 2 << 20;
const EVENTS_MAX: usize = 1_000_000;
/// Above the limit for a run, which may add spares and the twins of Byzantine nodes.
const NODES_MAX: usize = 100;
/// JavaScript's numbers are exact up to here.
const NUMBER_MAX: u64 = 1 << 53;

/// Why a file cannot be shown.
#[derive(Debug, thiserror::Error)]
pub enum TraceFileError {
    #[error(transparent)]
    Input(#[from] InputError),
    #[error("{}", types::with_sources(.0))]
    Format(#[from] ReadError),
    #[error("line {0} is longer than the limit of {limit}", limit = size(LINE_BYTES_MAX))]
    LineTooLong(usize),
    #[error("the trace has more than the limit of {EVENTS_MAX} events")]
    TooManyEvents,
    #[error("the trace has more than the limit of {NODES_MAX} nodes")]
    TooManyNodes,
    #[error("event {0} is earlier than the event before it")]
    TimeGoesBack(u64),
    #[error("event {0} has a number or a time above the limit of 2^53")]
    NumberTooLarge(u64),
}

/// The file that the command line names.
#[derive(Debug)]
pub struct TraceFile {
    pub name: String,
    pub trace: Bytes,
}

/// Reads and checks a file.
pub fn open(path: &Path) -> Result<TraceFile, Failure> {
    let read = || check(&input::read_bytes(File::open(path).map_err(InputError::Read)?, BYTES_MAX)?);
    let trace = read()
        .map_err(|error| Failure::new(format_args!("cannot open the trace {}: {error}", path.display())))?;
    Ok(TraceFile { name: path.display().to_string(), trace })
}

/// Returns the trace as UTF-8 without a byte order mark, with lines that end in `\n`.
pub fn check(bytes: &[u8]) -> Result<Bytes, TraceFileError> {
    let mut text = input::decode(bytes)?;
    if text.contains('\r') {
        text = text.replace("\r\n", "\n").replace('\r', "\n");
    }
    if let Some(index) = text.lines().position(|line| line.len() as u64 > LINE_BYTES_MAX) {
        return Err(TraceFileError::LineTooLong(index + 1));
    }
    check_events(Reader::new(text.as_bytes())?)?;
    Ok(text.into())
}

fn check_events(reader: Reader<&[u8]>) -> Result<(), TraceFileError> {
    let mut nodes: BTreeSet<_> = reader.header().nodes.iter().copied().collect();
    let mut time = 0;
    for (index, event) in reader.enumerate() {
        let event = event?;
        if index == EVENTS_MAX {
            return Err(TraceFileError::TooManyEvents);
        }
        if event.at.0 < time {
            return Err(TraceFileError::TimeGoesBack(event.id.0));
        }
        time = event.at.0;
        if time.max(event.id.0) > NUMBER_MAX {
            return Err(TraceFileError::NumberTooLarge(event.id.0));
        }
        nodes.extend(event.node.into_iter().chain(event.peer));
        if nodes.len() > NODES_MAX {
            break;
        }
    }
    if nodes.len() > NODES_MAX { Err(TraceFileError::TooManyNodes) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER: &str = r#"{"schema":"althing-trace/1","seed":"0x1","protocol":"raft","nodes":["1"],"build":"0","options":{}}"#;

    #[test]
    fn a_trace_is_read_however_it_was_saved() {
        let trace = trace([event(1, 5, 1), event(2, 5, 2)]);
        let windows = format!("\u{feff}{}", trace.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [trace.as_bytes(), windows.as_bytes(), &utf16] {
            assert_eq!(check(saved).unwrap(), trace);
        }
    }

    #[test]
    fn a_malformed_or_oversized_trace_is_refused_with_the_cause() {
        for (text, cause) in [
            (String::new(), "the trace is empty"),
            ("timestamp,value\n".to_owned(), "line 1 of the trace is malformed: "),
            (trace([event(1, 5, 1), "{\"i\":2".to_owned()]), "line 3 of the trace is malformed"),
            (trace([event(1, 5, 1), event(2, 4, 1)]), "event 2 is earlier"),
            (trace([event(1, u64::MAX, 1)]), "above the limit of 2^53"),
            (trace((1..=101).map(|number| event(number, 0, number))), "limit of 100 nodes"),
            (trace(["[".repeat(3 << 20)]), "line 2 is longer than the limit of 2"),
        ] {
            let error = check(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{cause}: {error}");
        }
    }

    fn event(id: u64, time: u64, node: u64) -> String {
        format!(r#"{{"i":{id},"t":{time},"n":"{node:x}","l":1,"k":"spawn"}}"#)
    }

    fn trace(lines: impl IntoIterator<Item = String>) -> String {
        [HEADER.to_owned()].into_iter().chain(lines).map(|line| line + "\n").collect()
    }
}
