//! Judges each service by the five criteria of Stable. A result counts only while the code that its row guards is unchanged.

pub mod sections;
mod services;

use report::campaign::{Campaign, Kind};

use self::services::DIRECTED_RUNS;
pub use self::services::{CLIENT_FAULTS, SERVICES, Service};
use super::coverage::Coverage;
use super::follow_up;
use super::results::{Record, Results};
use super::seeds::{self, Shortfall};

/// The figure of a check of overload: the rate of answered requests, in per cent of the rate without overload.
pub const USEFUL_PERCENT: &str = "useful_percent";

/// The part whose record sums up the campaigns of fresh seeds on this code.
const CAMPAIGNS: &str = "cluster";

/// The campaigns that every service needs besides: the part, its lines in the ledger, and its name in the table.
const SHARED_CAMPAIGNS: [(&str, Kind, &str); 2] =
    [("sim", Kind::Sim, "protocol simulation"), ("nemesis", Kind::Nemesis, "faults of real processes")];

/// How the marks of the driver begin, on which every service runs.
const DRIVER_MARKS: &str = "node:";

/// The results that are of the checked-out code.
struct Release<'a> {
    results: &'a Results,
    ledger: &'a [Campaign],
    /// Of the fresh seeds alone.
    fresh: Coverage,
    /// Also of the directed runs, which count only for marks.
    reached: Coverage,
    /// A seed mixes services, so its failure counts against all of them.
    has_failing_seed: bool,
}

/// Why a criterion is not met.
#[derive(Debug, PartialEq)]
enum Gap {
    /// There is no such check.
    Missing(&'static str),
    NotRun(&'static str),
    Failed(&'static str),
    /// A failure was mended, and too few seeds have run since.
    FollowUp(&'static str),
    Seeds(Vec<Shortfall>),
    Marks {
        missed: usize,
        all: usize,
    },
    KnownFault(&'static str),
}

/// Whether a criterion depends on this row of the table of checks.
pub fn needs(row: &str) -> bool {
    rows().any(|name| name == row)
}

fn rows() -> impl Iterator<Item = &'static str> {
    let of_services =
        SERVICES.iter().flat_map(|it| it.comparisons.iter().chain(it.limits).chain(it.browser_tests));
    of_services.copied().chain([DIRECTED_RUNS, CLIENT_FAULTS])
}

impl<'a> Release<'a> {
    fn new(results: &'a Results, ledger: &'a [Campaign]) -> Release<'a> {
        let mut release = Release {
            results,
            ledger,
            fresh: Coverage::default(),
            reached: Coverage::default(),
            // The ledger knows whether a campaign's failure has been mended.
            has_failing_seed: has_open_failure(Kind::Cluster, ledger),
        };
        if let Some(record) = release.record(CAMPAIGNS) {
            release.fresh.add(&record.outcome.coverage);
            release.reached.add(&record.outcome.coverage);
        }
        if let Some(record) = release.record(DIRECTED_RUNS) {
            release.reached.add(&record.outcome.coverage);
            release.has_failing_seed |= !record.outcome.has_passed;
        }
        release
    }

    /// A record of `sim` for which some protocols ran at an earlier commit is not whole, and does not count.
    fn record(&self, part: &str) -> Option<&'a Record> {
        self.results.0.get(part).filter(|record| !record.is_expired && record.earlier.is_empty())
    }

    fn has_passed(&self, part: &str) -> Option<bool> {
        Some(self.record(part)?.outcome.has_passed)
    }

    /// A service without any is Stable.
    fn gaps(&self, service: &Service) -> Vec<Gap> {
        let has_passed_overload = |row: &str| match self.has_passed(row)? {
            true => self.useful_percent(row).map(|_| true),
            false => Some(false),
        };
        let own = match service.browser_tests {
            [] => vec![
                gap("generated comparison", service.comparisons, &|row| self.has_passed(row)),
                self.gap_in_simulation(service),
                gap("clients under faults", service.clients, &|client| self.keeps_promises_to(client)),
                gap("largest size and overload", service.limits, &has_passed_overload),
            ],
            rows => {
                vec![gap("browser tests", rows, &|row| self.has_passed(row)), self.gap_in_simulation(service)]
            }
        };
        let shared = SHARED_CAMPAIGNS.map(|(part, kind, name)| self.gap_in_campaign(part, kind, name));
        let known = service.known_faults.iter().copied().map(Gap::KnownFault);
        own.into_iter().chain(shared).flatten().chain(known).collect()
    }

    fn gap_in_simulation(&self, service: &Service) -> Option<Gap> {
        const NAME: &str = "cluster simulation";
        if self.has_failing_seed {
            return Some(Gap::Failed(NAME));
        }
        let has_held = |workload: &str| (self.fresh.seeds_with(workload) > 0).then_some(true);
        if let Some(gap) = gap(NAME, service.workloads, &has_held) {
            return Some(gap);
        }
        if follow_up::is_due(Kind::Cluster, self.ledger) {
            return Some(Gap::FollowUp(NAME));
        }
        let shortfalls = seeds::shortfalls(service, &self.fresh);
        if !shortfalls.is_empty() {
            return Some(Gap::Seeds(shortfalls));
        }
        let (missed, all) = self.marks(&[service.crates, DRIVER_MARKS]);
        (!missed.is_empty()).then_some(Gap::Marks { missed: missed.len(), all })
    }

    fn gap_in_campaign(&self, part: &str, kind: Kind, name: &'static str) -> Option<Gap> {
        match self.has_passed(part) {
            _ if has_open_failure(kind, self.ledger) => Some(Gap::Failed(name)),
            Some(false) => Some(Gap::Failed(name)),
            None => Some(Gap::NotRun(name)),
            Some(true) => follow_up::is_due(kind, self.ledger).then_some(Gap::FollowUp(name)),
        }
    }

    fn keeps_promises_to(&self, client: &str) -> Option<bool> {
        let outcome = &self.record(CLIENT_FAULTS)?.outcome;
        match outcome.figures.get(client) {
            Some(broken) => Some(broken.as_u64() == Some(0)),
            None if outcome.has_passed => None,
            None => Some(false),
        }
    }

    fn useful_percent(&self, row: &str) -> Option<u64> {
        self.record(row)?.outcome.figures.get(USEFUL_PERCENT)?.as_u64()
    }

    /// Of the marks that begin with one of `prefixes`: those that no seed has reached, and how many there are.
    fn marks(&self, prefixes: &[&str]) -> (Vec<&str>, usize) {
        let (mut missed, mut all) = (Vec::new(), 0);
        for (mark, &seeds) in &self.reached.marks {
            if prefixes.iter().any(|prefix| mark.starts_with(prefix)) {
                all += 1;
                missed.extend((seeds == 0).then_some(mark.as_str()));
            }
        }
        (missed, all)
    }
}

fn has_open_failure(kind: Kind, ledger: &[Campaign]) -> bool {
    ledger.iter().any(|it| it.kind == kind && it.open().count() > 0)
}

/// `has_passed` is `None` for a check that has not run.
fn gap(criterion: &'static str, checks: &[&str], has_passed: &dyn Fn(&str) -> Option<bool>) -> Option<Gap> {
    let verdicts = Vec::from_iter(checks.iter().map(|check| has_passed(check)));
    if verdicts.is_empty() {
        Some(Gap::Missing(criterion))
    } else if verdicts.contains(&Some(false)) {
        Some(Gap::Failed(criterion))
    } else {
        verdicts.contains(&None).then_some(Gap::NotRun(criterion))
    }
}

#[cfg(test)]
mod tests {
    use report::campaign::{Begun, Cases, Cause, Closure, Failed};
    use serde_json::{Value, json};

    use super::*;
    use crate::check::table::TABLE;
    use crate::evidence::checks;
    use crate::evidence::seeds::SeedKind;

    const SERVICE: Service = Service {
        name: "own",
        readme: ["", ""],
        comparisons: &["compared"],
        workloads: &["jobs", "rare"],
        crates: "own-",
        clients: &["stock"],
        limits: &["large"],
        browser_tests: &[],
        known_faults: &[],
    };

    #[test]
    fn a_missing_a_failed_an_expired_and_a_thin_result_never_count() {
        assert_eq!(gaps(&SERVICE, &complete(), &[]), []);
        let too_few = |kind, held, needed| Gap::Seeds(vec![Shortfall { kind, held, needed }]);
        let missed_by_driver = json!({ "own-port: a": 2, "own-port: b": 0, "node: d": 0 });
        for (part, field, value, expected) in [
            ("compared", "passed", json!(false), Gap::Failed("generated comparison")),
            ("large", "is_expired", json!(true), Gap::NotRun("largest size and overload")),
            ("large", "figures", json!({}), Gap::NotRun("largest size and overload")),
            (CAMPAIGNS, "is_expired", json!(true), Gap::NotRun("cluster simulation")),
            (CAMPAIGNS, "workloads", json!({ "jobs": 0 }), Gap::NotRun("cluster simulation")),
            (CAMPAIGNS, "unpinned", json!(399), too_few(SeedKind::Unpinned, 399, 400)),
            (
                CAMPAIGNS,
                "workloads",
                json!({ "jobs": 900, "rare": 99 }),
                too_few(SeedKind::Workload("rare"), 99, 100),
            ),
            (CAMPAIGNS, "mild", json!({}), too_few(SeedKind::Mild, 0, 10)),
            (CAMPAIGNS, "marks", missed_by_driver, Gap::Marks { missed: 1, all: 3 }),
            (DIRECTED_RUNS, "is_expired", json!(true), Gap::Marks { missed: 1, all: 3 }),
            (DIRECTED_RUNS, "passed", json!(false), Gap::Failed("cluster simulation")),
            ("sim", "passed", json!(false), Gap::Failed("protocol simulation")),
            ("sim", "earlier", json!({ "raft": "b" }), Gap::NotRun("protocol simulation")),
            ("nemesis", "is_expired", json!(true), Gap::NotRun("faults of real processes")),
            (CLIENT_FAULTS, "figures", json!({ "stock": 1 }), Gap::Failed("clients under faults")),
            (CLIENT_FAULTS, "figures", json!({ "other": 0 }), Gap::NotRun("clients under faults")),
        ] {
            let mut results = complete();
            results[part][field] = value;
            assert_eq!(gaps(&SERVICE, &results, &[]), [expected], "{field} of {part}");
        }
        assert_eq!(gaps(&SERVICE, &json!({}), &[]).len(), 6);
    }

    #[test]
    fn passes_outweigh_no_missing_check_no_known_fault_and_no_open_failure() {
        let service = Service { comparisons: &[], known_faults: &["It leaks."], ..SERVICE };
        assert_eq!(
            gaps(&service, &complete(), &[failed(Kind::Cluster, None)]),
            [
                Gap::Missing("generated comparison"),
                Gap::Failed("cluster simulation"),
                Gap::KnownFault("It leaks.")
            ]
        );
        assert_eq!(
            gaps(&SERVICE, &complete(), &[failed(Kind::Sim, None)]),
            [Gap::Failed("protocol simulation")]
        );
    }

    #[test]
    fn browser_tests_replace_three_criteria_but_not_the_simulation() {
        let pages =
            Service { comparisons: &[], clients: &[], limits: &[], browser_tests: &["compared"], ..SERVICE };
        let mut results = complete();
        assert_eq!(gaps(&pages, &results, &[]), []);
        results["compared"]["passed"] = json!(false);
        results[CAMPAIGNS]["workloads"] = json!({});
        assert_eq!(
            gaps(&pages, &results, &[]),
            [Gap::Failed("browser tests"), Gap::NotRun("cluster simulation")]
        );
    }

    #[test]
    fn a_mended_failure_needs_more_seeds() {
        let ledger = [failed(Kind::Cluster, Some("b")), failed(Kind::Sim, Some("b"))];
        assert_eq!(
            gaps(&SERVICE, &complete(), &ledger),
            [Gap::FollowUp("cluster simulation"), Gap::FollowUp("protocol simulation")]
        );
    }

    #[test]
    fn the_table_names_only_crates_that_exist_and_rows_that_can_be_recorded() {
        for name in rows() {
            checks::driver_of(TABLE.iter().find(|row| row.name == name).expect(name));
        }
        let crates = crate::workspace::crates().unwrap();
        for service in SERVICES {
            assert!(crates.iter().any(|it| it.name.starts_with(service.crates)), "{}", service.crates);
        }
    }

    fn complete() -> Value {
        let mut results = json!({});
        for part in ["compared", "large", "sim", "nemesis", CLIENT_FAULTS, CAMPAIGNS, DIRECTED_RUNS] {
            results[part] = json!({ "commit": "a", "date": "", "cores": 2, "passed": true });
        }
        results["large"]["figures"] = json!({ USEFUL_PERCENT: 84 });
        results[CLIENT_FAULTS]["figures"] = json!({ "stock": 0 });
        results[CAMPAIGNS]["unpinned"] = json!(400);
        results[CAMPAIGNS]["workloads"] = json!({ "jobs": 100, "rare": 100 });
        results[CAMPAIGNS]["mild"] = json!({ "own": 10 });
        results[CAMPAIGNS]["marks"] =
            json!({ "own-port: a": 2, "own-port: b": 0, "other: c": 0, "node: d": 1 });
        results[DIRECTED_RUNS]["marks"] = json!({ "own-port: a": 0, "own-port: b": 1 });
        // Directed runs make up for no fresh seed.
        results[DIRECTED_RUNS]["workloads"] = json!({ "jobs": 100, "rare": 100 });
        results
    }

    fn failed(kind: Kind, closed: Option<&str>) -> Campaign {
        let closed = closed.map(|commit| Closure { commit: commit.to_owned(), cause: Cause::Product });
        let failure = Failed { case: String::new(), promise: String::new(), replay: String::new(), closed };
        let cases = Cases { from: 0, count: 59 };
        Campaign { cases, failures: vec![failure], ..Campaign::ended(kind, &Begun::now()) }
    }

    fn gaps(service: &Service, results: &Value, ledger: &[Campaign]) -> Vec<Gap> {
        Release::new(&serde_json::from_str(&results.to_string()).unwrap(), ledger).gaps(service)
    }
}
