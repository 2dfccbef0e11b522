//! `althing sim explore`: every order of events in a small cluster (`sim_consensus::explore`).

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use report::campaign::{Begun, Campaign, Cases, Failed, Kind};
use sim_consensus::explore::{Bounds, Explored, Path, Progress};
use sim_consensus::{Options, ProtocolName};

use super::interrupt;
use super::ledger::LedgerArgs;
use report::failure::{self, Failure, Outcome};
use report::output::{self, bad};
use report::table::{Cell, Table};

/// The largest file for `--path`.
const PATH_BYTES_MAX: u64 = 1 << 20;

/// `althing sim explore`.
#[derive(Clone, Debug, Args)]
pub struct ExploreArgs {
    /// The consensus protocol
    #[arg(long, value_name = "NAME", default_value_t)]
    protocol: ProtocolName,
    /// Number of nodes [default: the fewest that tolerate one fault]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=7))]
    nodes: Option<u8>,
    /// The highest term (epoch) that a node may enter
    #[arg(long, value_name = "N", default_value_t = Bounds::default().terms)]
    terms: u64,
    /// Number of commands that clients propose
    #[arg(long, value_name = "N", default_value_t = Bounds::default().proposals)]
    proposals: u8,
    /// Number of linearizable reads
    #[arg(long, value_name = "N", default_value_t = Bounds::default().reads)]
    reads: u8,
    /// Number of timer expirations and clock advances
    #[arg(long, value_name = "N", default_value_t = Bounds::default().timers)]
    timers: u8,
    /// Number of crashes
    #[arg(long, value_name = "N", default_value_t = Bounds::default().crashes)]
    crashes: u8,
    /// Number of duplicated messages; any message may be lost
    #[arg(long, value_name = "N", default_value_t = Bounds::default().duplicates)]
    duplicates: u8,
    /// Stop after this many states; each uses about 100 bytes
    #[arg(long, value_name = "N", default_value_t = Bounds::default().states_max)]
    states_max: u64,
    /// Replay only this path, as written after an invariant violation
    #[arg(long, value_name = "FILE")]
    path: Option<PathBuf>,
    /// Where the results are recorded.
    #[command(flatten)]
    ledger: LedgerArgs,
}

/// Explores, or walks one path. Succeeds if no invariant is violated.
///
/// # Errors
/// A path that cannot be read, or makes no sense.
pub fn run(args: &ExploreArgs, json: bool) -> Outcome {
    let options = Options { protocol: args.protocol, ..Options::default() };
    let bounds = args.bounds();
    // A core that panics is a finding; the default hook would print it in the middle.
    std::panic::set_hook(Box::new(|_| {}));
    if let Some(path) = &args.path {
        return walk(&bounds, &options, path);
    }
    let begun = Begun::now();
    let bar = ProgressBar::new_spinner();
    let stop = interrupt::flag();
    let explored = sim_consensus::explore::explore(&bounds, &options, &mut |progress| {
        let Progress { states, depth, .. } = progress;
        bar.set_message(format!("{states} states, depth {depth}, {:.0} s", begun.elapsed().as_secs_f64()));
        bar.tick();
        !stop.load(Ordering::Relaxed)
    });
    bar.finish_and_clear();
    let campaign = campaign(args, &explored, &begun);
    if json {
        output::json(&as_json(&campaign, &explored))?;
    } else {
        output::line(summary(&explored, begun.elapsed()))?;
        if let Some((broken, path)) = &explored.violation {
            output::line(format_args!("\n{path}\n{}: {broken}", bad("FAILED")))?;
            output::line(format_args!("replay: {}", args.replay_line(&args.path_file())))?;
        }
    }
    args.ledger.append(&campaign)?;
    let Some((_, path)) = &explored.violation else { return Ok(()) };
    args.save(path)?;
    failure::verdict(false)
}

impl ExploreArgs {
    fn bounds(&self) -> Bounds {
        let Self { terms, proposals, reads, timers, crashes, duplicates, states_max, .. } = *self;
        let nodes = self.nodes.unwrap_or_else(|| Bounds::nodes_of(self.protocol));
        Bounds { nodes, terms, proposals, reads, timers, crashes, duplicates, states_max }
    }

    /// Where the path to an invariant violation is left.
    fn path_file(&self) -> PathBuf {
        PathBuf::from(format!("{}-explored.path", self.protocol))
    }

    /// Writes the path down for `--path`.
    fn save(&self, path: &Path) -> Result<(), Failure> {
        let file = self.path_file();
        let text: String = path.steps.iter().map(|step| format!("{step}\n")).collect();
        std::fs::write(&file, text)
            .map_err(|error| Failure::new(format_args!("cannot write {}: {error}", file.display())))
    }

    /// The command that walks a path in the same cluster.
    fn replay_line(&self, path: &std::path::Path) -> String {
        let Self { protocol, .. } = self;
        let Bounds { nodes, terms, proposals, reads, timers, crashes, duplicates, .. } = self.bounds();
        format!(
            "althing sim explore --protocol {protocol} --nodes {nodes} --terms {terms} --proposals {proposals} \
             --reads {reads} --timers {timers} --crashes {crashes} --duplicates {duplicates} --path {}",
            path.display()
        )
    }
}

fn campaign(args: &ExploreArgs, explored: &Explored, begun: &Begun) -> Campaign {
    let failures = explored.violation.iter().map(|(broken, path)| Failed {
        case: format!("{} steps", path.steps.len()),
        promise: broken.check.to_owned(),
        replay: args.replay_line(&args.path_file()),
        closed: None,
    });
    Campaign {
        cases: Cases { from: 0, count: explored.progress.states },
        failures: failures.collect(),
        promises: sim_consensus::explore::PROMISES.map(str::to_owned).into(),
        protocol: args.protocol.to_string(),
        ..Campaign::ended(Kind::Explore, begun)
    }
}

fn as_json(campaign: &Campaign, explored: &Explored) -> serde_json::Value {
    let Progress { transitions, depth, nodes, messages, .. } = explored.progress;
    let mut whole = serde_json::json!(campaign);
    whole["explored"] = serde_json::json!({
        "transitions": transitions,
        "depth": depth,
        "states_of_single_nodes": nodes,
        "messages": messages,
        "exhausted": explored.exhausted,
    });
    whole
}

fn walk(bounds: &Bounds, options: &Options, path: &std::path::Path) -> Outcome {
    let wrong = |why: &dyn std::fmt::Display| {
        Failure::new(format_args!("{}: {why}", path.display()))
            .next("lines such as `timer n1` and `deliver m2`")
    };
    let text = report::input::read_text_file(path, PATH_BYTES_MAX).map_err(|error| wrong(&error))?;
    let (path, broken) =
        sim_consensus::explore::walk(bounds, options, &text).map_err(|error| wrong(&error))?;
    if path.steps.is_empty() {
        output::warning("the path has no steps");
    }
    output::line(path)?;
    match broken {
        None => Ok(()),
        Some(broken) => {
            output::line(format_args!("{}: {broken}", bad("FAILED")))?;
            failure::verdict(false)
        }
    }
}

fn summary(explored: &Explored, elapsed: Duration) -> String {
    let Progress { states, transitions, depth, nodes, messages } = explored.progress;
    let seconds = elapsed.as_secs_f64();
    let mut rows = Table::new(&["explored", "count"]);
    let mut row = |name: &str, value: String| {
        rows.add_row([name.to_owned(), value]);
    };
    row("states", format!("{states} in {seconds:.1} s"));
    row("states per second", format!("{:.0}", states as f64 / seconds));
    row("transitions", transitions.to_string());
    row("depth", depth.to_string());
    row("single-node states", nodes.to_string());
    row("messages", messages.to_string());
    row("search complete", if explored.exhausted { "yes" } else { "no" }.to_owned());
    let broken = explored.violation.as_ref().map(|(broken, _)| broken.check);
    rows.add_row([
        Cell::new("invariant violations"),
        Cell::verdict(broken.unwrap_or("none"), broken.is_none()),
    ]);
    rows.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        explore: ExploreArgs,
    }

    #[test]
    fn the_line_that_walks_a_path_names_the_same_world() {
        let flags = Flags::parse_from(["explore", "--terms", "1", "--timers", "3", "--reads", "2"]);
        let line = flags.explore.replay_line(std::path::Path::new("a.path"));
        let words = line.split_whitespace().skip(2);
        assert_eq!(Flags::parse_from(words).explore.bounds(), flags.explore.bounds());
    }
}
