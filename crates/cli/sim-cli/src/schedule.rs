//! Reads a fault schedule, and reports what in it cannot happen in the runs that it is used for.
//!
//! Such a line is a warning, because a shrunk schedule may name nodes that shrinking took away, and because the cluster's
//! size and the run's length vary with the seed. A schedule in which nothing at all can happen is refused: its run would
//! pass without having tested anything.

use std::path::Path;
use std::time::Duration;

use report::failure::Failure;
use report::{input, output};
use sim_consensus::compare::Scenario;
use sim_consensus::{
    ByzantineNode, Fault, MemberChange, Options, Request, Schedule, Setup, Shape, Target, Timed,
};
use types::{NodeId, Time};

/// Some twenty thousand faults.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// A `--baseline` run lasts as long as its schedule, and the simulator bounds the events of a run.
const BASELINE_END_MAX: Duration = Duration::from_secs(600);
/// Of a search, only the first seeds are checked.
const SEEDS_CHECKED_MAX: usize = 100;
/// Further warnings are only counted.
const WARNINGS_MAX: usize = 10;

/// A line of a schedule that is not carried out as written.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Problem {
    why: String,
    /// False if a part of the line still takes effect.
    is_skipped: bool,
}

/// Reads the file, or the scenario of that name if there is no such file.
///
/// # Errors
/// The file cannot be read, or is not a schedule.
pub fn read(path: &Path) -> Result<Schedule, Failure> {
    let scenario = path.to_str().and_then(|name| name.parse::<Scenario>().ok());
    if let Some(scenario) = scenario.filter(|_| !path.exists()) {
        return Ok(scenario.schedule());
    }
    let wrong = |why: &dyn std::fmt::Display| {
        Failure::new(format_args!("schedule {}: {why}", path.display()))
            .next("althing sim schedule SEED prints one to start from")
    };
    let text = input::read_text_file(path, FILE_BYTES_MAX).map_err(|error| wrong(&error))?;
    if text.trim().is_empty() {
        output::warning(format_args!("schedule {} is empty: no faults are injected", path.display()));
    }
    text.parse().map_err(|error: sim_consensus::ScheduleError| wrong(&error))
}

/// Warns about each line of `options.schedule` that cannot happen with one of these seeds.
///
/// # Errors
/// No line can happen with any of them, or the run would be too long.
pub fn check(options: &Options, seeds: impl Iterator<Item = u64>) -> Result<(), Failure> {
    let Some(schedule) = &options.schedule else { return Ok(()) };
    if options.baseline && schedule.end() > Time(0) + BASELINE_END_MAX {
        return Err(Failure::new(format_args!(
            "with --baseline, a schedule must end within the limit of {BASELINE_END_MAX:?}"
        )));
    }
    let seeds: Vec<u64> = seeds.take(SEEDS_CHECKED_MAX).collect();
    let (warnings, is_all_skipped) = review(options, schedule, &seeds);
    warnings.iter().take(WARNINGS_MAX).for_each(output::warning);
    if warnings.len() > WARNINGS_MAX {
        output::warning(format_args!("and {} more lines of the schedule", warnings.len() - WARNINGS_MAX));
    }
    if is_all_skipped {
        return Err(Failure::new("no fault in the schedule can happen").next(
            "correct it; --nodes N sets the cluster's size, and with --baseline a run lasts as long \
             as its schedule",
        ));
    }
    Ok(())
}

/// Returns a warning for each line with a problem, and whether every line is skipped with every seed.
fn review(options: &Options, schedule: &Schedule, seeds: &[u64]) -> (Vec<String>, bool) {
    let lines = schedule
        .byzantine_nodes
        .iter()
        .map(ByzantineNode::to_string)
        .chain(schedule.faults.iter().map(Timed::to_string));
    let mut found: Vec<(String, Vec<(u64, Problem)>)> = lines.map(|line| (line, Vec::new())).collect();
    for seed in seeds {
        // A seed's own faults may fall after the end of its run. Handing them back unchanged is no mistake.
        let generated =
            if seeds.len() == 1 { sim_consensus::schedule_of(options, *seed).faults } else { Vec::new() };
        let run = Run::new(options, schedule, *seed);
        let of_byzantine = schedule
            .byzantine_nodes
            .iter()
            .enumerate()
            .map(|(index, liar)| run.byzantine_problem(index, liar));
        let of_faults =
            schedule.faults.iter().map(|timed| run.problem(timed).filter(|_| !generated.contains(timed)));
        for ((_, problems), problem) in found.iter_mut().zip(of_byzantine.chain(of_faults)) {
            problems.extend(problem.map(|problem| (*seed, problem)));
        }
    }
    let is_never_run = |(_, problems): &(String, Vec<(u64, Problem)>)| {
        problems.iter().filter(|(_, problem)| problem.is_skipped).count() == seeds.len()
    };
    let warning = |(line, problems): &(String, Vec<(u64, Problem)>)| {
        let (seed, Problem { why, is_skipped }) = problems.first()?;
        let verdict = if *is_skipped { "cannot happen" } else { "cannot happen as written" };
        let which = match seeds.len() {
            1 => String::new(),
            checked => format!(" with {} of the first {checked} seeds, such as {seed}", problems.len()),
        };
        Some(format!("`{line}` {verdict}{which}: {why}"))
    };
    (found.iter().filter_map(warning).collect(), !found.is_empty() && found.iter().all(is_never_run))
}

/// What is fixed about one run before it starts.
struct Run<'a> {
    options: &'a Options,
    setup: Setup,
    /// The Byzantine nodes that the simulator plays, by their position in the schedule.
    liars: Vec<(usize, NodeId)>,
}

impl<'a> Run<'a> {
    fn new(options: &'a Options, schedule: &Schedule, seed: u64) -> Run<'a> {
        let setup = Setup::draw(seed, options);
        let byzantine_max = options.protocol.capabilities().fault.byzantine_max(setup.nodes) as usize;
        let liars = schedule.byzantine_nodes.iter().map(|liar| liar.who).enumerate();
        let liars = liars.filter(|(_, who)| (1..=setup.nodes).contains(&who.0)).take(byzantine_max).collect();
        Run { options, setup, liars }
    }

    fn byzantine_problem(&self, index: usize, liar: &ByzantineNode) -> Option<Problem> {
        let (protocol, nodes) = (self.options.protocol, self.setup.nodes);
        if !(1..=nodes).contains(&liar.who.0) {
            return skipped(format!("only the initial members n1 to n{nodes} can be Byzantine"));
        }
        if self.liars.iter().any(|(played, _)| *played == index) {
            return None;
        }
        skipped(format!("{protocol} with {nodes} nodes tolerates {} Byzantine members", self.liars.len()))
    }

    fn problem(&self, Timed { at, fault, .. }: &Timed) -> Option<Problem> {
        if at.since(Time(0)) >= self.setup.fault_phase {
            return skipped(format!("faults end at {:?} in this run", self.setup.fault_phase));
        }
        match fault {
            Fault::Member { .. } if self.options.protocol.capabilities().reconfigure.is_empty() => {
                skipped(format!("{} cannot change its members", self.options.protocol))
            }
            // The request is made even for a node that is not there.
            Fault::Member { who: Target::Node(node), change: MemberChange::Replace(old) } => {
                self.absence(*node).or_else(|| self.absence(*old)).and_then(partly)
            }
            Fault::Member { who: Target::Node(node), .. } => self.absence(*node).and_then(partly),
            Fault::Transfer { to: Target::Node(node) } => self.unknown(*node).and_then(partly),
            Fault::Transfer { .. } => None,
            Fault::Operator { .. } => skipped(format!("{} has no operator", self.options.protocol)),
            Fault::Request { request: request @ (Request::Lock { .. } | Request::Saga { .. }), .. } => {
                skipped(format!("{} has no `{}` request", self.options.protocol, request.kind()))
            }
            Fault::Cut { shape }
            | Fault::Drop { shape, .. }
            | Fault::Clog { shape }
            | Fault::Storm { shape, .. }
            | Fault::Reset { shape } => self.shape_problem(shape),
            Fault::Crash { who, .. }
            | Fault::Wipe { who }
            | Fault::Disk { who, .. }
            | Fault::Pause { who }
            | Fault::Poison { who }
            | Fault::SlowCpu { who, .. }
            | Fault::SlowDisk { who, .. }
            | Fault::SlowApply { who, .. }
            | Fault::Member { who, .. }
            | Fault::Drift { who, .. }
            | Fault::Suspend { who }
            | Fault::Timeout { who }
            | Fault::Request { who, .. }
            | Fault::Strobe { who, .. }
            | Fault::Clock { who, .. } => self.target_problem(*who),
        }
    }

    fn target_problem(&self, target: Target) -> Option<Problem> {
        match target {
            Target::Node(node) => self.absence(node).and_then(skipped),
            Target::Follower if self.node_count() == 1 => skipped("a single node has no follower".to_owned()),
            Target::Follower | Target::Leader | Target::All => None,
        }
    }

    fn shape_problem(&self, shape: &Shape) -> Option<Problem> {
        let named: Vec<NodeId> = match shape {
            Shape::Around { who: Target::Node(node), .. } | Shape::AllBut { who: Target::Node(node) } => {
                if let Some(why) = self.absence(*node) {
                    return skipped(why);
                }
                Vec::new()
            }
            Shape::Groups(groups) => groups.iter().flatten().copied().collect(),
            Shape::OneWay { from, to } => from.union(to).copied().collect(),
            Shape::All | Shape::Around { .. } | Shape::AllBut { .. } => Vec::new(),
        };
        let unknown = named.into_iter().find_map(|node| self.unknown(node));
        let mut honest = self.setup.ids();
        honest.retain(|node| !self.is_byzantine(*node));
        // Which node leads or follows makes no difference to whether there are links.
        let resolve = |target| match target {
            Target::All => honest.clone(),
            Target::Node(node) => vec![node],
            Target::Leader | Target::Follower => honest.first().copied().into_iter().collect(),
        };
        if shape.links(&honest, resolve).is_empty() {
            return skipped(
                unknown.unwrap_or_else(|| "it names no link between two nodes of this run".to_owned()),
            );
        }
        unknown.and_then(partly)
    }

    /// Why faults do not reach this node.
    fn absence(&self, node: NodeId) -> Option<String> {
        let liar = self
            .is_byzantine(node)
            .then(|| format!("n{} is Byzantine, and faults affect only honest nodes", node.0));
        liar.or_else(|| self.unknown(node))
    }

    fn unknown(&self, node: NodeId) -> Option<String> {
        let last = self.node_count();
        (!(1..=last).contains(&node.0))
            .then(|| format!("there is no node n{}; this run has n1 to n{last}", node.0))
    }

    fn is_byzantine(&self, node: NodeId) -> bool {
        self.liars.iter().any(|(_, liar)| *liar == node)
    }

    fn node_count(&self) -> u64 {
        self.setup.nodes + self.setup.spares
    }
}

fn skipped(why: String) -> Option<Problem> {
    Some(Problem { why, is_skipped: true })
}

fn partly(why: String) -> Option<Problem> {
    Some(Problem { why, is_skipped: false })
}

#[cfg(test)]
mod tests {
    use sim_consensus::ProtocolName::{self, Pbft, Raft};

    use super::*;

    #[test]
    fn a_schedule_in_which_nothing_can_happen_is_refused_with_the_cause() {
        for (protocol, text, cause) in [
            (Raft, "at 1s for 1s crash n9", "there is no node n9"),
            (Raft, "at 1s for 1s cut n0>", "there is no node n0"),
            (Raft, "at 1s for 1s cut n1>n1", "names no link"),
            (Raft, "at 9999s for 1s crash n1", "faults end at"),
            (Raft, "liar n2 forged=1%", "raft with 4 nodes tolerates 0 Byzantine"),
            (Pbft, "liar n5 forged=1%", "only the initial members n1 to n4"),
            (Pbft, "at 1s for 1s member n1 do=remove", "pbft cannot change its members"),
        ] {
            let (warnings, is_refused) = reviewed(protocol, text, &[3]);
            assert!(is_refused && warnings[0].contains(cause), "{text}: {warnings:?}");
        }
    }

    #[test]
    fn a_line_that_cannot_happen_among_others_is_a_warning() {
        for (protocol, text, cause) in [
            (
                Raft,
                "at 1s for 1s crash n1\nat 2s for 1s pause n9",
                "`at 2000ms for 1000ms pause n9` cannot happen: ",
            ),
            (Raft, "at 1s for 1s cut n1|n2,n9", "cannot happen as written: there is no node n9"),
            (Pbft, "liar n2\nat 1s for 1s crash n2", "n2 is Byzantine"),
            (Pbft, "liar n2\nliar n3", "tolerates 1 Byzantine"),
        ] {
            let (warnings, is_refused) = reviewed(protocol, text, &[3]);
            assert!(
                !is_refused && warnings.len() == 1 && warnings[0].contains(cause),
                "{text}: {warnings:?}"
            );
        }
    }

    #[test]
    fn a_search_says_how_many_of_its_seeds_skip_a_line() {
        let (warnings, is_refused) = reviewed(Raft, "at 7s for 1s crash n1", &Vec::from_iter(0..20));
        assert!(!is_refused && warnings[0].contains("of the first 20 seeds"), "{warnings:?}");
    }

    #[test]
    fn what_the_simulator_prints_or_ships_raises_no_warning() {
        let is_accepted =
            |options: &Options, schedule, seed| review(options, &schedule, &[seed]) == (Vec::new(), false);
        for (seed, protocol) in (0..100).zip([Raft, Pbft].into_iter().cycle()) {
            let options = Options { protocol, ..Options::default() };
            assert!(is_accepted(&options, sim_consensus::schedule_of(&options, seed), seed), "seed {seed}");
        }
        for scenario in Scenario::ALL {
            assert!(is_accepted(&scenario.options(Raft), scenario.schedule(), 0), "{scenario}");
        }
    }

    fn reviewed(protocol: ProtocolName, text: &str, seeds: &[u64]) -> (Vec<String>, bool) {
        review(&Options { protocol, nodes: Some(4), ..Options::default() }, &text.parse().unwrap(), seeds)
    }
}
