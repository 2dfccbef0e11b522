//! The conformance suite's drivers as a release had them, each on that release's library.
//!
//! `clients/transactions/conformance/programs.py` describes their programs and events.

use std::io::{PipeWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::Logged;
use cluster::tools;
use cluster::wait::{PATIENCE, within};
use serde_json::Value;

const CONFORMANCE: &str = "testing/e2e/clients/transactions/conformance";
const PYTHON_PACKAGES: [&str; 3] = ["sqlalchemy[asyncio]", "psycopg[binary]", "aiomysql"];
/// Runs the release's own build script.
const BUILD: &str =
    "import json, libraries as l; print(json.dumps([(it, l.driver_command(it)) for it in l.LIBRARIES]))";

pub struct Library {
    pub name: String,
    /// Starts its driver.
    command: Vec<String>,
}

pub struct Driver {
    process: Logged,
    input: PipeWriter,
    /// Where the output of the current program begins.
    offset: usize,
}

/// Builds the drivers of the release whose binary this is. Its name must end with its commit.
pub fn build(released: &Path) -> anyhow::Result<Vec<Library>> {
    let name = released.file_name().unwrap_or_default().to_string_lossy();
    let commit = name.strip_prefix("althing-").context("the released binary must be named althing-COMMIT")?;
    let conformance = extract(commit)?.join(CONFORMANCE);
    let python = tools::python_with("released-libraries", &PYTHON_PACKAGES)?;
    let built = tools::run(Command::new(python).current_dir(conformance).args(["-B", "-c", BUILD]))?;
    let commands: Vec<(String, Vec<String>)> = serde_json::from_str(&built)?;
    Ok(commands.into_iter().map(|(name, command)| Library { name, command }).collect())
}

/// Files keep the time of their commit, so extracting them again makes cargo rebuild nothing.
fn extract(commit: &str) -> anyhow::Result<PathBuf> {
    let root = tools::tools_dir()?.join(format!("libraries-{commit}"));
    std::fs::create_dir_all(&root)?;
    let archive = tempfile::NamedTempFile::new()?;
    let mut git = Command::new("git");
    git.current_dir(tools::scripts_dir().join("../..")).args(["archive", "--output"]).arg(archive.path());
    tools::run(git.args([commit, "clients", "examples", "testing/e2e/clients/transactions"]))?;
    tools::run(Command::new("tar").current_dir(&root).arg("-xf").arg(archive.path()))?;
    Ok(root)
}

impl Driver {
    pub fn start(library: &Library, environment: &[(&str, String)]) -> anyhow::Result<Driver> {
        let (program, arguments) = library.command.split_first().context("the command is empty")?;
        let (reader, input) = std::io::pipe()?;
        let mut command = Command::new(program);
        command.args(arguments).envs(environment.iter().cloned());
        Ok(Driver { process: Logged::reading(reader, &mut command)?, input, offset: 0 })
    }

    /// Starts a program of one step.
    pub fn run(&mut self, step: &Value) -> anyhow::Result<()> {
        self.offset = self.process.said().len();
        Ok(writeln!(self.input, "[{step}]")?)
    }

    /// Ends the program's pause.
    pub fn resume(&mut self) -> anyhow::Result<()> {
        Ok(writeln!(self.input, "go")?)
    }

    /// Waits for an event of the current program, and returns its value. `None` if the program has ended without it.
    pub fn expect(&mut self, event: &str) -> anyhow::Result<Option<String>> {
        let value = within(PATIENCE, event, || {
            ensure!(!self.process.has_ended()?, "the driver has ended");
            let output = self.output();
            let value = value_of(event, &output);
            Ok((value.is_some() || value_of("end", &output).is_some()).then_some(value))
        });
        value.with_context(|| self.output())
    }

    /// What the current program has printed.
    pub fn output(&self) -> String {
        self.process.said().split_off(self.offset)
    }
}

fn value_of(event: &str, output: &str) -> Option<String> {
    let mut lines = output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
    lines.find_map(|line| {
        let (name, value) = line.split_once(' ').unwrap_or((line, ""));
        (name == event).then(|| value.to_owned())
    })
}
