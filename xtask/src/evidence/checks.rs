//! Runs an ordinary row of the table of checks on the programs of the evidence.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::coverage::Coverage;
use super::figures::Figures;
use super::maturity::{CLIENT_FAULTS, USEFUL_PERCENT};
use super::programs::{Program, Programs};
use super::results::Outcome;
use crate::check::row::{Row, Step};
use crate::command::{self, root};

const CLIENTS_FILE: &str = "reliability/clients-under-faults.json";

#[derive(Deserialize)]
struct ClientResults {
    rows: Vec<ClientRow>,
}

#[derive(Deserialize)]
struct ClientRow {
    client: String,
    server: String,
    broken_promises: Vec<String>,
}

/// The program that drives a row's check; `None` if this one does.
///
/// # Panics
/// As [`commands_of`].
pub fn driver_of(row: &Row) -> Option<Program> {
    (!matches!(row.steps[..], [Step::WithServer(_)])).then(|| commands_of(row).0)
}

/// The program of a row's commands, and the arguments of each without the server.
///
/// # Panics
/// The row does anything else. A test tries all rows that are recorded.
fn commands_of(row: &Row) -> (Program, Vec<&'static str>) {
    let simulations: Vec<_> = row.commands().filter_map(|line| line.strip_prefix("$sim-cluster ")).collect();
    if simulations.len() == row.steps.len() {
        return (Program::SimCluster, simulations);
    }
    let [Step::Command(line)] = row.steps[..] else { panic!("{} must have one command", row.name) };
    match line.trim_end_matches(" --althing $release").strip_prefix("$e2e ") {
        Some(arguments) if !arguments.contains('$') => (Program::E2e, vec![arguments]),
        _ => panic!("{} needs a program that the evidence does not have", row.name),
    }
}

/// # Errors
/// It cannot be started, or breaks off before it has said what it found.
pub(super) fn run(row: &Row, programs: &Programs) -> anyhow::Result<Outcome> {
    if let [Step::WithServer(check)] = row.steps[..] {
        check(programs.path(Program::Althing))?;
        return Ok(Outcome { has_passed: true, ..Outcome::default() });
    }
    let (program, commands) = commands_of(row);
    if program == Program::SimCluster {
        return simulate(programs.path(program), &commands);
    }
    let mut command = Command::new(programs.path(program));
    command.args(commands.iter().flat_map(|arguments| arguments.split_whitespace()));
    command.arg("--althing").arg(programs.path(Program::Althing));
    if row.name == CLIENT_FAULTS {
        return client_faults(command);
    }
    let finished = command::tee(command)?;
    let figures = useful_work(&finished.output);
    Ok(Outcome { has_passed: finished.status.success(), figures, ..Outcome::default() })
}

/// Adds up what the runs have reached. One that fails does not stop the others.
fn simulate(sim_cluster: &Path, commands: &[&str]) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome { has_passed: true, ..Outcome::default() };
    for arguments in commands {
        let mut command = Command::new(sim_cluster);
        command.args(arguments.split_whitespace()).arg("--json");
        let finished = command::tee(command)?;
        let is_pinned = true;
        let coverage = Coverage::read(&finished.output, is_pinned);
        outcome.coverage.add(&coverage.context("sim-cluster printed no summary")?);
        outcome.has_passed &= finished.status.success();
    }
    Ok(outcome)
}

/// The lowest share of useful work that a check of overload has printed. Other checks print none.
fn useful_work(output: &str) -> Figures {
    let shares = output.lines().filter_map(|line| {
        let (_, rest) = line.split_once("useful share: ")?;
        rest.split_whitespace().next()?.parse::<f64>().ok()
    });
    let lowest = shares.map(|share| (share * 100.0).round() as u64).min();
    lowest.map(|percent| (USEFUL_PERCENT.to_owned(), percent.into())).into_iter().collect()
}

/// The figures say how many promises were broken to each client.
fn client_faults(mut command: Command) -> anyhow::Result<Outcome> {
    let file = root().join(CLIENTS_FILE);
    let before = fs::read(&file)?;
    command.arg("--save");
    let has_passed = command::tee(command)?.status.success();
    let saved = fs::read(&file)?;
    ensure!(saved != before, "the suite has not renewed {CLIENTS_FILE}");
    let ClientResults { rows } = serde_json::from_slice(&saved).context(CLIENTS_FILE)?;
    let own = rows.into_iter().filter(|row| row.server == "Althing");
    let figures = own.map(|row| (row.client, row.broken_promises.len().into())).collect();
    Ok(Outcome { has_passed, figures, ..Outcome::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_share_of_useful_work_is_recorded() {
        let figures = useful_work("useful share: 1.02\nok\n  useful share: 0.29 of the unloaded rate\n");
        assert_eq!(figures[USEFUL_PERCENT], 29.into());
        assert!(useful_work("ok\n").is_empty());
    }
}
