//! `althing sim shrink`: minimises the fault schedule of a failing seed.

use std::path::PathBuf;

use clap::Args;
use indicatif::ProgressBar;
use sim_consensus::{Schedule, Shrunk, Tried};

use crate::subject::{Subject, SubjectArgs};
use report::escape::shell_word;
use report::failure::{Failure, Outcome};
use report::output;

/// `althing sim shrink`.
#[derive(Clone, Debug, Args)]
pub struct ShrinkArgs {
    /// What to simulate.
    #[command(flatten)]
    subject: SubjectArgs,
    /// The failing seed
    #[arg(long, value_name = "SEED")]
    seed: u64,
    /// Where to write the schedule [default: PROTOCOL-seed-SEED.weather]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    /// Stop after this many runs
    #[arg(long, value_name = "N", default_value_t = 2_000)]
    runs: u64,
}

/// Shrinks, writes the schedule and prints the command that runs it.
///
/// # Errors
/// The seed does not fail, or the schedule cannot be written.
pub fn run(args: &ShrinkArgs) -> Outcome {
    let subject = args.subject.resolve(args.seed..=args.seed)?;
    let default_path = || PathBuf::from(format!("{}-seed-{}.weather", args.subject.protocol, args.seed));
    let path = args.out.clone().unwrap_or_else(default_path);
    // Most candidates fail, and a core that panics is no news.
    std::panic::set_hook(Box::new(|_| {}));
    let bar = ProgressBar::new_spinner();
    let minimal = args.shrink(&subject, shell_word(path.display()), &mut |tried| show(tried, &bar));
    bar.finish_and_clear();
    let Minimal { schedule, violation, replay, runs } = minimal.ok_or_else(|| {
        Failure::new(format_args!("seed {} breaks no promise", args.seed))
            .next("althing sim --seeds N finds seeds that fail, if there are any")
    })?;
    let schedule = schedule.as_ref().map(ToString::to_string).unwrap_or_default();
    std::fs::write(&path, &schedule).map_err(|error| {
        Failure::new(format_args!("cannot write {}: {error}", path.display()))
            .next("use --out with a writable file")
    })?;
    output::line(format_args!("{runs} runs\n\n{schedule}\n{violation}"))?;
    output::line(format_args!("replay: {replay}"))?;
    Ok(())
}

/// The smallest failing run of either simulator.
struct Minimal {
    schedule: Option<Schedule>,
    violation: String,
    replay: String,
    runs: u64,
}

impl ShrinkArgs {
    /// Returns `None` if the seed does not fail. `file` is what the replay line calls the schedule.
    fn shrink(&self, subject: &Subject, file: String, watch: &mut dyn FnMut(&Tried)) -> Option<Minimal> {
        Some(match subject {
            Subject::Consensus(options) => {
                let Shrunk { mut options, failure, runs } =
                    sim_consensus::shrink(options, self.seed, self.runs, watch).ok()?;
                options.schedule_file = Some(file);
                let replay = options.replay_line(self.seed);
                Minimal { schedule: options.schedule, violation: failure.broken.to_string(), replay, runs }
            }
            Subject::Algorithm(options) => {
                let sim_algorithms::Shrunk { mut options, failure, runs } =
                    sim_algorithms::shrink(options, self.seed, self.runs, watch)?;
                options.schedule_file = Some(file);
                let replay = options.replay_line(self.seed);
                Minimal { schedule: options.schedule, violation: failure.violation.to_string(), replay, runs }
            }
        })
    }
}

/// Progress, and a line for everything that helped.
fn show(tried: &Tried, bar: &ProgressBar) {
    let Tried { runs, what, kept, faults } = tried;
    bar.set_message(format!("{runs} runs, {faults} faults left, trying {what}"));
    bar.tick();
    if *kept {
        bar.suspend(|| eprintln!("{runs:>5}  {faults:>3} faults left: {what}"));
    }
}
