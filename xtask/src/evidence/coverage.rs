//! The workloads that have held in `sim cluster`, and the marks that they reached.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::maturity::SERVICES;

/// Counts of seeds. A seed that failed counts for nothing.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Coverage {
    /// Only those that the table of maturity names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub workloads: BTreeMap<String, u64>,
    /// By the name of a service, the seeds that ran any of its workloads.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, u64>,
    /// As `services`, but only the seeds with mild troubles, in which no client may be refused.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mild: BTreeMap<String, u64>,
    /// All marks of the program, each as `crate: text`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub marks: BTreeMap<String, u64>,
}

/// A line of `sim cluster --json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Seed { setup: String, mild: bool, marks: Vec<String>, failure: Option<serde_json::Value> },
    Summary { missed_marks: Vec<String> },
}

impl Coverage {
    /// `None` without the summary, since only that names the marks that were missed.
    pub fn read(output: &str) -> Option<Coverage> {
        let mut coverage = Coverage::default();
        for line in output.lines().filter_map(|line| serde_json::from_str(line).ok()) {
            match line {
                Line::Seed { setup, mild, marks, failure } => {
                    let held = u64::from(failure.is_none());
                    let is_named = |word: &&str| SERVICES.iter().any(|it| it.workloads.contains(word));
                    let workloads: Vec<&str> = setup.split([' ', ',']).filter(is_named).collect();
                    for &workload in &workloads {
                        *coverage.workloads.entry(workload.to_owned()).or_default() += held;
                    }
                    for service in SERVICES {
                        if service.workloads.iter().any(|own| workloads.contains(own)) {
                            *coverage.services.entry(service.name.to_owned()).or_default() += held;
                            *coverage.mild.entry(service.name.to_owned()).or_default() +=
                                held * u64::from(mild);
                        }
                    }
                    for mark in marks {
                        *coverage.marks.entry(mark).or_default() += held;
                    }
                }
                Line::Summary { missed_marks } => {
                    coverage.marks.extend(missed_marks.into_iter().map(|mark| (mark, 0)));
                    return Some(coverage);
                }
            }
        }
        None
    }

    pub fn add(&mut self, other: &Coverage) {
        for (sums, counts) in [
            (&mut self.workloads, &other.workloads),
            (&mut self.services, &other.services),
            (&mut self.mild, &other.mild),
            (&mut self.marks, &other.marks),
        ] {
            for (name, count) in counts {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SEEDS: &str = r#"{"setup":"3 members, raft, knobs jobs placed-jobs, Restore","mild":false,"marks":["a"],"failure":null}
{"setup":"3 members, raft, jobs","mild":true,"marks":[],"failure":null}
{"setup":"3 members, zab, jobs","mild":true,"marks":["a","b"],"failure":{"check":"jobs"}}
"#;

    #[test]
    fn only_seeds_that_held_count_once_for_each_service_and_campaigns_add_up() {
        let read = || Coverage::read(&format!(r#"{SEEDS}{{"missed_marks":["c"]}}"#)).unwrap();
        let mut coverage = read();
        coverage.add(&read());
        assert_eq!(
            serde_json::to_value(&coverage).unwrap(),
            json!({
                "workloads": { "jobs": 4, "placed-jobs": 2 },
                "services": { "Redis": 4 },
                "mild": { "Redis": 2 },
                "marks": { "a": 2, "b": 0, "c": 0 },
            })
        );
        assert_eq!(Coverage::read(SEEDS), None);
    }
}
