//! The single-fault sweep: every disk fault, at every effect of every disk of some scripted clusters.
//!
//! ```text
//!   scenario ──run quietly──▶ effects of each disk, numbered
//!       └──── for each effect, for each fault that fits it: run again with exactly that fault ──▶ verdict
//! ```
//!
//! One fault is what most systems do not survive ("Redundancy Does Not Imply Fault Tolerance", FAST'17). Here, every
//! case must end in one of three ways: nothing is lost and everybody answers; or the one member whose disk was hit
//! refuses to serve, with a reason, while the others go on; or the only member of a group does so. Everything else is
//! a broken promise. Near the end the power of the member fails, so that what its cache still hid comes to light.

mod scenario;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use consensus::{Consensus, Role};
use consensus_dispatch::ProtocolName;
use event_schema::Recorder;
use sim_kernel::Scenario as _;
use sim_kernel::{Violation, catch_panic};
use storage::{DiskFault, Effect, Plan};
use types::NodeId;

use crate::cluster::{Cluster, check_healed, check_history, heal_node};
use crate::options::Options;
use crate::shared::Stop;
pub use scenario::{Scenario, UnknownScenario};

/// One fault at one effect of one disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// What the cluster does.
    pub scenario: Scenario,
    /// Whose disk is hit.
    pub node: NodeId,
    /// Which of its effects, from 1.
    pub effect: u64,
    /// By what.
    pub fault: DiskFault,
}

/// How a case may end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nothing is lost, and everybody answers.
    Whole,
    /// The member whose disk was hit refuses to go on, and the others answer.
    Refused,
    /// The only member of its group refuses to go on: there is nobody to repair it.
    Halted,
    /// The disk confirmed its last write before a power cut and never did it. Nothing on it can tell ("What cannot be
    /// told" in `docs/internals/storage-format.md`); the others answer.
    Forgot,
}

/// A case that ended otherwise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Of which protocol.
    pub protocol: ProtocolName,
    /// The case.
    pub case: Case,
    /// What was broken.
    pub broken: Violation,
}

/// After the fault phase, until the member whose power failed has begun to catch up, while clients go on.
const AFTERMATH: Duration = Duration::from_millis(150);
/// How long a member of a group of one may take to find out that it is damaged.
const SETTLE: Duration = Duration::from_millis(400);

/// Runs a scenario without a fault and lists every case of it.
///
/// # Errors
/// What is broken without any fault.
pub fn cases(options: &Options, scenario: Scenario) -> Result<Vec<Case>, Violation> {
    let mut cases = Vec::new();
    for node in scenario.setup(options.protocol.capabilities().fault).ids() {
        for Effect { number, act, .. } in effects(options, scenario, node)? {
            let fitting = DiskFault::ALL
                .into_iter()
                .filter(|fault| fault.fits(act) && (!fault.is_damage(act) || scenario.may_be_damaged(node)));
            cases.extend(fitting.map(|fault| Case { scenario, node, effect: number, fault }));
        }
    }
    Ok(cases)
}

/// The effects of one disk in a scenario in which only the power of this member fails.
fn effects(options: &Options, scenario: Scenario, node: NodeId) -> Result<Vec<Effect>, Violation> {
    consensus_dispatch::dispatch!(options.protocol, P => effects_of::<P>(options, scenario, node))
}

fn effects_of<P: Consensus>(
    options: &Options,
    scenario: Scenario,
    node: NodeId,
) -> Result<Vec<Effect>, Violation> {
    let mut cluster = begin::<P>(options, scenario);
    let Some(victim) = cluster.nodes.get_mut(&node) else { return Ok(Vec::new()) };
    victim.machine_survives = true;
    let disk = victim.disk.clone();
    disk.record_effects();
    play(&mut cluster, node)?;
    Ok(disk.recorded_effects())
}

/// Runs one case.
///
/// # Errors
/// The promise that was broken.
pub fn run(options: &Options, case: &Case) -> Result<Verdict, Box<Finding>> {
    consensus_dispatch::dispatch!(options.protocol, P => run_case::<P>(options, case))
}

fn run_case<P: Consensus>(options: &Options, case: &Case) -> Result<Verdict, Box<Finding>> {
    let mut cluster = begin::<P>(options, case.scenario);
    if let Some(node) = cluster.nodes.get_mut(&case.node) {
        // The machine goes on after an error, and with it what a failed sync left in its cache.
        node.machine_survives = true;
        node.disk.keep_last_write(false);
        node.disk.set_plan(Plan::once(case.effect, case.effect, case.fault));
    }
    catch_panic(|| play(&mut cluster, case.node))
        .map_err(|broken| Box::new(Finding { protocol: options.protocol, case: case.clone(), broken }))
}

fn begin<P: Consensus>(options: &Options, scenario: Scenario) -> Cluster<P> {
    let config = (options.clone(), scenario.setup(P::CAPABILITIES.fault));
    Cluster::build(config, scenario.seed(), scenario.schedule(), Recorder::off())
}

/// Runs the fault phase, cuts the power of one member, heals the cluster and checks it.
fn play<P: Consensus>(cluster: &mut Cluster<P>, victim: NodeId) -> Result<Verdict, Violation> {
    let faults_end = cluster.fault_phase_end();
    cluster.run_until(faults_end, |_| false)?;
    cluster.with_node(victim, |node, _| {
        node.power_fails = true;
        if node.process.is_some() { Err(Stop::Crash("power cut")) } else { Ok(()) }
    })?;
    let aftermath = cluster.run_until(faults_end + AFTERMATH, |_| false);
    if aftermath.is_err() && cluster.nodes.len() == 1 && cluster.shared.oracle.forgot(victim) {
        return Ok(Verdict::Forgot); // there was no other copy of what it promised
    }
    aftermath?;
    cluster.in_fault_phase = false;
    let mut core: BTreeSet<NodeId> = cluster.nodes.keys().copied().collect();
    cluster.shared.net.heal(&core);
    core.iter().for_each(|id| heal_node(cluster, *id));
    cluster.run_until(faults_end + AFTERMATH + SETTLE, |_| false)?;
    // The member whose log the scenario itself lets rot may be beyond reading; the others go on without it.
    core.retain(|id| *id == victim || cluster.nodes.get(id).is_some_and(|node| !node.lost));
    let mut excuse = excuse_of(cluster, victim);
    if excuse.is_none() {
        match check_healed(cluster, &core) {
            // It may also have found out meanwhile.
            Err(broken) if broken.check == "liveness" => {
                excuse = excuse_of(cluster, victim);
                excuse.is_some().then_some(()).ok_or(broken)?;
            }
            judged => return judged.map(|()| Verdict::Whole),
        }
    }
    let verdict = excuse.unwrap_or(Verdict::Whole);
    // Whoever only forgot is sent what it misses.
    if verdict != Verdict::Forgot || cluster.nodes.len() == 1 {
        core.remove(&victim);
    }
    match (core.is_empty(), verdict) {
        (true, Verdict::Forgot) => {}
        (true, _) => check_history(cluster, &core)?,
        (false, _) => check_healed(cluster, &core)?,
    }
    Ok(verdict)
}

/// Why a member need not answer.
fn excuse_of<P: Consensus>(cluster: &Cluster<P>, victim: NodeId) -> Option<Verdict> {
    let is_lost = cluster.nodes.get(&victim).is_some_and(|node| node.lost);
    match cluster.nodes.len() {
        1 if is_lost || is_halted(cluster, victim) => Some(Verdict::Halted),
        _ if is_lost => Some(Verdict::Refused),
        _ => cluster.shared.oracle.forgot(victim).then_some(Verdict::Forgot),
    }
}

/// Whether a member says that its disk is damaged, and that it cannot go on without being repaired.
fn is_halted<P: Consensus>(cluster: &Cluster<P>, id: NodeId) -> bool {
    cluster.nodes.get(&id).is_some_and(|node| {
        let recovering =
            node.process.as_ref().is_some_and(|process| process.core.status().role == Role::Recovering);
        recovering && node.was_rotten()
    })
}

impl Case {
    /// The command that repeats it with this protocol.
    pub fn replay_line(&self, protocol: ProtocolName) -> String {
        let Case { scenario, node, effect, fault } = self;
        format!(
            "althing sim sweep --protocol {protocol} --scenario {scenario} --effect n{}.{effect} --fault {fault}",
            node.0
        )
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "FAILED: {}\nreplay: {}", self.broken, self.case.replay_line(self.protocol))
    }
}
