//! What each fault of a schedule means for a whole member.

use std::collections::BTreeSet;
use std::time::Duration;

use rustix::process::Signal;
use sim_kernel::network::{Disturbance, Link};
use sim_kernel::random::millis_between;
use sim_kernel::schedule::{CrashPoint, Fault, Shape, Target, Timed};
use storage::{Act, DiskFault};
use types::sync::lock;
use types::{NodeId, Time};
use workloads::applications::incidents::{self, Incident};

use crate::mix::Feature;
use crate::processes;
use crate::site::{DiskTrouble, Site};
use crate::{actions, damage, journal, mild, outages};

/// For this long before a crash at a sync, no sync completes, so that there are writes to lose.
const SYNC_WINDOW: Duration = Duration::from_millis(300);

/// Whether [`arm`] takes the fault.
pub fn is_supported(fault: &Fault) -> bool {
    match fault {
        Fault::Operator { action, .. } => actions::find(action).is_some(),
        Fault::Disk { armed, .. } => {
            matches!(armed.fault, DiskFault::Error | DiskFault::Full)
                && matches!(armed.act, Act::Write | Act::Sync)
        }
        Fault::Wipe { .. }
        | Fault::Poison { .. }
        | Fault::SlowCpu { .. }
        | Fault::SlowApply { .. }
        | Fault::Member { .. }
        | Fault::Drop { .. }
        | Fault::Timeout { .. }
        | Fault::Request { .. }
        | Fault::Transfer { .. } => false,
        _ => true,
    }
}

/// Sets the timers that begin these faults.
pub fn arm(site: &mut Site, faults: Vec<Timed>) {
    for timed in faults {
        site.try_after(timed.at.since(Time(0)), move |site| begin(site, &timed));
    }
}

/// Begins a fault, and sets the timer that ends it.
fn begin(site: &mut Site, timed: &Timed) -> anyhow::Result<()> {
    journal::record_fault(timed);
    let lasts = timed.lasts;
    let is_routine = matches!(&timed.fault, Fault::Operator { action, .. } if actions::find(action).is_some_and(|it| it.is_routine));
    // In other runs, mild troubles overlap, and can add up to an outage.
    let is_mild = site.setup.has(Feature::Mild) && mild::is_mild(timed);
    if !is_routine && !is_mild {
        incidents::note(Incident::Disturbance(name_of(&timed.fault)), lasts);
    }
    match &timed.fault {
        Fault::Cut { shape } => disturb(site, shape, lasts, Disturbance::Cut),
        Fault::Clog { shape } => {
            disturb(site, shape, lasts, Disturbance::Clog(Time(0) + sim_env::now() + lasts))
        }
        Fault::Storm { shape, net } => disturb(site, shape, lasts, Disturbance::Storm(*net)),
        Fault::Reset { shape } => {
            for (from, to) in links(site, shape) {
                sim_env::reset_connections(site.machine(index(from)), site.machine(index(to)));
                sim_env::reset_connections(site.machine(index(from)), processes::controller());
            }
        }
        Fault::Pause { who } if is_mild => {
            resolve(site, *who).into_iter().try_for_each(|node| freeze(site, index(node), lasts))?
        }
        Fault::Crash { who, .. }
        | Fault::Disk { who, .. }
        | Fault::SlowDisk { who, .. }
        | Fault::Pause { who }
        | Fault::Suspend { who }
        | Fault::Drift { who, .. }
        | Fault::Clock { who, .. }
        | Fault::Strobe { who, .. }
        | Fault::Operator { who, .. } => {
            for node in resolve(site, *who) {
                strike(site, index(node), &timed.fault, lasts)?;
            }
        }
        other => unreachable!("`{other}` is not supported"),
    }
    Ok(())
}

/// Its keyword in a schedule, or the operator's action.
fn name_of(fault: &Fault) -> &'static str {
    match fault {
        Fault::Operator { action, .. } => action.clone().leak(),
        _ => fault.to_string().leak().split(' ').next().unwrap_or_default(),
    }
}

fn strike(site: &mut Site, node: usize, fault: &Fault, lasts: Duration) -> anyhow::Result<()> {
    match *fault {
        Fault::Crash { point, rot, .. } => crash(site, node, point, rot, lasts)?,
        Fault::Disk { armed, .. } => {
            let trouble = match (armed.fault, armed.act) {
                (DiskFault::Full, _) => DiskTrouble::Full,
                (_, Act::Sync) => DiskTrouble::SyncFails,
                _ => DiskTrouble::WriteFails,
            };
            site.trouble_disk(node, trouble, lasts);
        }
        Fault::SlowDisk { extra, .. } => site.trouble_disk(node, DiskTrouble::Slow(extra), lasts),
        Fault::Pause { .. } => pause(site, node, lasts)?,
        Fault::Suspend { who } => {
            disturb(site, &Shape::Around { who, says: true, hears: true }, lasts, Disturbance::Cut);
            pause(site, node, lasts)?;
        }
        Fault::Drift { ppm, .. } => {
            site.machine(node).set_clock_drift(ppm);
            site.after(lasts, move |site| site.machine(node).set_clock_drift(0));
        }
        Fault::Clock { step_ms, .. } => site.shift_clock(node, step_ms),
        Fault::Strobe { step_ms, every, .. } => strobe(site, node, step_ms, every, lasts),
        Fault::Operator { ref action, .. } => match actions::find(action).filter(|it| (it.fits)(&site.setup))
        {
            Some(action) => (action.begin)(site, node, lasts)?,
            None => journal::note(None, "skipped", format!("this cluster does not allow {action}")),
        },
        _ => unreachable!("`{fault}` strikes no member"),
    }
    Ok(())
}

fn crash(site: &mut Site, node: usize, point: CrashPoint, rot: u32, lasts: Duration) -> anyhow::Result<()> {
    let trouble = match point {
        CrashPoint::Write | CrashPoint::Disk | CrashPoint::Sync => DiskTrouble::Slow(SYNC_WINDOW),
        CrashPoint::SyncFails => DiskTrouble::SyncFails,
        CrashPoint::Recovery => {
            let again = lasts + millis_between(&mut site.rng, 1, 200);
            site.try_after(again, move |site| lose_power(site, node, 0, SYNC_WINDOW));
            return lose_power(site, node, rot, lasts);
        }
        _ => return lose_power(site, node, rot, lasts),
    };
    site.try_after(SYNC_WINDOW, move |site| lose_power(site, node, rot, lasts));
    site.trouble_disk(node, trouble, SYNC_WINDOW);
    Ok(())
}

fn lose_power(site: &mut Site, node: usize, rot: u32, lasts: Duration) -> anyhow::Result<()> {
    site.lose_power(node, lasts)?;
    if rot > 0 && actions::can_damage(&site.setup) {
        damage::flip_bits(site, node, "member/log", rot, lasts)?;
    }
    Ok(())
}

fn pause(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    note_silence(site, node, lasts);
    incidents::note(Incident::Silence(node), lasts);
    freeze(site, node, lasts)
}

/// How a machine sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspension {
    /// Its timers stand still, and the time since its boot goes on.
    ByKernel,
    /// All its clocks stand still, and its wall clock is set when it resumes.
    ByHypervisor,
}

/// Does `work` while a member's machine is suspended, for at least `lasts`. When it wakes, no timer is due, and its peers' messages come
/// only after `rejoins_after`.
pub fn while_suspended(
    site: &mut Site,
    node: usize,
    suspension: Suspension,
    lasts: Duration,
    rejoins_after: Duration,
    work: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let around = Shape::Around { who: Target::Node(NodeId(node as u64 + 1)), says: true, hears: true };
    let key = site.next_key();
    let ends_at = sim_env::now() + lasts;
    lock(&site.network).disturb(key, links(site, &around), Disturbance::Cut);
    site.signal(node, Signal::STOP)?;
    match suspension {
        Suspension::ByKernel => site.machine(node).suspend_timers(lasts),
        Suspension::ByHypervisor => site.machine(node).set_clock_drift(-1_000_000),
    }
    work()?;
    std::thread::sleep(ends_at.saturating_sub(sim_env::now()));
    if suspension == Suspension::ByHypervisor {
        site.machine(node).set_clock_drift(0);
        site.machine(node).shift_wall_clock((sim_env::now() + lasts - ends_at).as_nanos() as i64);
    }
    site.signal(node, Signal::CONT)?;
    std::thread::sleep(rejoins_after);
    lock(&site.network).clear(key);
    Ok(())
}

fn freeze(site: &mut Site, node: usize, lasts: Duration) -> anyhow::Result<()> {
    site.try_after(lasts, move |site| site.signal(node, Signal::CONT));
    site.signal(node, Signal::STOP)
}

fn strobe(site: &mut Site, node: usize, step_ms: i64, every: Duration, lasts: Duration) {
    site.shift_clock(node, step_ms);
    site.after(every.min(lasts), move |site| site.shift_clock(node, step_ms.saturating_neg()));
    if let Some(rest) = lasts.checked_sub(every * 2) {
        site.after(every * 2, move |site| strobe(site, node, step_ms, every, rest));
    }
}

fn disturb(site: &mut Site, shape: &Shape, lasts: Duration, disturbance: Disturbance) {
    let key = site.next_key();
    let links = links(site, shape);
    if !matches!(disturbance, Disturbance::Storm(_)) {
        for node in resolve(site, Target::All).into_iter().filter(|node| is_cut_off(site, *node, &links)) {
            note_silence(site, index(node), lasts);
        }
    }
    lock(&site.network).disturb(key, links, disturbance);
    site.after(lasts, move |site| lock(&site.network).clear(key));
}

/// Whether half of the initial members or more have no connection with `node` while these links are blocked.
fn is_cut_off(site: &Site, node: NodeId, blocked: &BTreeSet<Link>) -> bool {
    let members = (1..=site.setup.members as u64).map(NodeId);
    let lost = members.filter(|&other| blocked.contains(&(node, other)) || blocked.contains(&(other, node)));
    2 * lost.count() >= site.setup.members
}

fn note_silence(site: &Site, node: usize, lasts: Duration) {
    outages::note_silence(site.cluster.nodes[node].ip, lasts, site.setup.replace_dead_after);
}

fn links(site: &Site, shape: &Shape) -> BTreeSet<Link> {
    shape.links(&resolve(site, Target::All), |who| resolve(site, who))
}

/// `all` includes the spare machine. Any other target is an initial member.
fn resolve(site: &Site, who: Target) -> Vec<NodeId> {
    let count = site.setup.members as u64;
    let node = match who {
        Target::All => return (1..=count + 1).map(NodeId).collect(),
        Target::Node(node) => Some(node),
        Target::Leader => journal::leader(),
        Target::Follower => journal::leader().map(|leader| NodeId(leader.0 % count + 1)),
    };
    let node = node.filter(|node| (1..=count).contains(&node.0));
    if node.is_none() {
        journal::note(None, "skipped", format!("{who} is not an initial member"));
    }
    node.into_iter().collect()
}

fn index(node: NodeId) -> usize {
    node.0 as usize - 1
}
