//! Three keyspaces, with three protocols, under load while members are killed and replaced. Each history is checked on its own.

use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use workloads::etcd::LoadOptions;

use super::members;
use crate::outages::{self, EtcdLoad, Outage, Phase, Suite};
use crate::plug::judge;

const KEYSPACES: [&str; 3] = ["default", "events", "jobs"];
const ALL: [usize; 3] = [0, 1, 2];

/// What a server ends with whose member was removed.
const EXIT_REMOVED: i32 = 3;

const LOAD: LoadOptions = LoadOptions {
    writers: 3,
    readers: 2,
    keys: 32,
    think_time: Duration::from_millis(40),
    operation_timeout: Duration::from_secs(10),
    seed: 1,
};

struct Run {
    cluster: Cluster,
    /// One for each of [`KEYSPACES`].
    loads: Vec<EtcdLoad>,
}

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    // Frequent checkpoints, so that new members are sent one in every group.
    let cluster = members::start(althing, &["--snapshot-count=100", "--snapshot-catchup-entries=20"])?;
    cluster.althing(0).run("keyspace create events --consensus zab")?;
    cluster.althing(0).run("keyspace create jobs --consensus vsr")?;
    let start = |keyspace| EtcdLoad::start(ALL.map(|place| cluster.url(keyspace, place)), LOAD);
    let loads = KEYSPACES.into_iter().map(start).collect::<Result<_, _>>()?;
    let mut run = Run { cluster, loads };

    outages::run(&mut run, KEYSPACES.map(Outage::Leader).into_iter().chain([Outage::All(Duration::ZERO)]))?;
    run.replace_dead_member()?;
    run.replace_live_member()?;

    for (keyspace, load) in KEYSPACES.iter().zip(&run.loads) {
        load.await_every_member().with_context(|| format!("keyspace {keyspace}"))?;
        println!("keyspace {keyspace}:");
        judge(&load.finish()?)?;
    }
    Ok(())
}

impl Suite for Run {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()> {
        match (outage, phase) {
            (Outage::Leader(keyspace), Phase::Down) => {
                self.writes_go_on(&format!("the leader of {keyspace} is killed"))
            }
            (Outage::Leader(_), Phase::Back) => self.writes_go_on("it is back"),
            (Outage::All(_), Phase::Back) => self.writes_go_on("all members are killed and restarted"),
            _ => Ok(()),
        }
    }

    fn leader(&mut self, keyspace: &str) -> anyhow::Result<usize> {
        self.loads[KEYSPACES.iter().position(|it| *it == keyspace).context("it has no load")?]
            .leader(PATIENCE)
    }
}

impl Run {
    fn replace_dead_member(&mut self) -> anyhow::Result<()> {
        let place = self.leader("events")?;
        let others = [(place + 1) % 3, (place + 2) % 3];
        self.cluster.kill(&[place])?;
        self.remove(place, others[0])?;
        members::wait_for_groups(&self.cluster, &others, &[])?;
        self.writes_go_on("a dead member is removed")?;
        members::add(&mut self.cluster, place, others[1], "")?;
        members::wait_for_groups(&self.cluster, &ALL, &[])?;
        // From here on every quorum needs the new member.
        self.cluster.kill(&others[..1])?;
        self.writes_go_on("its replacement votes, and another member is killed")?;
        self.cluster.restart(&others[..1])
    }

    /// The leader of group 0 is asked to remove itself, and a learner takes its place.
    fn replace_live_member(&mut self) -> anyhow::Result<()> {
        let place = self.leader("default")?;
        let others = [(place + 1) % 3, (place + 2) % 3];
        self.remove(place, place)?;
        let status = self.cluster.wait_until_ended(members::at(&self.cluster, place))?;
        ensure!(status.code() == Some(EXIT_REMOVED), "the removed member ends with {status}");
        self.writes_go_on("a running member has removed itself")?;
        members::add(&mut self.cluster, place, others[0], "--learner")?;
        members::wait_for_groups(&self.cluster, &others, &[place])?;
        let admin = self.cluster.althing(others[0]);
        eventually(|| {
            let promoted = admin
                .run(&format!("members promote {}", self.cluster.name(members::at(&self.cluster, place))));
            // An attempt may fail and still have its effect.
            if admin.run("members")?.contains("learner") { promoted.map(drop) } else { Ok(()) }
        })?;
        members::wait_for_groups(&self.cluster, &ALL, &[])?;
        self.writes_go_on("a learner is added in its place, and promoted")
    }

    fn remove(&self, place: usize, asked: usize) -> anyhow::Result<()> {
        self.cluster.althing(asked).insist(
            &format!("members remove {}", self.cluster.name(members::at(&self.cluster, place))),
            "no member",
        )
    }

    /// Waits for some acknowledged writes in every keyspace.
    fn writes_go_on(&self, what: &str) -> anyhow::Result<()> {
        for (keyspace, load) in KEYSPACES.iter().zip(&self.loads) {
            load.await_progress().with_context(|| format!("{what}: keyspace {keyspace}"))?;
        }
        println!("{what}: writes go on in every keyspace");
        Ok(())
    }
}
