//! Changes the number of shards under redis-py's Cluster client.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use serde_json::Value;

use super::clients::script;
use super::members;
use super::members::SECOND;

/// A program whose output is read line by line. It is killed if it is dropped early.
pub(super) struct Running {
    child: Child,
    output: std::io::Lines<BufReader<ChildStdout>>,
}

/// Kills all members in the middle of a reshard from 2 to 4, and cancels the way back, while a client writes.
pub(super) fn crash(althing: &Althing) -> anyhow::Result<()> {
    let python = python()?;
    let mut cluster = members::start(althing, 3)?;
    members::create_second(&cluster, "--shards 2")?;
    let mut client =
        Running::start(Command::new(python).arg("-B").arg(script("reshard_load.py")).arg(ports(&cluster)))?;
    ensure!(client.line()? == "loaded");

    let mut reshard = Running::start(
        cluster.admin().bare().args(["--json", "keyspace", "reshard", SECOND, "--shards", "4"]),
    )?;
    let at_kill = reshard.progress_until(|progress| progress["slots_moved"] != 0)?;
    cluster.kill(&[0, 1, 2])?;
    members::restart(&mut cluster, &[0, 1, 2])?;
    let is_done = |progress: &Value| progress["state"] == "done";
    let last = if is_done(&at_kill) { at_kill.clone() } else { reshard.progress_until(is_done)? };
    ensure!(last["shards"] == 4 && last["slots_moved"] == 8192, "the reshard ended with {last}");
    reshard.finish()?;
    cancel(&cluster)?;

    drop(client.child.stdin.take());
    let verdict = client.line()?;
    client.finish()?;
    println!(
        "redis: resharded from 2 to 4 through a kill of all members after {} slots; {verdict}",
        at_kill["slots_moved"]
    );
    Ok(())
}

/// The reshard's own command fails if, and only if, the cancellation came in time. Coming too late is the only way for that to fail.
fn cancel(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.admin();
    let mut reshard =
        Running::start(admin.bare().args(["--json", "keyspace", "reshard", SECOND, "--shards", "2"]))?;
    reshard.progress_until(|progress| progress["state"] != "preparing")?;
    let cancelled = admin.run(&format!("keyspace reshard {SECOND} --cancel"));
    if let Err(error) = &cancelled {
        ensure!(format!("{error:#}").contains("is not being resharded"), "it is not cancelled: {error:#}");
    }
    let last = reshard.progress_until(|progress| progress["state"] == "done")?;
    ensure!(
        last["cancelled"] == cancelled.is_ok(),
        "it ended with {last}, and its cancellation with {cancelled:?}"
    );
    ensure!(reshard.finish().is_err() == cancelled.is_ok(), "its exit code does not fit {last}");
    println!(
        "redis: a cancelled reshard from 4 to 2 ended with {} shards, after {} slots",
        last["shards"], last["slots_moved"]
    );
    Ok(())
}

/// Uses a keyspace through members that do not host it, and reshards it up and down under waiting and subscribed clients.
pub(super) fn features(althing: &Althing) -> anyhow::Result<()> {
    let (python, cluster) = (python()?, members::start(althing, 3)?);
    members::create_second(&cluster, "--replicas 1")?;
    let mut check = Command::new(python);
    check.arg("-B").arg(script("reshard_features.py")).arg(ports(&cluster));
    print!("{}", tools::run(check.arg(&althing.binary).arg(cluster.endpoints()).arg(cluster.dir()))?);
    split_hides_no_keys(althing)?;
    waits_for_a_dead_member(althing)
}

fn waits_for_a_dead_member(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, 3)?;
    members::create_second(&cluster, "--shards 3")?;
    cluster.kill(&[2])?;
    let admin = cluster.admin();
    eventually(|| admin.run("put has-leader yes"))?;
    let mut reshard =
        Running::start(admin.bare().args(["--json", "keyspace", "reshard", SECOND, "--shards", "2"]))?;
    reshard.progress_until(|progress| progress.to_string().contains("has not confirmed the last step"))?;
    cluster.restart(&[2])?;
    let last = reshard.progress_until(|progress| progress["state"] == "done")?;
    ensure!(last["shards"] == 2, "the reshard ended with {last}");
    println!("redis: a reshard waits for a dead member, and goes on when it is back");
    reshard.finish()
}

/// A client that knows only the primaries of before a split still finds every key through them.
fn split_hides_no_keys(althing: &Althing) -> anyhow::Result<()> {
    const KEYS: usize = 200;
    let cluster = members::start(althing, 3)?;
    members::create_second(&cluster, "--shards 2")?;
    let mut connections =
        (0..3).map(|node| cluster.redis(SECOND, node)).collect::<anyhow::Result<Vec<_>>>()?;
    for key in 0..KEYS {
        let set = format!("set key{key} 1");
        eventually(|| {
            ensure!(
                connections.iter_mut().any(|it| it.expect(&set, "OK").is_ok()),
                "no member takes {set:?}"
            );
            Ok(())
        })?;
    }
    let listed = |connection: &mut Connection| {
        let keys = connection.call("keys key*").unwrap_or_default();
        Vec::from_iter(keys.split_whitespace().map(str::to_owned))
    };
    connections.retain_mut(|connection| !listed(connection).is_empty());
    cluster.admin().run(&format!("keyspace reshard {SECOND} --shards 3"))?;
    let found: BTreeSet<_> = connections.iter_mut().flat_map(listed).collect();
    ensure!(
        found.len() == KEYS,
        "{} former primaries list {} of {KEYS} keys",
        connections.len(),
        found.len()
    );
    println!("redis: the former primaries list every key after a split");
    Ok(())
}

fn python() -> anyhow::Result<PathBuf> {
    tools::python_with("python-redis-cluster", &["redis==8.2.1"])
}

fn ports(cluster: &Cluster) -> String {
    cluster.ports(SECOND).iter().map(u16::to_string).collect::<Vec<_>>().join(",")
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
