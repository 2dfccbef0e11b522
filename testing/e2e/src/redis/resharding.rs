//! Changes the number of shards under redis-py's Cluster client.

use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use super::clients::script;
use super::deployment::{Deployment, SECOND};
use cluster::tools::{self, Althing};

/// A program whose output is read line by line. It is killed if it is dropped early.
pub(super) struct Running {
    child: Child,
    output: std::io::Lines<BufReader<ChildStdout>>,
}

/// Kills all members in the middle of a reshard from 2 to 4, while a client writes.
pub(super) fn crash(althing: &Althing) -> anyhow::Result<()> {
    let python = python()?;
    let mut deployment = Deployment::start(althing, 3)?;
    deployment.create_second("--shards 2")?;
    let mut client = Running::start(
        Command::new(python).arg("-B").arg(script("reshard_load.py")).arg(ports(&deployment)),
    )?;
    ensure!(client.line()? == "loaded");

    let mut reshard = Running::start(
        deployment.command().args(["--json", "keyspace", "reshard", SECOND, "--shards", "4"]),
    )?;
    let at_kill = reshard.progress_until(|progress| progress["slots_moved"] != 0)?;
    deployment.kill(&[0, 1, 2])?;
    deployment.restart(&[0, 1, 2])?;
    let is_done = |progress: &Value| progress["state"] == "done";
    let last = if is_done(&at_kill) { at_kill.clone() } else { reshard.progress_until(is_done)? };
    ensure!(last["shards"] == 4 && last["slots_moved"] == 8192, "the reshard ended with {last}");
    reshard.finish()?;

    drop(client.child.stdin.take());
    let verdict = client.line()?;
    client.finish()?;
    println!(
        "redis: resharded from 2 to 4 through a kill of all members after {} slots; {verdict}",
        at_kill["slots_moved"]
    );
    Ok(())
}

/// Uses a keyspace through members that do not host it, and reshards it up and down under waiting and subscribed clients.
pub(super) fn features(althing: &Althing) -> anyhow::Result<()> {
    let (python, deployment) = (python()?, Deployment::start(althing, 3)?);
    deployment.create_second("--replicas 1")?;
    let mut check = Command::new(python);
    check.arg("-B").arg(script("reshard_features.py")).arg(ports(&deployment));
    print!(
        "{}",
        tools::run(
            check.arg(&althing.binary).arg(deployment.cluster.endpoints()).arg(deployment.cluster.dir())
        )?
    );
    Ok(())
}

fn python() -> anyhow::Result<PathBuf> {
    tools::python_with("python-redis-cluster", &["redis==8.2.1"])
}

fn ports(deployment: &Deployment) -> String {
    deployment.second_ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",")
}

impl Running {
    pub(super) fn start(command: &mut Command) -> anyhow::Result<Running> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let output = BufReader::new(child.stdout.take().context("no output")?).lines();
        Ok(Running { child, output })
    }

    fn line(&mut self) -> anyhow::Result<String> {
        Ok(self.output.next().context("a program ended early")??)
    }

    fn progress_until(&mut self, is_reached: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        loop {
            let progress = serde_json::from_str(&self.line()?)?;
            if is_reached(&progress) {
                return Ok(progress);
            }
        }
    }

    pub(super) fn finish(mut self) -> anyhow::Result<()> {
        let status = self.child.wait()?;
        ensure!(status.success(), "a program ended with {status}");
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).ok(); // it has usually ended
    }
}
