//! Three members beside three servers of ZooKeeper, under its Java client.

use anyhow::Context;
use cluster::Cluster;
use e2e::zookeeper::ensemble::Ensemble;
use e2e::zookeeper::java::JavaClient;
use e2e::zookeeper::members;

use super::{Kind, Run};
use crate::usage::{cpu_time, pids};

/// The heap limit of ZooKeeper's own start script.
const SERVER_JVM_FLAGS: [&str; 1] = ["-Xmx1000m"];
/// The client shares the cores with the servers, so its compiler and collector should be quiet.
const CLIENT_JVM_FLAGS: [&str; 2] = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];
const WRITES_IN_FLIGHT: u32 = 48;
/// ZooKeeper's JVMs compile their code for as long as this many rounds take.
const WARM_UP_ROUNDS: u32 = 16;

/// Running servers and their client.
struct Subject {
    pids: Vec<u32>,
    client: JavaClient,
}

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let (nodes, millis) = (run.with_fewer_keys().keys, 1000 * run.extent.seconds);
    let ensemble = Ensemble::start(3, &SERVER_JVM_FLAGS, "")?;
    let mut ours = run.start(|build| {
        let cluster = Cluster::plan(build, 3)?.with_ports(&["zookeeper"])?.started()?;
        members::wait_until_serving(&cluster, &cluster.all())?;
        Ok((Subject::warm(pids(&cluster), &cluster.ports("zookeeper"), nodes, millis)?, cluster))
    })?;
    let mut theirs = Subject::warm(ensemble.pids(), &ensemble.ports, nodes, WARM_UP_ROUNDS * millis)?;
    let subjects = ours.iter_mut().map(|(subject, _)| subject);
    run.compare((Kind::Cpu, "ZooKeeper", "`setData`"), &mut theirs, subjects, |it| it.write(millis));
    Ok(())
}

impl Subject {
    /// Starts a client, creates the nodes, and writes to them for a while.
    fn warm(pids: Vec<u32>, ports: &[u16], nodes: u32, millis: u32) -> anyhow::Result<Subject> {
        let hosts: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let client = JavaClient::start("Load", &CLIENT_JVM_FLAGS, &[&hosts.join(",")])?;
        let mut subject = Subject { pids, client };
        subject.client.ask(&format!("nodes {nodes}"))?;
        subject.write(millis)?;
        Ok(subject)
    }

    /// Returns the microseconds of CPU time that all servers together took for one write.
    fn write(&mut self, millis: u32) -> anyhow::Result<f64> {
        let before = cpu_time(&self.pids)?;
        let answer = self.client.ask(&format!("write {WRITES_IN_FLIGHT} {millis}"))?;
        let writes: f64 = answer.parse().context("the client's answer is no number")?;
        Ok(cpu_time(&self.pids)?.saturating_sub(before).as_secs_f64() * 1e6 / writes)
    }
}
