//! What a change touches, and the checks that guard it.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::Context;

use super::results::duration;
use super::row::{Guard, Row, Selected, Tier};
use super::table::{READ_BY_TESTS, TABLE};
use crate::command::{output, root, succeeds};
use crate::workspace::{self, Crate};

/// The page that `e2e login recipe` runs, instead of `e2e runbooks`.
const RECIPE: &str = "operating/two-teams.md";

/// Pages are named relative to `docs`.
const README: &str = "../README.md";

pub struct Change {
    /// Added, edited or removed, relative to the root.
    files: Vec<String>,
    /// The crates of those files.
    crates: BTreeSet<String>,
    workspace: Vec<Crate>,
}

impl Change {
    /// What differs from the last commit that `base` and `HEAD` share.
    ///
    /// # Errors
    /// There is no such commit.
    pub fn since(base: Option<&str>) -> anyhow::Result<Change> {
        let git = |arguments: &[&str]| output(Command::new("git").args(arguments));
        let has_upstream = succeeds(Command::new("git").args(["rev-parse", "@{upstream}"]));
        let base = base.unwrap_or(if has_upstream { "@{upstream}" } else { "HEAD" });
        let fork = git(&["merge-base", "--end-of-options", base, "HEAD"])
            .with_context(|| format!("cannot compare with {base}"))?;
        let listed = git(&["diff", "--name-only", "--no-renames", "-z", fork.trim(), "--"])?
            + &git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
        let files: Vec<String> = listed.split_terminator('\0').map(str::to_owned).collect();
        println!("Files that differ from {base}: {}", files.len());
        Change::of(files)
    }

    /// # Errors
    /// Cargo cannot read the manifests.
    pub fn of(files: Vec<String>) -> anyhow::Result<Change> {
        let workspace = workspace::crates()?;
        let crates = files.iter().flat_map(|file| workspace::built_from(&workspace, file)).collect();
        Ok(Change { files, crates, workspace })
    }

    /// The quick rows that guard it, and the rows of any tier that can be limited to it.
    pub fn selection(&self) -> Vec<Selected> {
        let select = |row: &'static Row| match row.narrow {
            Some(narrow) => narrow(self).map(|scope| Selected { row, scope }),
            None => (row.is_quick && self.is_guarded_by(row)).then(|| row.whole()),
        };
        TABLE.iter().filter_map(select).collect()
    }

    pub fn print_left_out(&self) {
        let rows: Vec<&Row> = TABLE
            .iter()
            .filter(|row| row.tier == Tier::Full && !row.is_quick && self.is_guarded_by(row))
            .collect();
        if !rows.is_empty() {
            let names: Vec<&str> = rows.iter().map(|row| row.name).collect();
            let time = duration(rows.iter().map(|row| row.seconds).sum());
            println!("\nThese longer checks also guard the change, and were left out (about {time}):");
            println!("  cargo xtask check {}", names.join(" "));
        }
    }

    pub fn touches(&self, guard: &str) -> bool {
        let guard = Guard::parse(guard);
        self.files.iter().any(|file| guard.covers(file, &self.crates))
    }

    /// Cargo's arguments that test the changed crates, their users, and the crates whose tests read a changed file.
    pub fn tests(&self) -> Option<Vec<String>> {
        let mut names = workspace::with_users(&self.workspace, self.crates.clone());
        names.extend(
            READ_BY_TESTS.iter().filter(|(path, _)| self.touches(path)).map(|(_, name)| (*name).to_owned()),
        );
        if names.is_empty() {
            return None;
        }
        let mut arguments = vec!["test".to_owned(), "--no-fail-fast".to_owned()];
        if names.len() == self.workspace.len() {
            arguments.push("--workspace".to_owned());
        } else {
            arguments.extend(names.iter().map(|name| format!("--package={name}")));
        }
        Some(arguments)
    }

    /// The arguments of `e2e runbooks` for the changed pages.
    pub fn runbooks(&self) -> Option<Vec<String>> {
        let mut arguments = self.pages(|page, text| {
            let is_runbook = page.starts_with("operating/") || page.starts_with("migrating/");
            (is_runbook || text.contains("\n<!-- scene:"))
                && page != RECIPE
                && !page.starts_with("internals/")
        })?;
        if self.touches("docs/operating/upgrading.md") {
            arguments.extend(["--released", "$latest"].map(str::to_owned));
        }
        Some(arguments)
    }

    /// The arguments of `e2e manual` for the changed pages.
    pub fn examples(&self) -> Option<Vec<String>> {
        let summary = fs::read_to_string(root().join("docs/SUMMARY.md")).ok()?;
        self.pages(|page, _| {
            let is_chapter = |line: &str| line.starts_with("- [") && line.ends_with(&format!("({page})"));
            [README, "start.md", "topics.md"].contains(&page)
                || (page.starts_with("services/") && summary.lines().any(is_chapter))
        })
    }

    pub fn recipe(&self) -> Option<Vec<String>> {
        self.pages(|page, _| page == RECIPE).map(|_| Vec::new())
    }

    /// The changed pages of the manual that `is_wanted` accepts by name and text.
    fn pages(&self, is_wanted: impl Fn(&str, &str) -> bool) -> Option<Vec<String>> {
        let wanted = self.files.iter().filter(|file| file.ends_with(".md")).filter_map(|file| {
            let page = if file == "README.md" { README } else { file.strip_prefix("docs/")? };
            is_wanted(page, &fs::read_to_string(root().join(file)).ok()?).then(|| page.to_owned())
        });
        Some(wanted.collect::<Vec<_>>()).filter(|pages| !pages.is_empty())
    }

    fn is_guarded_by(&self, row: &Row) -> bool {
        row.all_guards().iter().any(|guard| self.touches(guard))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn selected(file: &str) -> BTreeMap<&'static str, String> {
        let selection = Change::of(vec![file.to_owned()]).unwrap().selection();
        selection.into_iter().map(|it| (it.row.name, it.scope.join(" "))).collect()
    }

    #[test]
    fn a_state_machine_selects_its_tests_those_of_its_users_and_its_suites() {
        let rows = selected("crates/machines/redis-machine/src/lib.rs");
        for name in ["=redis-machine", "=redis-port", "=recordings", "=althing"] {
            assert!(rows["tests"].contains(name), "{rows:?}");
        }
        assert!(!rows["tests"].contains("=raft"), "{rows:?}");
        assert!(rows.contains_key("redis/generated") && rows.contains_key("lint/clippy"), "{rows:?}");
    }

    #[test]
    fn a_front_end_selects_only_its_own_quick_suites() {
        let rows = selected("crates/frontends/memcached-port/src/lib.rs");
        assert!(rows.contains_key("memcached/smoke"), "{rows:?}");
        for name in ["memcached/generated", "zookeeper/smoke", "seeds/short"] {
            assert!(!rows.contains_key(name), "{rows:?}");
        }
    }

    #[test]
    fn the_python_library_selects_its_linters_and_its_tests() {
        let rows = selected("clients/python/src/althing/_lock.py");
        assert_eq!(rows.into_keys().collect::<Vec<_>>(), ["lint/python", "transactions/clients"]);
    }

    #[test]
    fn a_page_selects_the_suite_that_runs_it() {
        assert_eq!(selected("docs/operating/members.md")["manual/runbooks"], "operating/members.md");
        assert!(selected("docs/operating/upgrading.md")["manual/runbooks"].contains("--released"));
        assert_eq!(selected("docs/services/redis.md")["manual/examples"], "services/redis.md");
        assert_eq!(selected("README.md")["manual/examples"], README);
        assert!(selected("docs/operating/two-teams.md").contains_key("login/recipe"));
        assert!(!selected("docs/operating/removed.md").contains_key("manual/runbooks"));
    }

    #[test]
    fn a_shared_file_selects_the_crates_that_share_it() {
        assert_eq!(selected("Cargo.lock")["tests"], "test --no-fail-fast --workspace");
        assert!(selected("crates/algorithms/planted.rs")["tests"].contains("=swim"));
    }
}
