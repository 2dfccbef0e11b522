//! Judges each service by the five criteria of Stable. Only what was recorded for this version counts.

pub mod sections;
mod services;

use report::campaign::{Campaign, Kind};

pub use self::services::{CLIENT_FAULTS, SERVICES};
use self::services::{DIRECTED_RUNS, Service};
use super::coverage::Coverage;
use super::results::{Record, Results};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The part whose record sums up this version's campaigns of fresh seeds.
const CAMPAIGNS: &str = "cluster";

/// This version's results.
struct Release<'a> {
    results: &'a Results,
    coverage: Coverage,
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
    let of_services = SERVICES.iter().flat_map(|it| it.comparisons.iter().chain(it.limits));
    of_services.chain(DIRECTED_RUNS).copied().chain([CLIENT_FAULTS])
}

impl<'a> Release<'a> {
    fn new(results: &'a Results, ledger: &[Campaign]) -> Release<'a> {
        let has_failing_seed = ledger.iter().any(|it| it.kind == Kind::Cluster && it.open().count() > 0);
        let mut release = Release { results, coverage: Coverage::default(), has_failing_seed };
        for part in DIRECTED_RUNS.iter().chain([&CAMPAIGNS]) {
            let Some(record) = release.record(part) else { continue };
            release.coverage.add(&record.outcome.coverage);
            // The ledger knows whether a campaign's failure has been mended.
            release.has_failing_seed |= *part != CAMPAIGNS && !record.outcome.has_passed;
        }
        release
    }

    fn record(&self, part: &str) -> Option<&'a Record> {
        self.results.0.get(part).filter(|record| record.version.as_deref() == Some(VERSION))
    }

    /// A service without any is Stable.
    fn gaps(&self, service: &Service) -> Vec<Gap> {
        let has_passed = |row: &str| Some(self.record(row)?.outcome.has_passed);
        let gaps = [
            gap("generated comparison", service.comparisons, &has_passed),
            self.gap_in_simulation(service),
            gap("clients under faults", service.clients, &|client| self.keeps_promises_to(client)),
            gap("largest size and overload", service.limits, &has_passed),
        ];
        gaps.into_iter().flatten().chain(service.known_faults.iter().copied().map(Gap::KnownFault)).collect()
    }

    fn gap_in_simulation(&self, service: &Service) -> Option<Gap> {
        let has_held = |workload: &str| {
            self.record(CAMPAIGNS)?;
            (self.has_failing_seed || self.seeds_with(workload) > 0).then_some(!self.has_failing_seed)
        };
        let (missed, all) = self.marks(service.crates);
        gap("simulation", service.workloads, &has_held)
            .or((!missed.is_empty()).then_some(Gap::Marks { missed: missed.len(), all }))
    }

    fn keeps_promises_to(&self, client: &str) -> Option<bool> {
        let outcome = &self.record(CLIENT_FAULTS)?.outcome;
        match outcome.figures.get(client) {
            Some(broken) => Some(broken.as_u64() == Some(0)),
            None if outcome.has_passed => None,
            None => Some(false),
        }
    }

    fn seeds_with(&self, workload: &str) -> u64 {
        self.coverage.workloads.get(workload).copied().unwrap_or(0)
    }

    /// The marks of these crates that no seed has reached, and how many marks the crates have.
    fn marks(&self, crates: &str) -> (Vec<&str>, usize) {
        let own = self.coverage.marks.iter().filter(|(mark, _)| mark.starts_with(crates));
        let missed = own.clone().filter(|(_, seeds)| **seeds == 0).map(|(mark, _)| mark.as_str());
        (missed.collect(), own.count())
    }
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
    use report::campaign::{Begun, Failed};
    use serde_json::{Value, json};

    use super::*;
    use crate::check::table::TABLE;
    use crate::evidence::checks;

    const SERVICE: Service = Service {
        name: "",
        readme: ["", ""],
        comparisons: &["compared"],
        workloads: &["jobs"],
        crates: "own-",
        clients: &["stock"],
        limits: &["large"],
        known_faults: &[],
    };

    #[test]
    fn a_missing_a_failed_and_an_earlier_result_never_count() {
        assert_eq!(gaps(&SERVICE, &complete(), &[]), []);
        for (part, field, value, expected) in [
            ("compared", "passed", json!(false), Gap::Failed("generated comparison")),
            ("large", "version", json!("0.1.0"), Gap::NotRun("largest size and overload")),
            (CAMPAIGNS, "version", Value::Null, Gap::NotRun("simulation")),
            (CAMPAIGNS, "workloads", json!({ "jobs": 0 }), Gap::NotRun("simulation")),
            (DIRECTED_RUNS[0], "version", json!("0.1.0"), Gap::Marks { missed: 1, all: 2 }),
            (DIRECTED_RUNS[0], "passed", json!(false), Gap::Failed("simulation")),
            (CLIENT_FAULTS, "figures", json!({ "stock": 1 }), Gap::Failed("clients under faults")),
            (CLIENT_FAULTS, "figures", json!({ "other": 0 }), Gap::NotRun("clients under faults")),
        ] {
            let mut results = complete();
            results[part][field] = value;
            assert_eq!(gaps(&SERVICE, &results, &[]), [expected], "{field} of {part}");
        }
        assert_eq!(gaps(&SERVICE, &json!({}), &[]).len(), 4);
    }

    #[test]
    fn passes_outweigh_no_missing_check_no_known_fault_and_no_open_failure() {
        let service = Service { comparisons: &[], known_faults: &["It leaks."], ..SERVICE };
        let failure =
            Failed { case: String::new(), promise: String::new(), replay: String::new(), closed: None };
        let campaign = Campaign { failures: vec![failure], ..Campaign::ended(Kind::Cluster, &Begun::now()) };
        assert_eq!(
            gaps(&service, &complete(), &[campaign]),
            [Gap::Missing("generated comparison"), Gap::Failed("simulation"), Gap::KnownFault("It leaks.")]
        );
    }

    #[test]
    fn the_table_names_only_crates_that_exist_and_rows_that_can_be_recorded() {
        for name in rows() {
            checks::command_of(TABLE.iter().find(|row| row.name == name).expect(name));
        }
        let crates = crate::workspace::crates().unwrap();
        for service in SERVICES {
            assert!(crates.iter().any(|it| it.name.starts_with(service.crates)), "{}", service.crates);
        }
    }

    fn complete() -> Value {
        let mut results = json!({});
        for part in ["compared", "large", CLIENT_FAULTS, CAMPAIGNS, DIRECTED_RUNS[0]] {
            results[part] =
                json!({ "commit": "a", "version": VERSION, "date": "", "cores": 2, "passed": true });
        }
        results[CLIENT_FAULTS]["figures"] = json!({ "stock": 0 });
        results[CAMPAIGNS]["workloads"] = json!({ "jobs": 3 });
        results[CAMPAIGNS]["marks"] = json!({ "own-port: a": 2, "own-port: b": 0, "other: c": 0 });
        results[DIRECTED_RUNS[0]]["marks"] = json!({ "own-port: a": 0, "own-port: b": 1 });
        results
    }

    fn gaps(service: &Service, results: &Value, ledger: &[Campaign]) -> Vec<Gap> {
        Release::new(&serde_json::from_str(&results.to_string()).unwrap(), ledger).gaps(service)
    }
}
