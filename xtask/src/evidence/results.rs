//! The last result of each long check and each part of the evidence. The file is committed, so that a row that fails, or that nobody runs,
//! is noticed.

use std::collections::BTreeMap;
use std::fs;

use anyhow::Context;
use report::campaign::Campaign;
use serde::{Deserialize, Serialize};

use super::Part;
use super::coverage::Coverage;
use super::figures::Figures;
use crate::check::code::Code;
use crate::check::table::TABLE;
use crate::command::{replace_file, root};

const FILE: &str = "reliability/results.json";

/// How many digits of a commit the pages show.
const COMMIT_DIGITS: usize = 8;

/// A record for each row that has run.
#[derive(Default, Serialize, Deserialize)]
pub struct Results(pub BTreeMap<String, Record>);

/// One run of a row.
#[derive(Default, Serialize, Deserialize)]
pub struct Record {
    /// Empty for `cargo xtask check`, which also runs on code that is not committed.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub commit: String,
    /// The fingerprint of the code that its row guards. A result without one has expired.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Whether that code has changed since. [`Results::expire`] finds out.
    #[serde(default, skip_serializing)]
    pub is_expired: bool,
    /// The simulated protocols that have not run at `commit`, each with the commit at which it last ran.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier: BTreeMap<String, String>,
    /// Of the program that has the code under test. Pages name the commit too, because a build between releases has the number of one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Of that program: `profile-guided`, `release`, `development` or `simulator`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<String>,
    /// Of that program.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    pub date: String,
    pub cores: usize,
    #[serde(flatten)]
    pub outcome: Outcome,
}

/// What a part found. The default is a failure.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    #[serde(rename = "passed")]
    pub has_passed: bool,
    #[serde(default, skip_serializing_if = "Figures::is_empty")]
    pub figures: Figures,
    #[serde(flatten)]
    pub coverage: Coverage,
}

impl Record {
    fn commit_of(&self, protocol: &str) -> &str {
        self.earlier.get(protocol).unwrap_or(&self.commit)
    }
}

impl Results {
    /// # Errors
    /// The file cannot be read.
    pub fn load() -> anyhow::Result<Results> {
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(root().join(FILE))?)?);
        read().with_context(|| format!("cannot read {FILE}"))
    }

    /// Marks the records that are not of `code`.
    pub(super) fn expire(&mut self, code: &Code) {
        for part in Part::all() {
            if let Some(record) = self.0.get_mut(part.name()) {
                record.is_expired = record.code != Some(code.fingerprint(part.row));
            }
        }
    }

    /// Replaces one part's record. It reads the file anew, because another run may have saved other parts meanwhile.
    pub fn save(part: &str, record: Record) -> anyhow::Result<()> {
        let mut results = Results::load()?;
        results.0.insert(part.to_owned(), record);
        results.0.retain(|name, _| TABLE.iter().any(|row| row.name.trim_start_matches("evidence/") == name));
        replace_file(&root().join(FILE), &(serde_json::to_string_pretty(&results)? + "\n"))
    }

    /// Whether it has passed whole on the code with this fingerprint.
    pub(super) fn has_passed(&self, part: &str, code: &str) -> bool {
        self.0.get(part).is_some_and(|record| {
            record.code.as_deref() == Some(code) && record.earlier.is_empty() && record.outcome.has_passed
        })
    }

    /// [`Record::earlier`] of a run at `commit` that has skipped these protocols.
    pub(super) fn earlier_commits(
        &self,
        part: &str,
        commit: &str,
        skipped: impl Iterator<Item = &'static str>,
    ) -> BTreeMap<String, String> {
        let last = |name| self.0.get(part).map_or("", |record| record.commit_of(name));
        skipped
            .filter(|name| last(name) != commit)
            .map(|name| (name.to_owned(), last(name).to_owned()))
            .collect()
    }

    /// Whether a line of the ledger is of the commit at which its kind of campaign last ran.
    pub fn is_current(&self, campaign: &Campaign) -> bool {
        let parts = Part::all().filter(|part| part.kind() == Some(campaign.kind));
        parts
            .filter_map(|part| self.0.get(part.name()))
            .any(|record| record.commit_of(&campaign.protocol) == campaign.commit)
    }
}

pub(super) fn abbreviated(commit: &str) -> &str {
    commit.get(..COMMIT_DIGITS).unwrap_or(commit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pass_on_the_same_code_need_not_run_again() {
        let results: Results = serde_json::from_str(
            r#"{"kazoo": {"commit": "b", "code": "a", "date": "", "cores": 2, "passed": true, "figures": {"passed": 7}},
                "redis": {"commit": "b", "code": "a", "date": "", "cores": 2, "passed": false}}"#,
        )
        .unwrap();
        assert!(results.has_passed("kazoo", "a"));
        assert!(!results.has_passed("kazoo", "b"));
        assert!(!results.has_passed("redis", "a"));
        assert!(!results.has_passed("sim", "a"));
    }

    #[test]
    fn a_skipped_protocol_keeps_its_commit() {
        let text = r#"{"sim": {"commit": "b", "code": "b", "earlier": {"raft": "a"}, "date": "", "cores": 2, "passed": true}}"#;
        let results: Results = serde_json::from_str(text).unwrap();
        let earlier = |commit| {
            Vec::from_iter(results.earlier_commits("sim", commit, ["raft", "zab"].into_iter()).into_values())
        };
        assert_eq!(earlier("b"), ["a"]);
        assert_eq!(earlier("c"), ["a", "b"]);
        assert!(!results.has_passed("sim", "b"));
    }
}
