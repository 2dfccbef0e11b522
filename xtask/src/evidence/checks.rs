//! Runs an ordinary row of the table of checks on the programs of the evidence.

use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::coverage::Coverage;
use super::maturity::CLIENT_FAULTS;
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

/// The program of a row's only command, and its arguments without the server.
///
/// # Panics
/// The row does anything else. A test tries all rows that are recorded.
pub fn command_of(row: &Row) -> (Program, &'static str) {
    let [Step::Command(line)] = row.steps[..] else { panic!("{} must have one command", row.name) };
    match line.trim_end_matches(" --althing $release").split_once(' ') {
        Some(("$e2e", arguments)) if !arguments.contains('$') => (Program::E2e, arguments),
        Some(("$sim-cluster", arguments)) => (Program::SimCluster, arguments),
        _ => panic!("{} needs a program that the evidence does not have", row.name),
    }
}

/// # Errors
/// It cannot be started, or breaks off before it has said what it found.
pub(super) fn run(row: &Row, programs: &Programs) -> anyhow::Result<Outcome> {
    let (program, arguments) = command_of(row);
    let mut command = Command::new(programs.path(program));
    command.args(arguments.split_whitespace());
    if program == Program::SimCluster {
        command.arg("--json");
        let finished = command::tee(command)?;
        let coverage = Coverage::read(&finished.output).context("sim-cluster printed no summary")?;
        return Ok(Outcome { has_passed: finished.status.success(), coverage, ..Outcome::default() });
    }
    command.arg("--althing").arg(programs.path(Program::Althing));
    if row.name == CLIENT_FAULTS {
        return client_faults(command);
    }
    command::run(&mut command)?;
    Ok(Outcome { has_passed: true, ..Outcome::default() })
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
