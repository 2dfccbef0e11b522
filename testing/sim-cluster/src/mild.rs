//! Seeds with only the troubles of an ordinary day: slow syncs, short pauses, and neighbours that are slow or impatient.
//!
//! None of these is a cause for a refusal, and none is a sign of a copy, a twin or a fork. [`workloads::mild`] has the clients.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::network::NetworkProfile;
use sim_kernel::random::millis_between;
use sim_kernel::schedule::{Fault, Schedule, Target, Timed};
use types::{NodeId, Rng, Time};
use workloads::mild::neighbours;

use crate::actions::{Action, routine};
use crate::mix::{Feature, rng_of};
use crate::setup::{Setup, pick};
use crate::site::Site;

/// The service that every such seed has.
pub const SERVICE: &str = "waiting-clients";
/// The Redis keyspace that it shares with the neighbours.
pub const KEYSPACE: &str = "shared";

/// What the neighbours do. A schedule names them as it names the operator's actions.
pub const ACTIONS: &[Action] = &[
    routine(SLOW_COMMAND, 0, is_mild_run, |site, node, lasts| {
        start(site, node, move |redis, _| neighbours::run_slow_command(redis, lasts))
    }),
    routine(LONG_SCRIPTS, 0, is_mild_run, |site, node, lasts| {
        start(site, node, move |redis, _| neighbours::repeat_long_scripts(redis, lasts))
    }),
    routine(GIVE_UP, 0, is_mild_run, |site, node, lasts| {
        start(site, node, move |redis, etcd| neighbours::give_up_on_writes(node, redis, etcd, lasts))
    }),
];

const SLOW_COMMAND: &str = "slow-command";
const LONG_SCRIPTS: &str = "long-scripts";
const GIVE_UP: &str = "give-up";

/// The longest pause or command that is mild.
const STALL_MS_MAX: u64 = 3_000;
/// A slow disk adds its delay to a write and again to the sync, so these are syncs of 50 ms, 1.2 s and 1.5 s.
const SLOW_DISK_MS: u64 = 25;
const VERY_SLOW_DISK_MS: (u64, u64) = (600, 750);
/// Longer than a waiting client may go unserved, so the others have to elect a leader while their disks are slow.
const DEATH: Duration = Duration::from_secs(24);

/// The marks at which a member declares a copy, a twin or a fork.
const DECLARATIONS: [&str; 4] = [
    "a second process of a member is refused",
    "a coordinator answers the claim of its copy",
    "a coordinator finds its twin in a database",
    "a cluster records that it runs on copied disks",
];

/// Whether the fault, by itself, is no cause for a refusal.
pub fn is_mild(timed: &Timed) -> bool {
    match timed.fault {
        Fault::Pause { .. } => timed.lasts <= Duration::from_millis(STALL_MS_MAX),
        Fault::SlowDisk { extra, .. } => extra <= Duration::from_millis(VERY_SLOW_DISK_MS.1),
        _ => false,
    }
}

/// One trouble after the other, since several at once could add up to an outage. Impatient neighbours come on top.
///
/// Some runs end with a real fault: the leader dies while all disks are slow. That excuses refusals, but the others must serve again.
pub fn schedule(setup: &Setup) -> Schedule {
    let mut rng = rng_of(setup.seed, "mild troubles");
    let mut faults = Vec::new();
    let mut at = Time(0);
    for _ in 0..rng.between(3, 5) {
        let member = Target::Node(NodeId(rng.between(1, setup.members as u64)));
        let (fault, lasts) = draw_trouble(&mut rng, member);
        faults.push(Timed { at, lasts, fault });
        if rng.below(3) > 0 {
            faults.push(Timed { at, lasts, fault: action(GIVE_UP, member) });
        }
        at = at + lasts + millis_between(&mut rng, 500, 1_500);
    }
    if rng.below(6) == 0 {
        let extra = Duration::from_millis(VERY_SLOW_DISK_MS.0);
        faults.push(Timed { at, lasts: DEATH, fault: Fault::SlowDisk { who: Target::All, extra } });
        faults.push(Timed { at, lasts: DEATH, fault: action("kill", Target::Leader) });
    }
    Schedule { net: NetworkProfile::RELIABLE, byzantine_nodes: Vec::new(), faults }
}

/// Fails if a member has declared a copy, a twin or a fork.
pub fn check_nothing_is_declared(site: &Site) -> anyhow::Result<()> {
    for declaration in DECLARATIONS {
        let mark = sim_hooks::simulated::marks().find(|(name, _)| name.ends_with(declaration));
        let (_, is_reached) = mark.with_context(|| format!("the server has no mark {declaration:?}"))?;
        ensure!(!is_reached, "{declaration}, although nothing was copied");
    }
    let listed = eventually(|| site.admin().json("fork list --json"))?;
    ensure!(listed["fork"].is_null(), "the cluster has recorded a fork: {}", listed["fork"]);
    Ok(())
}

fn draw_trouble(rng: &mut Rng, member: Target) -> (Fault, Duration) {
    let stall = millis_between(rng, 1_000, STALL_MS_MAX);
    let slow_disks = pick(rng, &[Target::All, Target::All, Target::Leader, member]);
    match rng.below(7) {
        0 => (Fault::SlowDisk { who: slow_disks, extra: Duration::from_millis(SLOW_DISK_MS) }, stall),
        1 => {
            let extra = millis_between(rng, 100, VERY_SLOW_DISK_MS.1);
            (Fault::SlowDisk { who: slow_disks, extra }, 2 * stall)
        }
        2 | 3 => (Fault::Pause { who: pick(rng, &[Target::Leader, member]) }, stall),
        4 | 5 => (action(SLOW_COMMAND, member), stall),
        _ => (action(LONG_SCRIPTS, member), stall),
    }
}

fn action(name: &str, who: Target) -> Fault {
    Fault::Operator { who, action: name.to_owned() }
}

fn is_mild_run(setup: &Setup) -> bool {
    setup.has(Feature::Mild)
}

/// Starts a neighbour with the addresses of a member's Redis port and client port.
fn start(
    site: &mut Site,
    node: usize,
    neighbour: impl FnOnce(SocketAddr, SocketAddr) + Send + 'static,
) -> anyhow::Result<()> {
    let [redis, etcd] = [KEYSPACE, "default"].map(|port| site.cluster.addresses(port)[node]);
    site.background("a neighbour", move || {
        neighbour(redis, etcd);
        Ok(())
    });
    Ok(())
}
