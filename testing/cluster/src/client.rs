//! `althing` and `etcdctl` as clients.

use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::simulated;

/// A command-line client of some endpoints. A `line` is its arguments, none of which has a space.
///
/// Every method fails if the program cannot be started or does not do what the method expects.
#[derive(Clone)]
pub struct Client {
    program: PathBuf,
    endpoints: String,
    variables: Vec<(&'static str, String)>,
}

impl Client {
    /// A client with time-outs that suit a busy machine.
    pub fn new(program: PathBuf, endpoints: String) -> Client {
        let timeouts = ["ETCDCTL_COMMAND_TIMEOUT", "ETCDCTL_DIAL_TIMEOUT"];
        Client { program, endpoints, variables: timeouts.map(|name| (name, "30s".to_owned())).into() }
    }

    /// Adds variables to its environment.
    pub fn with(mut self, variables: impl IntoIterator<Item = (&'static str, String)>) -> Client {
        self.variables.extend(variables);
        self
    }

    /// The command, for arguments of any kind.
    pub fn bare(&self) -> Command {
        let mut command = Command::new(&self.program);
        // The developer's shell may have the settings of another cluster.
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if name.starts_with("ALTHING_") || name.starts_with("ETCDCTL_") {
                command.env_remove(name);
            }
        }
        command.envs(self.variables.iter().cloned()).args(["--endpoints", &self.endpoints]);
        command
    }

    /// The command with its arguments.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.bare();
        command.args(line.split(' '));
        command
    }

    /// Its output without the last line break.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        self.stdout_of_success(line, &self.execute(line)?)
    }

    /// The same without blocking. Dropping the future kills a real process.
    pub async fn run_async(self, line: String) -> anyhow::Result<String> {
        if simulated::installed().is_some() {
            return tokio::task::spawn_blocking(move || self.run(&line)).await?;
        }
        let mut command = tokio::process::Command::from(self.command(&line));
        self.stdout_of_success(&line, &command.stdin(Stdio::null()).kill_on_drop(true).output().await?)
    }

    /// Its output, even if it fails.
    pub fn output(&self, line: &str) -> anyhow::Result<String> {
        Ok(String::from_utf8(self.execute(line)?.stdout)?)
    }

    /// Its output, parsed.
    pub fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(line)?)?)
    }

    /// Checks that the output is exactly `expected`.
    pub fn prints(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.run(line)?;
        ensure!(found == expected, "`{line}` at {} printed {found:?}, not {expected:?}", self.endpoints);
        Ok(())
    }

    /// Checks that the output contains `expected`.
    pub fn mentions(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.run(line)?;
        ensure!(
            found.contains(expected),
            "`{line}` at {} printed {found:?}, without {expected:?}",
            self.endpoints
        );
        Ok(())
    }

    /// Checks that the command fails, with `reason` on its standard error.
    pub fn is_refused(&self, line: &str, reason: &str) -> anyhow::Result<()> {
        let output = self.execute(line)?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success(), "`{line}` was not refused");
        ensure!(said.contains(reason), "`{line}` does not say {reason:?}: {said}");
        Ok(())
    }

    /// Repeats a change until it is done, or is refused with `done` because an earlier attempt took effect.
    pub fn insist(&self, line: &str, done: &str) -> anyhow::Result<()> {
        crate::wait::eventually(|| match self.run(line) {
            Err(error) if !format!("{error:#}").contains(done) => Err(error),
            _ => Ok(()),
        })
    }

    /// Creates a token, and returns its secret. An attempt without an answer may have made one, which the next revokes.
    pub fn create_token(&self, user: &str, name: &str) -> anyhow::Result<String> {
        crate::wait::eventually(|| {
            self.run(&format!("token create {user} {name}")).inspect_err(|_| {
                self.run(&format!("token revoke {user} {name}")).ok(); // there may be none
            })
        })
    }

    fn execute(&self, line: &str) -> anyhow::Result<Output> {
        let mut command = self.command(line);
        match simulated::installed() {
            Some(simulator) => {
                Ok(simulator.run(command.get_args().map(|it| it.display().to_string()).collect()))
            }
            None => command.output().with_context(|| format!("cannot start {command:?}")),
        }
    }

    fn stdout_of_success(&self, line: &str, output: &Output) -> anyhow::Result<String> {
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(
            output.status.success(),
            "{:?} ended with {}:\n{stdout}{stderr}",
            self.command(line),
            output.status
        );
        Ok(stdout.trim_end().to_owned())
    }
}
