//! PyPI's `dtmcli` runs a saga, a TCC and two messages while the leader is killed, and again while all members are.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

use anyhow::{Context, bail, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use rustix::process::Signal;

const PACKAGES: &[&str] = &["dtmcli==1.7.7.0"];

/// Runs the suite.
///
/// # Errors
/// If a transaction ends wrongly, or the client cannot be installed.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let python = tools::python_with("python-dtmcli", PACKAGES)?;
    let flags = ["--allow-outbound", "127.0.0.1"].map(str::to_owned);
    let mut cluster = Cluster::plan(althing, althing.nodes())?.with_flags(&flags).started()?;
    cluster.admin().run("keyspace create system")?;

    let mut script = Command::new(python)
        .arg(tools::scripts_dir().join("clients/python_dtmcli.py"))
        .arg(follower_url(&cluster)?)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut answers = script.stdin.take().context("stdin is a pipe")?;
    for line in BufReader::new(script.stdout.take().context("stdout is a pipe")?).lines() {
        let line = line?;
        println!("{line}");
        match line.strip_prefix("fault: ") {
            None => continue,
            Some("kill the leader") => drop(cluster.stop(leader(&cluster)?, Signal::KILL)?),
            Some("kill all members") => {
                cluster.kill(&cluster.running())?;
                cluster.restart(&cluster.all())?;
            }
            Some(other) => bail!("unknown fault: {other}"),
        }
        writeln!(answers, "{}", follower_url(&cluster)?)?;
    }
    ensure!(script.wait()?.success(), "the dtmcli script failed");
    Ok(())
}

/// The API of a running member that does not drive the transactions.
fn follower_url(cluster: &Cluster) -> anyhow::Result<String> {
    let leader = leader(cluster)?;
    let follower = (0..cluster.nodes.len()).find(|index| *index != leader && cluster.pid(*index).is_some());
    let port = cluster.nodes[follower.context("no follower runs")?].client_port;
    Ok(format!("http://127.0.0.1:{port}/api/dtmsvr"))
}

/// Waits until a member drives the transactions.
fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    cluster.explain(cluster.member_with("althing_dtm_is_leader "))
}
