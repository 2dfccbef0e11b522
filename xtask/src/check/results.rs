//! How checks ended: the summary of a run, and the file that has each check's last result.

use std::path::PathBuf;
use std::{fmt, fs, io};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use super::row::Selected;
use super::table::TABLE;
use crate::command::{replace_file, target_dir};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    Passed,
    Failed,
    /// With the reason.
    NotRun(String),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Entry {
    pub name: String,
    pub scope: Vec<String>,
    pub verdict: Verdict,
    pub seconds: u64,
}

/// The last result of each row, over all runs.
#[derive(Default, Serialize, Deserialize)]
pub struct Results(Vec<Entry>);

/// Where results and logs are kept.
pub fn dir() -> PathBuf {
    target_dir().join("checks")
}

impl Results {
    /// # Errors
    /// The file is there, and cannot be read.
    pub fn load() -> anyhow::Result<Results> {
        let read = || match fs::read(file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Results::default()),
            bytes => anyhow::Ok(serde_json::from_slice(&bytes?)?),
        };
        read().with_context(|| format!("cannot read {}; remove it to start afresh", file().display()))
    }

    /// # Errors
    /// The file cannot be written.
    pub fn save(&self) -> anyhow::Result<()> {
        replace_file(&file(), &serde_json::to_string_pretty(self)?)
    }

    /// Replaces the results that `entry` outdates. A run of a part of a row says nothing about the rest.
    pub fn record(&mut self, entry: Entry) {
        let Some(row) = TABLE.iter().find(|row| row.name == entry.name) else { return };
        let whole = row.whole().scope;
        let covers = |old: &Entry| old.scope != whole && old.scope.iter().all(|it| entry.scope.contains(it));
        self.0.retain(|old| old.name != entry.name || !(entry.scope == whole || covers(old)));
        self.0.push(entry);
    }

    /// Whether it has run in this scope, and no part of its row has failed since.
    pub fn has_passed(&self, selected: &Selected) -> bool {
        let own = self.0.iter().filter(|entry| entry.name == selected.row.name);
        let mut since = own.skip_while(|entry| entry.scope != selected.scope).peekable();
        since.peek().is_some() && since.all(|entry| entry.verdict == Verdict::Passed)
    }

    /// What failed or was not run.
    pub fn selection(&self) -> Vec<Selected> {
        let open = self.0.iter().filter(|entry| entry.verdict != Verdict::Passed);
        let select = |entry: &Entry| {
            Some(Selected {
                row: TABLE.iter().find(|row| row.name == entry.name)?,
                scope: entry.scope.clone(),
            })
        };
        open.filter_map(select).collect()
    }
}

/// Prints the end of a run that took `seconds`.
///
/// # Errors
/// Not everything passed.
pub fn summarize(mut entries: Vec<Entry>, seconds: u64, repeat: &str) -> anyhow::Result<()> {
    entries.sort_by(|a, b| a.verdict.cmp(&b.verdict).then_with(|| a.name.cmp(&b.name)));
    println!("\n── results");
    entries.iter().for_each(|entry| println!("{entry}"));
    let count = |verdict| entries.iter().filter(|entry| entry.verdict == verdict).count();
    let passed = count(Verdict::Passed);
    let failed = count(Verdict::Failed);
    let not_run = entries.len() - passed - failed;
    println!("\n{passed} passed, {failed} failed, {not_run} not run, in {}", duration(seconds));
    ensure!(passed == entries.len(), "to repeat what failed or was not run: {repeat}");
    Ok(())
}

pub fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        _ if seconds.is_multiple_of(60) => format!("{} min", seconds / 60),
        _ => format!("{:.1} min", seconds as f64 / 60.0),
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.verdict {
            Verdict::Passed => write!(f, "passed   {:<28} {:>9}", self.name, duration(self.seconds)),
            Verdict::Failed => write!(f, "FAILED   {:<28} {:>9}", self.name, duration(self.seconds)),
            Verdict::NotRun(reason) => write!(f, "NOT RUN  {:<28} {reason}", self.name),
        }
    }
}

fn file() -> PathBuf {
    dir().join("results.json")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tests(scope: &str, verdict: Verdict) -> Entry {
        Entry { name: "tests".to_owned(), scope: vec![scope.to_owned()], verdict, seconds: 1 }
    }

    #[test]
    fn not_run_is_no_pass() {
        assert!(summarize(vec![tests("", Verdict::Passed)], 1, "").is_ok());
        assert!(summarize(vec![tests("", Verdict::NotRun("needs root".to_owned()))], 1, "").is_err());
    }

    #[test]
    fn a_part_that_passes_clears_no_failure_of_the_whole() {
        let mut results = Results::default();
        results.record(tests("--workspace", Verdict::Failed));
        results.record(tests("--package=raft", Verdict::Passed));
        let whole = results.selection().remove(0);
        assert_eq!(whole.scope, ["--workspace"]);
        assert!(!results.has_passed(&whole));

        results.record(tests("--workspace", Verdict::Passed));
        assert!(results.has_passed(&whole) && results.selection().is_empty());
        results.record(tests("--package=raft", Verdict::Failed));
        assert!(!results.has_passed(&whole));
    }
}
