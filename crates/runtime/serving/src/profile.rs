//! A CPU profile of this process, in the format that `go tool pprof` reads.
//!
//! A timer interrupts the process a hundred times a second of processor time; what was being done then is counted.
//!
//! # Source
//! The messages are those of `profile.proto` in google/pprof, as far as they are used.

use std::collections::HashMap;
use std::io::{self, Write};
use std::time::Duration;

use flate2::{Compression, write::GzEncoder};
use pprof::{Frames, ProfilerGuardBuilder, Report};
use prost::Message;

use crate::routes::Pending;

/// Samples a second of processor time.
const FREQUENCY: i32 = 100;
/// Code that must not be interrupted while it looks at the stack itself.
const UNINTERRUPTED: [&str; 4] = ["libc", "libgcc", "pthread", "vdso"];

#[derive(Clone, PartialEq, Message)]
struct Profile {
    #[prost(message, repeated, tag = "1")]
    sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    sample: Vec<Sample>,
    #[prost(message, repeated, tag = "4")]
    location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    string_table: Vec<String>,
    #[prost(int64, tag = "10")]
    duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    period: i64,
}

/// Both are places in the string table; so are all names below.
#[derive(Clone, Copy, PartialEq, Message)]
struct ValueType {
    #[prost(int64, tag = "1")]
    r#type: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

#[derive(Clone, PartialEq, Message)]
struct Sample {
    /// The innermost call first.
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    value: Vec<i64>,
}

#[derive(Clone, PartialEq, Message)]
struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

/// Samples the process for `seconds`, and returns the gzipped profile. Only one can be taken at a time.
pub fn take(seconds: u64) -> Pending<'static, Result<Vec<u8>, String>> {
    Box::pin(async move {
        let profiler = ProfilerGuardBuilder::default().frequency(FREQUENCY).blocklist(&UNINTERRUPTED).build();
        let profiler = profiler.map_err(|error| error.to_string())?;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        // Names are looked up in the program's own file, which takes a while.
        let written = supervisor::spawn_blocking(move || {
            let report = profiler.report().build().map_err(|error| error.to_string())?;
            compressed(&Writer::write(&report, seconds).encode_to_vec()).map_err(|error| error.to_string())
        });
        written.await.map_err(|_| "the server stops".to_owned())?
    })
}

fn compressed(bytes: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(bytes)?;
    encoder.finish()
}

/// Gives numbers to what has been named before.
#[derive(Default)]
struct Writer {
    profile: Profile,
    strings: HashMap<String, i64>,
    functions: HashMap<(i64, i64), u64>,
    locations: HashMap<(u64, i64), u64>,
}

impl Writer {
    fn write(report: &Report, seconds: u64) -> Profile {
        let mut writer = Writer::default();
        writer.string(""); // place 0 is always empty
        let count = ValueType { r#type: writer.string("samples"), unit: writer.string("count") };
        let time = ValueType { r#type: writer.string("cpu"), unit: writer.string("nanoseconds") };
        let period = 1_000_000_000 / i64::from(FREQUENCY);
        writer.profile.sample_type = vec![count, time];
        writer.profile.period_type = Some(time);
        writer.profile.period = period;
        writer.profile.duration_nanos = i64::try_from(seconds).unwrap_or(0) * 1_000_000_000;
        for (frames, count) in &report.data {
            let count = i64::try_from(*count).unwrap_or(i64::MAX);
            let location_id = writer.stack(frames);
            writer
                .profile
                .sample
                .push(Sample { location_id, value: vec![count, count.saturating_mul(period)] });
        }
        writer.profile
    }

    /// The outermost is the thread's name.
    fn stack(&mut self, frames: &Frames) -> Vec<u64> {
        let symbols = frames.frames.iter().flatten();
        let mut stack: Vec<u64> = symbols
            .map(|symbol| self.location(&symbol.name(), &symbol.filename(), i64::from(symbol.lineno())))
            .collect();
        stack.push(self.location(&frames.thread_name_or_id(), "", 0));
        stack
    }

    fn location(&mut self, name: &str, filename: &str, line: i64) -> u64 {
        let key = (self.string(name), self.string(filename));
        let next = self.functions.len() as u64 + 1;
        let function_id = *self.functions.entry(key).or_insert(next);
        if function_id == next {
            self.profile.function.push(Function { id: next, name: key.0, filename: key.1 });
        }
        let next = self.locations.len() as u64 + 1;
        let id = *self.locations.entry((function_id, line)).or_insert(next);
        if id == next {
            self.profile.location.push(Location { id, line: vec![Line { function_id, line }] });
        }
        id
    }

    fn string(&mut self, text: &str) -> i64 {
        if let Some(place) = self.strings.get(text) {
            return *place;
        }
        let place = self.profile.string_table.len() as i64;
        self.strings.insert(text.to_owned(), place);
        self.profile.string_table.push(text.to_owned());
        place
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[sim_test::test(multi_thread, real)] // A profiler needs signals and CPU time.
    async fn a_profile_names_what_was_busy() {
        let stop = Arc::new(AtomicBool::new(false));
        let busy = std::thread::Builder::new().name("busy".into()).spawn({
            let stop = stop.clone();
            move || while !stop.load(Ordering::Relaxed) {}
        });
        let taken = take(1).await.unwrap();
        stop.store(true, Ordering::Relaxed);
        busy.unwrap().join().unwrap();
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(&taken[..]).read_to_end(&mut bytes).unwrap();
        let profile = Profile::decode(&bytes[..]).unwrap();
        assert!(profile.string_table.iter().any(|text| text == "busy"), "{:?}", profile.string_table);
        let places = profile.string_table.len() as i64;
        assert!(profile.function.iter().all(|function| function.name < places));
        let known = |id: &u64| profile.location.iter().any(|location| location.id == *id);
        assert!(profile.sample.iter().all(|sample| sample.location_id.iter().all(known)));
    }
}
