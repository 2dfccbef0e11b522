//! What `operator WHO do=ACTION` does.

use std::time::Duration;

use operator::{JOIN, Machines, Step};
use rustix::process::Signal;
use workloads::services::SHARDED;

use crate::damage;
use crate::setup::Setup;
use crate::site::{Lane, Site};

/// One procedure.
pub struct Action {
    pub name: &'static str,
    /// How often a seed chooses it, relative to the others.
    pub weight: usize,
    /// Whether a cluster allows it.
    pub fits: fn(&Setup) -> bool,
    /// Begins it for a member and a time. It must not block.
    pub begin: fn(&mut Site, usize, Duration) -> anyhow::Result<()>,
}

pub const ACTIONS: &[Action] = &[
    Action { name: "kill", weight: 4, fits: |_| true, begin: kill },
    Action { name: "stop", weight: 3, fits: |_| true, begin: Site::stop },
    Action { name: "lead", weight: 2, fits: |_| true, begin: lead },
    Action { name: "grow", weight: 2, fits: can_add, begin: grow },
    Action { name: "replace", weight: 2, fits: can_remove, begin: replace },
    Action { name: "replace-dead", weight: 2, fits: can_remove, begin: replace_dead },
    Action { name: "replace-all", weight: 2, fits: can_remove, begin: replace_all },
    Action { name: "learner", weight: 1, fits: can_remove, begin: learner },
    Action { name: "drain", weight: 2, fits: can_remove, begin: drain },
    Action { name: "reshard", weight: 5, fits: |setup| setup.has_port(SHARDED), begin: reshard },
    Action { name: "quorum-reads", weight: 3, fits: |setup| setup.has_port("cache"), begin: quorum_reads },
    Action { name: "add-replica", weight: 3, fits: can_add_replica, begin: add_replica },
    Action { name: "defrag", weight: 1, fits: |_| true, begin: defrag },
    Action { name: "damage", weight: 3, fits: can_remove, begin: damage::any_replica },
    Action { name: "backup", weight: 1, fits: |_| true, begin: backup },
    Action { name: "inspect", weight: 1, fits: |_| true, begin: inspect },
];

/// Commands that change nothing. Under faults they may fail, but must end.
const INSPECTIONS: [&str; 8] = [
    "doctor",
    "status",
    "members list",
    "keyspace list",
    "keyspace plan",
    "locks",
    "tx list",
    "service list",
];

pub fn find(name: &str) -> Option<&'static Action> {
    ACTIONS.iter().find(|action| action.name == name)
}

fn can_add(setup: &Setup) -> bool {
    !setup.protocol.capabilities().reconfigure.is_empty()
}

/// Whether the cluster can do without one of its members.
pub fn can_remove(setup: &Setup) -> bool {
    can_add(setup) && (setup.members > 3 || !setup.services.iter().any(|it| it.needs_three_members()))
}

fn can_add_replica(setup: &Setup) -> bool {
    setup.members > 3 && setup.has_port("placed")
}

/// Unlike a crash, this keeps what was written and not synced.
fn kill(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.keep_down(node, lasts);
    site.end(node, Signal::KILL)
}

fn lead(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Leader, node, lasts, &[&[Step::Lead]])
}

fn grow(site: &mut Site, _: usize, lasts: Duration) -> anyhow::Result<()> {
    let leave = [Step::Hold, Step::CanStop, Step::Remove, Step::End];
    site.change(Lane::Members, site.setup.members, lasts, &[&JOIN, &leave])
}

fn replace(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Members, node, lasts, &[&[Step::CanStop, Step::Remove, Step::End, Step::Hold], &JOIN])
}

fn replace_dead(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Members, node, lasts, &[&[Step::CanStop, Step::Empty, Step::Hold, Step::Remove], &JOIN])
}

/// Each member in turn, as soon as the cluster allows it.
fn replace_all(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let one: [&[Step]; 3] = [&[Step::CanStop, Step::Empty, Step::Remove], &JOIN, &[Step::Next]];
    site.change(Lane::Members, node, lasts, &one.repeat(site.setup.members))
}

fn learner(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let join = [Step::Empty, Step::AddLearner, Step::Start, Step::Hold, Step::Promote, Step::Vote];
    site.change(Lane::Members, node, lasts, &[&[Step::CanStop, Step::Remove, Step::End], &join])
}

fn drain(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Members, node, lasts, &[&[Step::Drain, Step::Hold, Step::Undrain]])
}

fn reshard(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let grow = if node == 1 { Step::CancelReshard(4) } else { Step::Reshard(3) };
    site.change(Lane::Shards, node, lasts, &[&[grow, Step::Hold, Step::Reshard(2)]])
}

/// Each change restarts the keyspace's replicas.
fn quorum_reads(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let steps = [
        Step::Run("keyspace update cache --set reads=quorum"),
        Step::Hold,
        Step::Run("keyspace update cache --set reads=lease"),
    ];
    site.change(Lane::Settings, node, lasts, &[&steps])
}

fn add_replica(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let steps = [
        Step::Run("keyspace update placed --replicas 4"),
        Step::Hold,
        Step::Run("keyspace update placed --replicas 3"),
    ];
    site.change(Lane::Settings, node, lasts, &[&steps])
}

fn defrag(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Settings, node, lasts, &[&[Step::Run("defrag --cluster")]])
}

fn backup(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.change(Lane::Backup, node, lasts, &[&[Step::Backup]])
}

fn inspect(site: &mut Site, node: usize, _: Duration) -> anyhow::Result<()> {
    let client = site.cluster.althing(node);
    site.background("inspection", move || {
        INSPECTIONS.iter().try_for_each(|line| client.output(line).map(drop))
    });
    Ok(())
}
