//! redis-py's Cluster client, writing in a process of its own (`cluster_load.py`).

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use anyhow::{Context, ensure};
use cluster::tools;

const PYTHON_PACKAGES: [&str; 1] = ["redis==8.2.1"];

/// Dropping it kills the client.
pub struct RedisLoad {
    process: Child,
    orders: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl RedisLoad {
    /// Starts the client, which fills the keyspace and then writes at a steady pace.
    pub fn start(ports: impl Iterator<Item = u16>) -> anyhow::Result<RedisLoad> {
        let mut command = Command::new(tools::python_with("python-redis-cluster", &PYTHON_PACKAGES)?);
        command.arg("-B").arg(tools::scripts_dir().join("clients/placement/cluster_load.py"));
        command.args(ports.map(|port| port.to_string())).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().context("cannot start Python")?;
        let orders = process.stdin.take().context("no input")?;
        let answers = BufReader::new(process.stdout.take().context("no output")?);
        Ok(RedisLoad { process, orders, answers })
    }

    /// Waits for further acknowledged writes all over the slots, and says what the client has met since the last call.
    pub fn goes_on(&mut self) -> anyhow::Result<String> {
        self.ask("progress")
    }

    /// Reads back everything that was acknowledged.
    pub fn verify(&mut self) -> anyhow::Result<String> {
        self.ask("verify")
    }

    fn ask(&mut self, order: &str) -> anyhow::Result<String> {
        writeln!(self.orders, "{order}")?;
        let mut answer = String::new();
        ensure!(self.answers.read_line(&mut answer)? > 0, "redis-py failed at `{order}`");
        Ok(answer.trim_end().to_owned())
    }
}

impl Drop for RedisLoad {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
