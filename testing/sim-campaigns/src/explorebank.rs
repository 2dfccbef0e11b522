//! Plants bugs of the bank in small clusters, explores each and prints how many states it took to find it; exits with 1 if
//! one is not found: `explorebank [NAME]`.

use sim_consensus::bugbank::{Bug, caught_by};
use sim_consensus::explore::{Bounds, explore};

fn main() {
    let wanted = std::env::args().nth(1).unwrap_or_default();
    // A core that asserts is a catch like any other, and needs no backtrace.
    std::panic::set_hook(Box::new(|_| {}));
    println!("| bug | bounds | states | steps | broken promise |\n|---|---|---|---|---|");
    let rows = rows().into_iter().filter(|(name, _)| name.contains(wanted.as_str()));
    let missed = rows.filter(|(name, bounds)| !print(name, bounds)).count();
    std::process::exit(i32::from(missed > 0));
}

/// Each bug and a cluster that is large enough for it.
fn rows() -> Vec<(&'static str, Bounds)> {
    let election = Bounds { terms: 1, proposals: 0, timers: 1, crashes: 0, ..Bounds::default() };
    let two_candidates = Bounds { timers: 2, crashes: 1, ..election.clone() };
    let two_leaders = Bounds { terms: 2, timers: 2, ..election.clone() };
    vec![
        ("Replica(AcksBeforeDurable)", election.clone()),
        ("Replica(CountsUnsynced)", election.clone()),
        ("Driver(EarlySends)", election.clone()),
        ("Driver(EarlyEvents)", election.clone()),
        ("Replica(AnswersBeforeMeta)", two_candidates.clone()),
        ("Raft(ForgetsVote)", two_candidates),
        ("Replica(CommitsOldTerms)", two_leaders.clone()),
        ("Replica(AcksGap)", two_leaders.clone()),
        ("Replica(OldAppendTruncates)", Bounds { proposals: 2, ..election }),
        ("Replica(ReadsBeforeOwnCommit)", Bounds { reads: 1, ..two_leaders }),
    ]
}

fn print(name: &str, bounds: &Bounds) -> bool {
    let options = Bug::named(name).expect("a bug of the bank").options();
    let explored = explore(bounds, &options, &mut |_| true);
    let Bounds { terms, proposals, reads, timers, crashes, .. } = bounds;
    let (steps, check) = match &explored.violation {
        Some((broken, path)) => (path.steps.len().to_string(), caught_by(broken)),
        None => ("–".to_owned(), "not found".to_owned()),
    };
    let states = explored.progress.states;
    println!(
        "| {name} | terms {terms}, proposals {proposals}, reads {reads}, timers {timers}, crashes {crashes} | \
             {states} | {steps} | {check} |"
    );
    explored.violation.is_some()
}
