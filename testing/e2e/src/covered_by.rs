//! Compares the table of checks with the suites and parts that the command line declares.
//!
//! A part is a value of a positional argument, a subcommand, or the flag `--all`. What a suite does without a subcommand is one too.

use std::collections::BTreeSet;

use anyhow::{Context, ensure};
use clap::{Arg, ArgMatches, Command};

/// # Errors
/// A line is not accepted, or no line runs some part.
pub fn check(program: &Command, lines: &[String]) -> anyhow::Result<()> {
    let suites = program.get_subcommands().filter(|suite| !suite.is_hide_set());
    let mut missing: BTreeSet<String> = suites.flat_map(|suite| named(suite, declared(suite))).collect();
    let count = missing.len();
    for line in lines {
        let words = ["e2e"].into_iter().chain(line.split_whitespace());
        let matches = program
            .clone()
            .try_get_matches_from(words)
            .with_context(|| format!("`e2e {line}` is refused"))?;
        let (name, matches) = matches.subcommand().context("a line names no suite")?;
        let suite = program.find_subcommand(name).expect("it was parsed");
        for part in named(suite, selected(suite, matches)) {
            missing.remove(&part);
        }
    }
    ensure!(missing.is_empty(), "no check runs: {}", Vec::from_iter(missing).join(", "));
    println!("each of {count} suites and parts has a check");
    Ok(())
}

fn declared(suite: &Command) -> Vec<String> {
    let mut parts = vec![String::new()];
    parts.extend(suite.get_subcommands().map(|part| part.get_name().to_owned()));
    parts.extend(suite.get_positionals().flat_map(values));
    parts.extend(has_all_flag(suite).then(|| "--all".to_owned()));
    parts
}

fn selected(suite: &Command, matches: &ArgMatches) -> Vec<String> {
    let mut parts = vec![matches.subcommand_name().unwrap_or_default().to_owned()];
    for argument in suite.get_positionals() {
        match matches.get_raw(argument.get_id().as_str()) {
            Some(given) => parts.extend(given.map(|part| part.to_string_lossy().into_owned())),
            // A suite that has no default runs all its parts.
            None => parts.extend(values(argument)),
        }
    }
    parts.extend((has_all_flag(suite) && matches.get_flag("all")).then(|| "--all".to_owned()));
    parts
}

fn values(argument: &Arg) -> Vec<String> {
    let values = argument.get_value_parser().possible_values().into_iter().flatten();
    values.map(|value| value.get_name().to_owned()).collect()
}

fn has_all_flag(suite: &Command) -> bool {
    suite.get_arguments().any(|argument| argument.get_id() == "all")
}

fn named(suite: &Command, parts: Vec<String>) -> impl Iterator<Item = String> {
    parts.into_iter().map(|part| format!("{} {part}", suite.get_name()).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn suites_and_parts_without_a_line_are_named() {
        let lines = ["redis", "registry", "alerts", "keyspaces dev"].map(str::to_owned);
        let error = check(&crate::Flags::command(), &lines).unwrap_err().to_string();
        let missing: Vec<&str> = error.split([':', ',']).map(str::trim).collect();
        for part in ["locks", "redis stalls", "alerts --all", "keyspaces", "keyspaces faults"] {
            assert!(missing.contains(&part), "{part}: {error}");
        }
        for part in ["redis crashes", "registry vault", "alerts", "keyspaces dev", "covered-by"] {
            assert!(!missing.contains(&part), "{part}: {error}");
        }
    }
}
