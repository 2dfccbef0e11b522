//! A mend is trusted only after a longer search than the one that found the failure, because one cause seldom has one symptom.

use report::campaign::{Campaign, Kind};

/// How many times the seeds of the failed campaign must hold afterwards.
const SEEDS_FACTOR: u64 = 10;

/// A search of this length is enough, however many seeds found the failure.
const MINUTES_MAX: f64 = 15.0;

/// Whether a failure of this kind of campaign was mended, and too few seeds have held since.
pub fn is_due(kind: Kind, ledger: &[Campaign]) -> bool {
    ledger.iter().enumerate().any(|(at, failed)| {
        let is_mended = failed.kind == kind && !failed.failures.is_empty() && failed.open().count() == 0;
        is_mended && !is_followed_up(failed, &ledger[at + 1..])
    })
}

fn is_followed_up(failed: &Campaign, later: &[Campaign]) -> bool {
    // A campaign at the commit that failed cannot have run the mend.
    let clean = later.iter().filter(|it| {
        it.kind == failed.kind
            && it.protocol == failed.protocol
            && it.commit != failed.commit
            && it.failures.is_empty()
    });
    let seeds: u64 = clean.clone().map(|it| it.cases.count).sum();
    let minutes: f64 = clean.map(|it| it.real_minutes).sum();
    seeds >= SEEDS_FACTOR * failed.cases.count || minutes >= MINUTES_MAX
}

#[cfg(test)]
mod tests {
    use report::campaign::{Begun, Cases, Cause, Closure, Failed};

    use super::*;

    #[test]
    fn a_mend_needs_ten_times_the_seeds_or_fifteen_minutes_of_the_same_scenario() {
        let empty = Campaign::ended(Kind::Sim, &Begun::now());
        let line = |commit: &str, protocol: &str, count, real_minutes| Campaign {
            commit: commit.to_owned(),
            protocol: protocol.to_owned(),
            cases: Cases { from: 0, count },
            real_minutes,
            ..empty.clone()
        };
        let closed = Some(Closure { commit: "b".to_owned(), cause: Cause::Product });
        let failure = Failed { case: String::new(), promise: String::new(), replay: String::new(), closed };
        let failed = Campaign { failures: vec![failure], ..line("a", "archive", 500, 1.0) };
        let is_due_after =
            |later: &[Campaign]| is_due(Kind::Sim, &[std::slice::from_ref(&failed), later].concat());

        assert!(is_due_after(&[]));
        assert!(is_due_after(&[line("b", "archive", 4_999, 10.0)]));
        assert!(is_due_after(&[line("b", "raft", 5_000, 15.0)]));
        assert!(is_due_after(&[line("a", "archive", 5_000, 15.0)]));
        assert!(!is_due_after(&[line("b", "archive", 2_500, 5.0), line("c", "archive", 2_500, 5.0)]));
        assert!(!is_due_after(&[line("b", "archive", 600, 15.0)]));
        assert!(is_due(Kind::Sim, &[line("b", "archive", 5_000, 15.0), failed.clone()]));
        assert!(!is_due(Kind::Cluster, &[failed]));
    }
}
