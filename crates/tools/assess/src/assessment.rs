//! What an assessment has found so far, and its verdict.

use std::fmt::{self, Display};

use migrate::RedisPlan;
use report::failure::Failure;
use report::output;
use serde::Serialize;

use crate::sizing::Needs;

/// A longer name is cut off.
const NAME_BYTES_MAX: usize = 100;

/// The report on one source.
pub(crate) struct Assessment {
    pub(crate) system: &'static str,
    pub(crate) address: String,
    pub(crate) version: Option<String>,
    /// What would stop working.
    pub(crate) blockers: Vec<Finding>,
    /// What works differently, needs a setting, or concerns only operators.
    pub(crate) warnings: Vec<Finding>,
    pub(crate) unseen: Vec<String>,
    /// Why so little was seen that "ready" cannot be said.
    pub(crate) errors: Vec<Failure>,
    pub(crate) needs: Option<Needs>,
    /// What an import gives the keyspace besides the data.
    pub(crate) plan: Option<RedisPlan>,
    /// The part of `unseen` that the plan depends on.
    pub(crate) plan_gaps: Vec<String>,
    /// For `althing serve`.
    pub(crate) member_flags: Vec<String>,
    pub(crate) commands: Vec<String>,
    /// Whether the import is about to run, and so needs no advice and no rehearsal.
    pub(crate) precedes_import: bool,
}

/// One thing that the source uses.
#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    /// A stable word, such as `command`, `setting` or `size`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    detail: String,
    /// How often it was seen.
    count: u64,
    /// The name of the first key, node or library that has it.
    example: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Verdict {
    Ready,
    Blocked,
    Failed,
}

impl Assessment {
    pub(crate) fn new(system: &'static str, address: String) -> Assessment {
        Assessment {
            system,
            address,
            version: None,
            blockers: Vec::new(),
            warnings: Vec::new(),
            unseen: Vec::new(),
            errors: Vec::new(),
            needs: None,
            plan: None,
            plan_gaps: Vec::new(),
            member_flags: Vec::new(),
            commands: Vec::new(),
            precedes_import: false,
        }
    }

    pub(crate) fn before_import(system: &'static str, address: String) -> Assessment {
        Assessment { precedes_import: true, ..Assessment::new(system, address) }
    }

    pub(crate) fn block(&mut self, finding: Finding) {
        add(&mut self.blockers, finding);
    }

    pub(crate) fn warn(&mut self, finding: Finding) {
        add(&mut self.warnings, finding);
    }

    pub(crate) fn not_seen(&mut self, what: impl Display) {
        let what = what.to_string();
        if !self.unseen.contains(&what) {
            self.unseen.push(what);
        }
    }

    pub(crate) fn not_seen_for_plan(&mut self, what: impl Display) {
        self.plan_gaps.push(what.to_string());
        self.not_seen(what);
    }

    /// A blocker stands whatever else could not be read.
    pub(crate) fn verdict(&self) -> Verdict {
        match (self.blockers.is_empty(), self.errors.is_empty()) {
            (false, _) => Verdict::Blocked,
            (true, false) => Verdict::Failed,
            (true, true) => Verdict::Ready,
        }
    }
}

impl Verdict {
    /// 2 is taken by a wrong command line.
    pub(crate) fn exit_code(self) -> u8 {
        match self {
            Verdict::Ready => 0,
            Verdict::Failed => 1,
            Verdict::Blocked => 3,
        }
    }
}

impl Finding {
    pub(crate) fn new(kind: &'static str, name: impl Display, detail: impl Display) -> Finding {
        Finding { kind, name: name.to_string(), detail: detail.to_string(), count: 1, example: None }
    }

    pub(crate) fn times(self, count: u64) -> Finding {
        Finding { count, ..self }
    }

    pub(crate) fn at(self, name: impl AsRef<[u8]>) -> Finding {
        Finding { example: Some(excerpt(name)), ..self }
    }
}

impl Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.kind, self.name, self.detail)?;
        match (self.count, &self.example) {
            (1, None) => Ok(()),
            (1, Some(example)) => write!(f, " (in \"{example}\")"),
            (count, None) => write!(f, " (seen {count} times)"),
            (count, Some(example)) => write!(f, " (seen {count} times, first in \"{example}\")"),
        }
    }
}

/// The start of a name from the source, as text that cannot act on a terminal.
pub(crate) fn excerpt(name: impl AsRef<[u8]>) -> String {
    match name.as_ref().split_at_checked(NAME_BYTES_MAX) {
        Some((start, [_, ..])) => output::readable(start) + "…",
        _ => output::readable(name.as_ref()),
    }
}

fn add(findings: &mut Vec<Finding>, new: Finding) {
    match findings.iter_mut().find(|old| (old.kind, &old.name) == (new.kind, &new.name)) {
        Some(old) => old.count = old.count.saturating_add(new.count),
        None => findings.push(new),
    }
}

#[cfg(test)]
impl Assessment {
    pub(crate) fn empty() -> Assessment {
        Assessment::new("Redis", "a:1".to_owned())
    }

    /// The names of the blockers, and after a semicolon those of the warnings.
    pub(crate) fn names(&self) -> String {
        let names = |findings: &[Finding]| Vec::from_iter(findings.iter().map(|it| &*it.name)).join(", ");
        format!("{}; {}", names(&self.blockers), names(&self.warnings))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_source_without_blockers_and_errors_is_ready() {
        let mut assessment = Assessment::empty();
        assessment.warn(Finding::new("command", "WAIT", "differs"));
        assessment.not_seen("scripts");
        assert_eq!(assessment.verdict(), Verdict::Ready);
        assessment.errors.push(Failure::new("it hung up"));
        assert_eq!(assessment.verdict(), Verdict::Failed);
        assessment.block(Finding::new("command", "MIGRATE", "missing"));
        assert_eq!(assessment.verdict(), Verdict::Blocked);
    }

    #[test]
    fn a_repeated_finding_is_counted_and_keeps_its_first_example_as_text() {
        let mut assessment = Assessment::empty();
        for key in [&b"a\x1b[2J\xff"[..], b"b"] {
            assessment.block(Finding::new("size", "large", "too large").at(key));
        }
        let expected = r#"size large: too large (seen 2 times, first in "a\u{1b}[2J\xff")"#;
        assert_eq!(assessment.blockers[0].to_string(), expected);
    }
}
