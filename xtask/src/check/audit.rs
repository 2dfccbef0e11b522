//! Checks the table itself: it names only what exists, and leaves out no suite and no ignored test.

use std::fs;
use std::process::Command;

use anyhow::ensure;

use super::change::Change;
use super::row::Row;
use super::table::{READ_BY_TESTS, TABLE};
use crate::builds::{E2E, Program};
use crate::command::{self, root};
use crate::workspace;

/// # Errors
/// A suite of `e2e` or a part of one has no row, or a row has arguments that `e2e` refuses.
pub fn suites() -> anyhow::Result<()> {
    let mut e2e = Command::new(E2E.path());
    e2e.arg("covered-by").args(TABLE.iter().flat_map(Row::suites));
    ensure!(command::tee(e2e)?.status.success(), "xtask/src/check/table.rs does not match the suites of e2e");
    Ok(())
}

/// # Errors
/// Names each fault of the table.
pub fn rows() -> anyhow::Result<()> {
    let files = workspace::files()?;
    let mut faults = ignored_tests_without_a_row(&files)?;
    let everything = Change::of(files)?;
    faults.extend(TABLE.iter().flat_map(|row| faults_of(row, &everything)));
    let unknown =
        READ_BY_TESTS.iter().flat_map(|(path, name)| [path, name]).filter(|it| !everything.touches(it));
    faults.extend(unknown.map(|name| format!("READ_BY_TESTS names {name}, which does not exist")));
    ensure!(faults.is_empty(), "in xtask/src/check/table.rs:\n{}", faults.join("\n"));
    Ok(())
}

fn faults_of(row: &Row, everything: &Change) -> Vec<String> {
    let guards = row.guards.iter().copied().filter(|guard| !everything.touches(guard));
    let words = row.commands().flat_map(str::split_whitespace);
    let programs = words.filter(|word| word.starts_with('$') && Program::named(word).is_none());
    let mut faults: Vec<String> = guards
        .chain(programs)
        .map(|name| format!("{} names {name}, which does not exist", row.name))
        .collect();
    if row.guards.is_empty() || row.steps.is_empty() {
        faults.push(format!("{} must run something and guard something", row.name));
    }
    if TABLE.iter().filter(|other| other.is_named(row.name)).count() > 1 {
        faults.push(format!("{} is also the name of another row or a group", row.name));
    }
    faults
}

fn ignored_tests_without_a_row(files: &[String]) -> anyhow::Result<Vec<String>> {
    let crates = workspace::crates()?;
    let mut faults = Vec::new();
    for file in files.iter().filter(|file| file.ends_with(".rs")) {
        let Some(owner) = workspace::owner(&crates, file) else { continue };
        let wanted = format!("cargo test -p {} -- --ignored", owner.name);
        if fs::read_to_string(root().join(file))?
            .lines()
            .any(|line| line.trim_start().starts_with("#[ignore"))
            && !TABLE.iter().flat_map(Row::commands).any(|command| command.starts_with(&wanted))
        {
            faults.push(format!("{file} has an ignored test, and no row runs `{wanted}`"));
        }
    }
    Ok(faults)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::check::row::gate;

    #[test]
    fn the_two_aliases_for_tests_divide_the_workspace_at_the_folder_of_the_product() {
        let config = fs::read_to_string(root().join(".cargo/config.toml")).unwrap();
        let named = |flag| {
            let words = config.split([' ', '"']).filter_map(|word| word.strip_prefix(flag));
            words.map(str::to_owned).collect::<BTreeSet<_>>()
        };
        let (crates, files) = (workspace::crates().unwrap(), workspace::files().unwrap());
        let outside = files.iter().filter(|file| !file.starts_with("crates/"));
        let harnesses: BTreeSet<_> =
            outside.filter_map(|file| Some(workspace::owner(&crates, file)?.name.clone())).collect();
        assert_eq!(named("--exclude="), harnesses);
        assert_eq!(named("--package="), harnesses);
    }

    #[test]
    fn a_row_may_name_only_what_exists() {
        let everything = Change::of(vec!["xtask/src/main.rs".to_owned()]).unwrap();
        let faults =
            |command, guards| faults_of(&gate("new", 1).runs(command).guards(guards), &everything).len();
        assert_eq!(faults("$e2e locks", "xtask xtask/src *.rs"), 0);
        assert_eq!(faults("$e3e locks", "ytask xtask/sr *.cobol"), 4);
        assert_eq!(faults("$e2e locks", ""), 1);
    }
}
