//! A member serves whatever its log, its clients and its balancers take their time with.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::{self, Althing};
use cluster::wait::eventually;
use rustix::process::Signal;

use super::{answers, doctor_says};
use crate::registry::setup::curl;

/// More than a subscriber may be behind, and than the sockets' buffers hold.
const REPLY_BYTES: usize = 48 << 20;

/// Several times the interval at which the Redis port looks for changed users. No client can see when it has.
const NOTICE_DELAY: Duration = Duration::from_secs(1);

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = Cluster::plan(althing, 1)?.with_ports(&["redis"])?;
    // Nobody reads it, so it does not even open.
    let log = cluster.dir().join("unread.log");
    tools::run(Command::new("mkfifo").arg(&log))?;
    let flags = [format!("--log-outputs=stderr,{}", log.display()), "--shutdown-delay=1h".to_owned()];
    let cluster = cluster.with_flags(&flags).started()?;
    large_reply_outlasts_a_notice(&cluster)?;
    doctor_says(&cluster, "unread.log has been blocked")?;
    println!("a member serves while a log is blocked, and doctor names that log");

    cluster.signal(0, Signal::TERM)?;
    eventually(|| curl(cluster.nodes[0].client_port, "/readyz", &[]).err().context("it is still ready"))?;
    answers(&cluster, 0, "incr late", "1")?;
    println!("during --shutdown-delay a member is not ready, and serves new connections");
    Ok(())
}

fn large_reply_outlasts_a_notice(cluster: &Cluster) -> anyhow::Result<()> {
    answers(cluster, 0, &format!("setrange large {} x", REPLY_BYTES - 1), &REPLY_BYTES.to_string())?;
    let mut reader = cluster.redis("redis", 0)?;
    let id = reader.call("client id")?;
    reader.send_lines(&["get large"])?;
    let mut other = cluster.redis("redis", 0)?;
    eventually(|| {
        let listed = other.call(&format!("client list id {id}"))?;
        ensure!(!listed.contains("omem=0"), "no reply waits: {listed}");
        Ok(())
    })?;
    // Every connection is told to check its rights.
    cluster.admin().run("user add ann:secret")?;
    std::thread::sleep(NOTICE_DELAY);
    ensure!(reader.read()?.flat().len() == REPLY_BYTES, "the reply is cut short");
    println!("a client gets its large reply although users change meanwhile");
    Ok(())
}
