//! Three members beside three servers of ZooKeeper, under its Java client.

use cluster::Cluster;
use e2e::zookeeper::ensemble::Ensemble;
use e2e::zookeeper::members;

use super::{Run, Unit};
use crate::zookeeper::{SERVER_JVM_FLAGS, Subject, WARM_UP_TURNS, WRITES_IN_FLIGHT};

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let ensemble = Ensemble::start(3, &SERVER_JVM_FLAGS, "")?;
    let clusters = run.start(|build| {
        let cluster = Cluster::plan(build, 3)?.with_ports(&["zookeeper"])?.started()?;
        members::wait_until_serving(&cluster, &cluster.all())?;
        Ok(cluster)
    })?;
    let mut theirs = Subject::of_ensemble(&ensemble)?;
    let mut ours = clusters.iter().map(Subject::of_cluster).collect::<anyhow::Result<Vec<_>>>()?;
    let millis = 1000 * run.extent.seconds;
    for subject in ours.iter_mut().chain([&mut theirs]) {
        subject.ask(format!("nodes {}", run.with_fewer_keys().keys))?;
    }
    // For the compilers of the JVMs, the clients' included.
    theirs.write(WRITES_IN_FLIGHT, WARM_UP_TURNS * millis)?;
    ours.iter_mut().try_for_each(|subject| subject.write(WRITES_IN_FLIGHT, millis / 2).map(drop))?;
    run.compare(("ZooKeeper", "setData", Unit::CpuMicroseconds), theirs, ours, |subject| {
        subject.write(WRITES_IN_FLIGHT, millis)
    });
    Ok(())
}
