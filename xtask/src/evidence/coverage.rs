//! The workloads that have held in `sim cluster`, and the marks that they reached.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::maturity::SERVICES;

/// Counts of seeds. A seed that failed counts for nothing.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Coverage {
    /// The seeds that drew every choice themselves. The other counts include pinned seeds.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unpinned: u64,
    /// Only those that the table of maturity names.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub workloads: BTreeMap<String, u64>,
    /// By the name of a service, the seeds that ran any of its workloads with only mild troubles, in which no client may be refused.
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
    Seed { services: Vec<String>, mild: bool, marks: Vec<String>, failure: Option<serde_json::Value> },
    Summary { missed_marks: Vec<String> },
}

impl Coverage {
    /// `None` without the summary, since only that names the marks that were missed.
    pub fn read(output: &str, is_pinned: bool) -> Option<Coverage> {
        let mut coverage = Coverage::default();
        for line in output.lines().filter_map(|line| serde_json::from_str(line).ok()) {
            match line {
                Line::Seed { services: mut workloads, mild, marks, failure } => {
                    let held = u64::from(failure.is_none());
                    if !is_pinned {
                        coverage.unpinned += held;
                    }
                    workloads.retain(|name| SERVICES.iter().any(|it| it.workloads.contains(&name.as_str())));
                    for service in SERVICES {
                        if mild && workloads.iter().any(|name| service.workloads.contains(&name.as_str())) {
                            *coverage.mild.entry(service.name.to_owned()).or_default() += held;
                        }
                    }
                    for workload in workloads {
                        *coverage.workloads.entry(workload).or_default() += held;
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

    pub fn seeds_with(&self, workload: &str) -> u64 {
        self.workloads.get(workload).copied().unwrap_or(0)
    }

    pub fn add(&mut self, other: &Coverage) {
        self.unpinned += other.unpinned;
        for (sums, counts) in [
            (&mut self.workloads, &other.workloads),
            (&mut self.mild, &other.mild),
            (&mut self.marks, &other.marks),
        ] {
            for (name, count) in counts {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
    }
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const SEEDS: &str = r#"{"services":["jobs","placed-jobs","scripts"],"mild":false,"marks":["a"],"failure":null}
{"services":["jobs"],"mild":true,"marks":[],"failure":null}
{"services":["jobs"],"mild":true,"marks":["a","b"],"failure":{"check":"jobs"}}
"#;

    #[test]
    fn only_seeds_that_held_count_and_a_pinned_one_never_counts_as_unpinned() {
        let read =
            |is_pinned| Coverage::read(&format!(r#"{SEEDS}{{"missed_marks":["c"]}}"#), is_pinned).unwrap();
        let mut coverage = read(false);
        coverage.add(&read(true));
        assert_eq!(
            serde_json::to_value(&coverage).unwrap(),
            json!({
                "workloads": { "jobs": 4, "placed-jobs": 2 },
                "unpinned": 2,
                "mild": { "Redis": 2 },
                "marks": { "a": 2, "b": 0, "c": 0 },
            })
        );
        assert_eq!(Coverage::read(SEEDS, false), None);
    }
}
