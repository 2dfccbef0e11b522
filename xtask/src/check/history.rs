//! Which rows of the full tier have passed on this code, by the saved results.

use super::code::Code;
use super::results::{Entry, Verdict};
use super::row::{Row, Tier};
use super::table::TABLE;
use crate::command;
use crate::evidence::results::{Outcome, Record, Results};

/// The saved runs, and the code that they are compared with.
pub struct History {
    results: Results,
    code: Code,
}

/// Why a row needs a run. The most urgent comes first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Staleness<'a> {
    /// A change of the code does not clear a failure: only a run does.
    Failed,
    NeverRun,
    CodeChanged {
        passed_on: &'a str,
    },
}

impl History {
    /// # Errors
    /// The file cannot be read.
    pub fn load(code: Code) -> anyhow::Result<History> {
        Ok(History { results: Results::load()?, code })
    }

    /// Saves the result of a whole row of the full tier, and ignores any other.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn record(&mut self, entry: &Entry) -> anyhow::Result<()> {
        let Some(row) = rows().find(|row| row.name == entry.name && row.whole().scope == entry.scope) else {
            return Ok(());
        };
        let has_passed = match entry.verdict {
            Verdict::Passed => true,
            Verdict::Failed => false,
            Verdict::NotRun(_) => return Ok(()),
        };
        if has_passed && self.staleness(row).is_none() {
            // The saved pass may be of the evidence, whose figures and build this run lacks.
            return Ok(());
        }
        let record = Record {
            code: Some(self.code.fingerprint(row)),
            date: command::today()?,
            cores: std::thread::available_parallelism()?.get(),
            outcome: Outcome { has_passed, ..Outcome::default() },
            ..Record::default()
        };
        Results::save(row.name, record)?;
        self.results = Results::load()?;
        // The pages on maturity show some of these rows.
        crate::evidence::pages::write()
    }

    /// The stalest rows whose declared times fit into `seconds`.
    pub fn stalest(&self, mut seconds: u64) -> Vec<&'static Row> {
        let mut selected = Vec::new();
        for (_, row) in self.stale_rows() {
            if let Some(left) = seconds.checked_sub(row.seconds) {
                seconds = left;
                selected.push(row);
            }
        }
        selected
    }

    /// Names the rows that have not passed on this code.
    pub fn summary(&self) -> String {
        let stale = self.stale_rows();
        let all = rows().count();
        let mut text =
            format!("{} of the full tier's {all} checks have passed on this code.", all - stale.len());
        let (failed, not_run): (Vec<_>, Vec<_>) =
            stale.iter().partition(|(why, _)| *why == Staleness::Failed);
        for (title, listed) in [("Failed", failed), ("Not run", not_run)] {
            if !listed.is_empty() {
                let names: Vec<&str> = listed.iter().map(|(_, row)| row.name).collect();
                text += &format!("\n{title} ({}): {}", names.len(), names.join(" "));
            }
        }
        text
    }

    /// Among equally stale rows the shortest come first, so that a given time renews the most results.
    fn stale_rows(&self) -> Vec<(Staleness<'_>, &'static Row)> {
        let mut stale: Vec<_> = rows().filter_map(|row| Some((self.staleness(row)?, row))).collect();
        stale.sort_by(|(why_a, a), (why_b, b)| why_a.cmp(why_b).then(a.seconds.cmp(&b.seconds)));
        stale
    }

    fn staleness(&self, row: &Row) -> Option<Staleness<'_>> {
        match self.results.0.get(row.name) {
            None => Some(Staleness::NeverRun),
            Some(run) if !run.outcome.has_passed => Some(Staleness::Failed),
            Some(run) if run.code == Some(self.code.fingerprint(row)) => None,
            Some(run) => Some(Staleness::CodeChanged { passed_on: &run.date }),
        }
    }
}

fn rows() -> impl Iterator<Item = &'static Row> {
    TABLE.iter().filter(|row| row.tier == Tier::Full)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn failures_come_first_then_rows_that_never_ran_then_the_oldest_results() {
        let code = Code::of(Vec::new()).unwrap();
        let passed = |row| Record {
            code: Some(code.fingerprint(row)),
            outcome: Outcome { has_passed: true, ..Outcome::default() },
            ..Record::default()
        };
        let mut runs: BTreeMap<_, _> = rows().map(|row| (row.name.to_owned(), passed(row))).collect();
        let [newer, older, never, failed] = [0, 1, 2, 3].map(|at| rows().nth(at).unwrap());
        let expired =
            |row, date: &str| Record { code: Some("other".to_owned()), date: date.to_owned(), ..passed(row) };
        runs.insert(newer.name.to_owned(), expired(newer, "2026-02-01"));
        runs.insert(older.name.to_owned(), expired(older, "2026-01-01"));
        runs.remove(never.name);
        runs.insert(
            failed.name.to_owned(),
            Record { outcome: Outcome::default(), ..expired(failed, "2026-03-01") },
        );
        let history = History { results: Results(runs), code };

        let names = |seconds| Vec::from_iter(history.stalest(seconds).iter().map(|row| row.name));
        assert_eq!(names(u64::MAX), [failed.name, never.name, older.name, newer.name]);
        assert_eq!(names(failed.seconds), [failed.name]);
        let summary = history.summary();
        assert!(summary.contains(&format!("\nFailed (1): {}\nNot run (3): ", failed.name)), "{summary}");
    }
}
