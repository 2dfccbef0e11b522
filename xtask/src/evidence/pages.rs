//! The results in the books and in `reliability/`, between `<!-- evidence: NAME -->` and `<!-- end -->`.

use std::fs;

use anyhow::{Context, ensure};
use report::campaign::{Campaign, Kind};

use super::maturity::sections;
use super::results::{Record, Results, abbreviated};
use super::{Method, Part, comparison, figures};
use crate::check::code::Code;
use crate::command::root;
use crate::{ledger, parts, simulation};

/// Computes the text between a page's markers.
type Section = fn(&Results, &[Campaign]) -> String;

/// Each page, the name of its section, and what stands there.
const PAGES: [(&str, &str, Section); 7] = [
    ("README.md", "services", sections::services),
    ("docs/concepts/why.md", "maturity", sections::levels),
    ("docs/reference/maturity.md", "faults", |_, _| sections::known_faults()),
    ("reliability/maturity.md", "checks", sections::details),
    ("reliability/suites.md", "suites", |results, _| suites(results)),
    ("reliability/campaigns.md", "campaigns", campaigns),
    ("docs/internals/protocols/README.md", "comparison", |results, _| compared(results)),
];

const FAILED: &str = "**Failed**";

/// Writes the saved results into the pages, and the sums of the ledger that depend on them.
///
/// # Errors
/// A file cannot be read or written, or a page has lost its markers.
pub fn write() -> anyhow::Result<()> {
    for (page, text) in stale_pages()? {
        fs::write(root().join(page), text).with_context(|| format!("cannot write {page}"))?;
    }
    ledger::write()
}

/// What the gate wants: pages that say what the saved results say.
///
/// # Errors
/// One does not.
pub fn check() -> anyhow::Result<()> {
    let stale: Vec<&str> = stale_pages()?.into_iter().map(|(page, _)| page).collect();
    ensure!(stale.is_empty(), "the evidence in {} is stale: cargo xtask docs", stale.join(" and "));
    Ok(())
}

/// Each with the text that it should have.
fn stale_pages() -> anyhow::Result<Vec<(&'static str, String)>> {
    let mut results = Results::load()?;
    results.expire(&Code::checked_out()?);
    let ledger = ledger::read()?;
    let mut stale = Vec::new();
    for (page, name, section) in PAGES {
        let text = fs::read_to_string(root().join(page)).with_context(|| format!("cannot read {page}"))?;
        let current = filled_in(&text, name, &section(&results, &ledger)).context(page)?;
        if current != text {
            stale.push((page, current));
        }
    }
    Ok(stale)
}

fn filled_in(text: &str, name: &str, section: &str) -> anyhow::Result<String> {
    ensure!(text.contains(&format!("<!-- evidence: {name} -->")), "the marker of {name} is missing");
    parts::fill_in(text, "evidence", |found| {
        ensure!(found == name, "there is no part called {found}; there is only: {name}");
        Ok(section.to_owned())
    })
}

fn suites(results: &Results) -> String {
    let mut table = "| Suite | Result | Commit | Date | Part |\n|---|---|---|---|---|".to_owned();
    for part in Part::all() {
        let Method::Suite(suite) = part.method else { continue };
        table += &row(suite.title, part, results, |record| {
            let cores = if suite.is_timed() { format!(" on {} cores", record.cores) } else { String::new() };
            let summary = figures::fill(suite.summary, &record.outcome.figures);
            match (record.outcome.has_passed, summary) {
                (true, Some(summary)) if suite.is_timed() => format!("Passed{cores}: {summary}"),
                (true, Some(summary)) => summary,
                (false, Some(summary)) => format!("{FAILED}{cores}: {summary}"),
                (_, None) => FAILED.to_owned(),
            }
        });
    }
    table
}

/// A row sums up all campaigns at its commit, so a later clean one does not hide a failure.
fn campaigns(results: &Results, ledger: &[Campaign]) -> String {
    let mut table = "| campaign | result | commit | date | part |\n|---|---|---|---|---|".to_owned();
    for part in Part::all() {
        let Method::Campaign(runner) = part.method else { continue };
        table += &row(runner.title(), part, results, |record| {
            let is_own = |line: &&Campaign| line.kind == runner.kind() && results.is_current(line);
            let lines: Vec<&Campaign> = ledger.iter().filter(is_own).collect();
            let failures: usize = lines.iter().map(|line| line.failures.len()).sum();
            let extent = match runner.kind() {
                Kind::Sim => "the next table's campaigns, each at its own commit".to_owned(),
                kind => ledger::extent(kind, &lines),
            };
            match failures {
                _ if lines.is_empty() => FAILED.to_owned(),
                0 if record.outcome.has_passed => format!("No failure in {extent}"),
                0 => format!("{FAILED}: the last run broke off. No check failed in {extent}"),
                _ => format!("{FAILED}: {failures} of the checks, in {extent}"),
            }
        });
    }
    let open: usize = ledger.iter().map(|line| line.open().count()).sum();
    let protocols = protocols(results, ledger);
    format!("{table}\n\n{protocols}\n\nOpen failures in the whole ledger, of any commit: {open}.")
}

/// The simulator's counts have no total: the protocols with cheap seeds would hide how few the others ran.
fn protocols(results: &Results, ledger: &[Campaign]) -> String {
    let mut table = "| simulated protocol | what ran | failures | commit |\n|---|---|---|---|".to_owned();
    let current = ledger.iter().filter(|line| line.kind == Kind::Sim && results.is_current(line));
    let mut names = [&simulation::PROTOCOLS[..], simulation::ALGORITHMS].concat();
    for line in current.clone() {
        if !names.contains(&line.protocol.as_str()) {
            names.push(&line.protocol);
        }
    }
    for name in names {
        let lines: Vec<&Campaign> = current.clone().filter(|line| line.protocol == name).collect();
        let failures: usize = lines.iter().map(|line| line.failures.len()).sum();
        table += &if lines.is_empty() {
            format!("\n| `{name}` | Not run | | |")
        } else {
            format!(
                "\n| `{name}` | {} | {failures} | `{}` |",
                ledger::extent(Kind::Sim, &lines),
                abbreviated(&lines[0].commit)
            )
        };
    }
    table
}

fn compared(results: &Results) -> String {
    let Some(record) = results.0.get("comparison") else { return "Not run.".to_owned() };
    let run = format!("`althing {}`", comparison::ARGUMENTS);
    let when = format!("at commit `{}`, on {}", abbreviated(&record.commit), record.date);
    if record.outcome.has_passed {
        format!("{run} gave these figures {when}.\n\n{}", comparison::tables(&record.outcome.figures))
    } else {
        format!("{FAILED}: {run} {when}.")
    }
}

fn row(title: &str, part: Part, results: &Results, result: impl Fn(&Record) -> String) -> String {
    let cells = results.0.get(part.name()).map_or_else(
        || "Not run | | |".to_owned(),
        |record| format!("{} | `{}` | {} |", result(record), abbreviated(&record.commit), record.date),
    );
    format!("\n| {title} | {cells} `{}` |", part.name())
}

#[cfg(test)]
mod tests {
    use report::campaign::{Begun, Cases, Failed};
    use serde_json::json;

    use super::*;

    #[test]
    fn a_suite_shows_its_commit_and_never_hides_a_failure() {
        let counts = json!({ "passed": 50, "total": 54 });
        let row = |has_passed, figures| {
            let table = suites(&results("memccapable", has_passed, figures));
            table.lines().find(|line| line.contains("`memccapable`")).unwrap().to_owned()
        };
        assert_eq!(
            row(true, &counts),
            "| `memccapable` | 50 of 54 tests pass | `01234567` | 2026-01-02 | `memccapable` |"
        );
        assert!(row(false, &counts).contains("| **Failed**: 50 of 54 tests pass |"));
        assert!(row(false, &json!({})).contains("| **Failed** |"));
        assert!(suites(&Results::default()).contains("| kazoo's tests | Not run | | | `kazoo` |"));
    }

    #[test]
    fn a_campaign_counts_all_lines_of_its_commit_and_no_others() {
        let clean = Campaign {
            commit: "0123456789".to_owned(),
            cases: Cases { from: 0, count: 600 },
            real_minutes: 15.0,
            ..Campaign::ended(Kind::Cluster, &Begun::now())
        };
        let failure =
            Failed { case: "7".to_owned(), promise: String::new(), replay: String::new(), closed: None };
        let failed = Campaign { failures: vec![failure], ..clean.clone() };
        let older = Campaign { commit: "abc".to_owned(), ..failed.clone() };
        let of_other_kind = Campaign { kind: Kind::Sim, ..clean.clone() };
        let page =
            |has_passed, lines: &[Campaign]| campaigns(&results("cluster", has_passed, &json!({})), lines);

        let text = page(true, &[older, of_other_kind, clean.clone(), clean.clone()]);
        assert!(text.contains("| No failure in 1,200 seeds, run in 30 min | `01234567` |"), "{text}");
        assert!(text.ends_with("of any commit: 1."), "{text}");
        assert!(
            page(true, &[failed, clean.clone()]).contains("| **Failed**: 1 of the checks, in 1,200 seeds")
        );
        assert!(page(false, &[clean]).contains("| **Failed**: the last run broke off"));
        assert!(page(true, &[]).contains("| **Failed** |"));
    }

    #[test]
    fn no_total_hides_how_few_seeds_a_protocol_ran() {
        let line = |protocol: &str, count, real_minutes| Campaign {
            commit: "0123456789".to_owned(),
            protocol: protocol.to_owned(),
            cases: Cases { from: 0, count },
            real_minutes,
            ..Campaign::ended(Kind::Sim, &Begun::now())
        };
        let lines = [line("raft", 25, 5.0), line("2pc", 5000, 0.1)];
        let text = campaigns(&results("sim", true, &json!({})), &lines);
        assert!(
            text.contains("| `raft` | 25 seeds, run in 5 min | 0 | `01234567` |\n| `zab` | Not run | |"),
            "{text}"
        );
        assert!(text.contains("| `2pc` | 5,000 seeds, run in 6 s | 0 |"), "{text}");
        assert!(!text.contains("5,025"), "{text}");
    }

    #[test]
    fn a_page_cannot_drop_its_section() {
        let page = "a\n<!-- evidence: suites -->\nold\n<!-- end -->\nb";
        assert_eq!(filled_in(page, "suites", "new").unwrap(), page.replace("old", "new"));
        assert!(filled_in("a\nold\nb", "suites", "new").is_err());
    }

    fn results(part: &str, has_passed: bool, figures: &serde_json::Value) -> Results {
        let record = json!({ "commit": "0123456789", "version": "0.4.0", "date": "2026-01-02", "cores": 2,
                             "passed": has_passed, "figures": figures });
        serde_json::from_str(&json!({ part: record }).to_string()).unwrap()
    }
}
