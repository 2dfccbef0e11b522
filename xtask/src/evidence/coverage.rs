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
    /// All marks of the program, each as `crate: text`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub marks: BTreeMap<String, u64>,
}

/// A line of `sim cluster --json`.
#[derive(Deserialize)]
#[serde(untagged)]
enum Line {
    Seed { setup: String, marks: Vec<String>, failure: Option<serde_json::Value> },
    Summary { missed_marks: Vec<String> },
}

impl Coverage {
    /// `None` without the summary, since only that names the marks that were missed.
    pub fn read(output: &str) -> Option<Coverage> {
        let mut coverage = Coverage::default();
        for line in output.lines().filter_map(|line| serde_json::from_str(line).ok()) {
            match line {
                Line::Seed { setup, marks, failure } => {
                    let held = u64::from(failure.is_none());
                    let is_named = |word: &&str| SERVICES.iter().any(|it| it.workloads.contains(word));
                    for workload in setup.split([' ', ',']).filter(is_named) {
                        *coverage.workloads.entry(workload.to_owned()).or_default() += held;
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
        for (sums, counts) in [(&mut self.workloads, &other.workloads), (&mut self.marks, &other.marks)] {
            for (name, count) in counts {
                *sums.entry(name.clone()).or_default() += count;
            }
        }
    }

    /// Adds an earlier campaign, without the marks that the program has lost since.
    pub fn inherit(&mut self, mut earlier: Coverage) {
        earlier.marks.retain(|mark, _| self.marks.is_empty() || self.marks.contains_key(mark));
        self.add(&earlier);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEEDS: &str = r#"{"setup":"3 members, raft, knobs jobs, Restore","marks":["a"],"failure":null}
{"setup":"3 members, zab, jobs","marks":["a","b"],"failure":{"check":"jobs"}}
"#;

    #[test]
    fn only_seeds_that_held_count_and_campaigns_add_up() {
        let read = |missed| Coverage::read(&format!(r#"{SEEDS}{{"missed_marks":["{missed}"]}}"#)).unwrap();
        let mut coverage = read("new");
        coverage.inherit(read("removed"));
        assert_eq!(
            serde_json::to_string(&coverage).unwrap(),
            r#"{"workloads":{"jobs":2},"marks":{"a":2,"b":0,"new":0}}"#
        );
        assert_eq!(Coverage::read(SEEDS), None);
    }
}
