//! The workloads of all services beside etcd's clients: their progress, and their checkers' verdicts.

use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Context;
use cluster::tools::run;
use operator::doctor;
use rustix::process::Signal;
use types::Rng;
use workloads::etcd::judge::Judgement;
use workloads::ladder::Ladder;
use workloads::{Running, Violation, digests, services};

use crate::arena::Arena;

/// How long a member may take to notice that it is cut off or stalled, on a busy machine and with a slow clock.
const DETECTION_LIMIT: Duration = Duration::from_secs(25);
/// How many moments of the archive are restored.
const MOMENTS: usize = 20;
/// A rejection that the workloads provoke all the time: one renews some leases too late.
const PROVOKED: &str = "renewals of leases in keyspace default failed: etcdserver: requested lease not found";

pub(crate) struct Services {
    loads: Vec<Running>,
    /// They need every member to begin, so no progress is demanded of them during an outage.
    probes: Vec<Running>,
    has_newest: bool,
}

impl Services {
    pub(crate) fn start(arena: &Arena) -> anyhow::Result<Services> {
        services::create_keyspaces(&arena.cluster)?;
        let mut loads = services::start(&arena.cluster)?;
        loads.push(services::start_scripts(&arena.cluster));
        let mut started = Services { loads, probes: Vec::new(), has_newest: false };
        started.await_progress(arena, None).context("before any fault")?;
        Ok(started)
    }

    /// Starts the probes, unless the upgrade that they need is still under way.
    pub(crate) fn start_newest(&mut self, arena: &Arena) {
        if !arena.is_changing(None) && !std::mem::replace(&mut self.has_newest, true) {
            self.probes.extend(services::start_probes(&arena.cluster, DETECTION_LIMIT));
            self.probes.push(services::start_bulk_deletes(&arena.cluster));
        }
    }

    /// With one member out, every service works through the others, and doctor names that member.
    pub(crate) fn check_outage(&mut self, arena: &Arena, victim: usize) -> anyhow::Result<()> {
        self.await_progress(arena, Some(victim))?;
        doctor::finds_outage(arena, victim)
    }

    /// Every service works through every member, and doctor says so. It may still report the damage that faults have done to a member.
    pub(crate) fn check_recovery(&mut self, arena: &Arena) -> anyhow::Result<()> {
        self.await_progress(arena, None)?;
        services::await_progress(&mut self.probes, &Vec::from_iter(0..arena.founders), 1)?;
        let damage = arena.damaged.iter().flat_map(|node| doctor::repaired_damage(arena.cluster.name(*node)));
        doctor::finds_at_most(arena, &Vec::from_iter(damage.chain([PROVOKED.to_owned()])))
    }

    /// Makes the whole cluster forget writes of every workload that it has acknowledged.
    pub(crate) fn lose_writes(&mut self, arena: &mut Arena) -> anyhow::Result<()> {
        for script in [r#"cp -a "$0" "$0.old""#, r#"rm -r "$0" && mv "$0.old" "$0""#] {
            self.await_progress(arena, None)?;
            let nodes = 0..arena.founders;
            nodes.clone().try_for_each(|node| arena.end(node, Signal::KILL))?;
            for node in nodes.clone() {
                run(Command::new("sh").args(["-c", script]).arg(&arena.cluster.nodes[node].data_dir))?;
                arena.revive(node)?;
            }
            nodes.into_iter().try_for_each(|node| arena.wait_until_serving(node))?;
        }
        Ok(())
    }

    /// Stops the clients, and checks each history.
    pub(crate) fn finish(mut self) -> Vec<Judgement> {
        self.loads.append(&mut self.probes);
        self.loads.iter().for_each(Running::stop);
        self.loads.into_iter().map(|load| judge(load.name(), || load.finish())).collect()
    }

    fn await_progress(&mut self, arena: &Arena, except: Option<usize>) -> anyhow::Result<()> {
        let members: Vec<usize> = (0..arena.founders).filter(|node| Some(*node) != except).collect();
        services::await_progress(&mut self.loads, &members, 1)
    }
}

/// All clients must have ended.
pub(crate) fn compare_replicas(arena: &Arena) -> Judgement {
    judge("replicas of all keyspaces are equal", || {
        digests::compare(&arena.cluster).map(|()| String::new()).context(Violation)
    })
}

/// Verifies the continuous archive, and restores it to random moments.
pub(crate) fn check_archive(arena: &Arena, ladder: Ladder, seed: u64) -> Judgement {
    judge("every moment of the archive has been", || {
        ladder.check(&arena.admin(), &mut Rng::new(seed), MOMENTS).context(Violation)
    })
}

fn judge(check: &'static str, run: impl FnOnce() -> anyhow::Result<String>) -> Judgement {
    let started = Instant::now();
    let (verdict, why) = match run() {
        Ok(summary) => ("holds", summary),
        Err(error) if error.is::<Violation>() => ("violated", format!("{error:#}")),
        Err(error) => ("undecided", format!("{error:#}")),
    };
    Judgement { check, verdict, why, size: 1, seconds: started.elapsed().as_secs_f64() }
}
