//! What `operator WHO do=ACTION` does.

use std::time::Duration;

use operator::{JOIN, Machines, Step};
use rustix::process::Signal;
use sim_hooks::Request;
use sim_kernel::random::millis_between;
use workloads::applications::incidents::{self, Incident};
use workloads::excuses;
use workloads::services::SHARDED;

use crate::forks::MemberCopy;
use crate::mix::Feature;
use crate::services::CACHE;
use crate::setup::Setup;
use crate::site::{Lane, Site};
use crate::{damage, failing_requests, journal, mild};

/// What a process logs when a peer takes it for the second one of its member.
const REFUSED_AS_COPY: &str = "it has found another process of member";

/// One procedure.
pub struct Action {
    pub name: &'static str,
    /// How often a seed chooses it, relative to the others.
    pub weight: usize,
    /// Whether a cluster allows it.
    pub fits: Fits,
    /// Whether it belongs to an ordinary day, and so excuses no lost reply.
    pub is_routine: bool,
    pub begin: Begin,
}

type Fits = fn(&Setup) -> bool;
/// Begins an action for a member and a time. It must not block.
type Begin = fn(&mut Site, usize, Duration) -> anyhow::Result<()>;

#[rustfmt::skip]
pub const ACTIONS: &[Action] = &[
    routine("stop", 4, |_| true, Site::stop),
    routine("rolling-restart", 1, |_| true, |site, _, _| restart_from(site, 0)),
    routine("lead", 3, |_| true, lead),
    routine("reshard", 6, |setup| setup.has_port(SHARDED), reshard),
    routine("quorum-reads", 3, |setup| setup.has_port("cache"), quorum_reads),
    routine("add-replica", 3, can_add_replica, add_replica),
    routine("drain", 2, can_remove, drain),
    routine("defrag", 1, |_| true, defrag),
    routine("backup", 1, |_| true, backup),
    routine("inspect", 1, |_| true, inspect),
    disruptive("kill", 4, |_| true, kill),
    disruptive("grow", 2, can_add, grow),
    disruptive("replace", 2, can_remove, replace),
    disruptive("replace-dead", 2, can_remove, replace_dead),
    disruptive("replace-all", 1, can_replace_all, replace_all),
    disruptive("learner", 1, can_remove, learner),
    disruptive("damage", 3, can_damage, damage::any_replica),
    disruptive("clone", 2, |_| true, clone),
    disruptive("fail-call", 4, |_| true, fail_call),
    disruptive("fail-route", 2, |_| true, fail_route),
];

/// About how long after its command a drain has stopped a replica.
const REPLICA_STOP_TIME: Duration = Duration::from_millis(2_500);

/// Commands that change nothing. Under faults they may fail, but must end.
const INSPECTIONS: [&str; 9] = [
    "doctor",
    "status",
    "members list",
    "keyspace list",
    "keyspace plan",
    "locks",
    "tx list",
    "service list",
    "work list",
];

pub fn find(name: &str) -> Option<&'static Action> {
    ACTIONS.iter().chain(mild::ACTIONS).find(|action| action.name == name)
}

pub const fn routine(name: &'static str, weight: usize, fits: Fits, begin: Begin) -> Action {
    Action { name, weight, fits, is_routine: true, begin }
}

const fn disruptive(name: &'static str, weight: usize, fits: Fits, begin: Begin) -> Action {
    Action { is_routine: false, ..routine(name, weight, fits, begin) }
}

/// The steps of a change expect no standbys, which the seven members of attrition have.
fn can_add(setup: &Setup) -> bool {
    !setup.protocol.capabilities().reconfigure.is_empty() && !setup.has(Feature::Attrition)
}

/// A run damages only one member, and a lasting fault may need to.
pub fn can_damage(setup: &Setup) -> bool {
    can_remove(setup) && !setup.has(Feature::Mirror) && !setup.has(Feature::Lasting)
}

/// Whether the cluster can do without one of its members.
fn can_remove(setup: &Setup) -> bool {
    can_add(setup) && (setup.members > 3 || !setup.mix.services.iter().any(|it| it.needs_three_members()))
}

/// The full cache takes 40 s over the slowest link, so a copy for each member would outlast the operator's time limit.
fn can_replace_all(setup: &Setup) -> bool {
    can_remove(setup) && !(setup.has_service(CACHE) && setup.has(Feature::LinkRates))
}

fn can_add_replica(setup: &Setup) -> bool {
    setup.members > 3 && setup.has_port("placed")
}

/// Unlike a crash, this keeps what was written and not synced.
fn kill(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.keep_down(node, lasts);
    site.end(node, Signal::KILL)
}

/// Stops each member in turn, soon after the last one has started again.
fn restart_from(site: &mut Site, node: usize) -> anyhow::Result<()> {
    if node == site.setup.members {
        return Ok(());
    }
    site.stop(node, Duration::ZERO)?;
    await_restart(site, node);
    Ok(())
}

fn await_restart(site: &mut Site, node: usize) {
    if site.is_restarting(node) {
        return site.after(Duration::from_millis(200), move |site| await_restart(site, node));
    }
    let pause = millis_between(&mut site.rng, 1_500, 3_000);
    site.try_after(pause, move |site| restart_from(site, node + 1));
}

/// A copy of the member's disk starts on another machine.
fn clone(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    let copy = site.cluster.dir().join("clone");
    // An old disk is repaired only by a quorum of the others, so it is kept apart from damage and from changes of members.
    let is_spared = site.is_free(Lane::Members) && site.damaged.is_none_or(|damaged| damaged == node);
    if copy.exists() || !site.cluster.nodes[node].data_dir.exists() || !is_spared {
        return Ok(());
    }
    site.cloned = Some(node);
    site.change(Lane::Members, node, lasts, &[&[Step::Hold]])?;
    kill(site, node, Duration::ZERO)?;
    let mut copy = MemberCopy::of(site, node, &copy)?;
    site.after(lasts / 2, move |site| {
        if site.is_restarting(node) || site.rng.below(2) == 0 {
            copy.advertise_original(site, node);
            let twin = copy.start();
            site.after(lasts / 2, move |_| twin.kill());
        } else {
            run_beside(site, node, copy.start(), lasts / 2);
        }
    });
    Ok(())
}

/// A clone that reaches the peers before its original does becomes the member. The original then stays refused until it is restarted,
/// which the manual lists as a limit.
///
/// Call it once the network has healed. Returns whether it has ended that process.
pub fn end_refused_original(site: &mut Site) -> anyhow::Result<bool> {
    let is_refused = |node: &usize| journal::has_logged(site.cluster.nodes[*node].ip, REFUSED_AS_COPY);
    let Some(node) = site.cloned.filter(is_refused) else { return Ok(false) };
    excuses::grant("a refused member was restarted", "a clone took its place");
    kill(site, node, Duration::ZERO)?;
    Ok(true)
}

/// A copy that advertises its own address ends when its original does. Alone it would be a move, which the clients cannot follow.
fn run_beside(site: &mut Site, node: usize, twin: sim_env::Process, lasts: Duration) {
    const POLL: Duration = Duration::from_millis(10);
    match lasts.checked_sub(POLL).filter(|_| !site.is_restarting(node)) {
        Some(left) => site.after(POLL, move |site| run_beside(site, node, twin, left)),
        None => twin.kill(),
    }
}

fn fail_call(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    failing_requests::begin(site, node, Request::PeerCall, lasts);
    Ok(())
}

fn fail_route(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    failing_requests::begin(site, node, Request::AdminRoute, lasts);
    inspect(site, node, lasts)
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
    let steps = [Step::CanStop, Step::Empty, Step::Hold, Step::Replace, Step::Start, Step::Vote];
    site.change(Lane::Members, node, lasts, &[&steps])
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
    incidents::note(Incident::PlannedStop, REPLICA_STOP_TIME);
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
