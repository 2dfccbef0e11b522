//! One run whose trace stays in memory, for `althing demo`.

use clap::Parser;
use event_schema::{Event, Reader};
use report::failure::Failure;
use sim_consensus::Schedule;

use crate::replay::record_to;
pub use crate::subject::Subject;
use crate::subject::SubjectArgs;

/// What `althing sim --seed N --trace-state` would run.
pub struct TracedRun {
    /// The simulator's options.
    pub subject: Subject,
    seed: u64,
}

#[derive(Parser)]
#[command(no_binary_name = true)]
struct Flags {
    #[command(flatten)]
    subject: SubjectArgs,
    #[arg(long)]
    seed: u64,
}

impl TracedRun {
    /// Takes flags of `althing sim`.
    ///
    /// # Errors
    /// A flag is unknown, or does not fit the protocol.
    pub fn new(flags: &[String], schedule: Schedule) -> Result<TracedRun, Failure> {
        let Flags { subject, seed } = Flags::try_parse_from(flags).map_err(Failure::new)?;
        let mut subject = subject.resolve(seed..=seed)?;
        match &mut subject {
            Subject::Consensus(options) => (options.schedule, options.trace_state) = (Some(schedule), true),
            Subject::Algorithm(options) => (options.schedule, options.trace_state) = (Some(schedule), true),
        }
        Ok(TracedRun { subject, seed })
    }

    /// Runs it. If an invariant is violated, an event says so.
    ///
    /// # Errors
    /// The trace cannot be encoded or decoded.
    pub fn events(&self) -> Result<Vec<Event>, Failure> {
        let seed = self.seed;
        let build = env!("CARGO_PKG_VERSION");
        let header = match &self.subject {
            Subject::Consensus(options) => sim_consensus::trace_header(options, seed, build),
            Subject::Algorithm(options) => sim_algorithms::trace_header(options, seed, build),
        };
        let run = |recorder| match &self.subject {
            Subject::Consensus(options) => drop(sim_consensus::run_recorded(options, seed, recorder)),
            Subject::Algorithm(options) => drop(sim_algorithms::run(options, seed, recorder)),
        };
        let ((), sink) = record_to(&header, Vec::new(), run).map_err(Failure::new)?;
        let trace = sink.writer();
        Reader::new(trace.as_slice()).and_then(Iterator::collect).map_err(Failure::new)
    }
}
