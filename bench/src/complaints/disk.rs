//! A slow disk: whatever the leader wants to have synced takes longer than an election.

use anyhow::Context;
use cluster::tracer::Tracer;

use super::{Figure, Stage};
use crate::client::Client;
use crate::etcd::leader;

/// By strace, which both are slowed down by.
const SLOWLY: &str = "fdatasync:delay_exit=1500000";

pub fn measure(stage: &Stage) -> anyhow::Result<Vec<Figure>> {
    stage.idle_p99_ms()?;
    let leader = leader(&stage.cluster)?;
    let pid = stage.cluster.pid(leader).context("the leader does not run")?;
    let others: Vec<usize> = (0..stage.cluster.nodes.len()).filter(|node| *node != leader).collect();
    let of = |nodes: &[usize]| Client::at(nodes, &stage.binary, &stage.cluster, &stage.extent);
    let _slowly = Tracer::attach(pid, SLOWLY)?;
    let elsewhere = stage.background_of(&of(&others))?;
    let there = stage.background_of(&of(&[leader]))?;
    Ok(vec![
        Figure::new(
            "a sync takes the leader 1.5 s: put p99 at the other members",
            elsewhere.load()?.p99_us / 1000.0,
            "ms",
        ),
        Figure::new("… puts that fail there", elsewhere.number("/errors")?, ""),
        Figure::new("… put p50 at the slow one", there.load()?.p50_us / 1000.0, "ms"),
        Figure::new("… puts that fail there", there.number("/errors")?, ""),
    ])
}
