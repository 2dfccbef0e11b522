//! Protocols side by side, under the same weather.
//!
//! ```text
//!   scenario (a schedule) × protocol × seed ──ordinary run, with a meter──▶ Measured ──▶ Figures ──▶ table, JSON, plots
//! ```
//!
//! Randomness is keyed by seed, link or node, and time, so that two protocols under one seed meet the same weather. The
//! cluster, its clients and its time-outs are always the same (`calm`), and a run is judged like any other: a protocol that
//! is fast because it forgets is found out.

mod figures;
mod meter;
mod scenario;

use std::time::Duration;

use consensus::{Consensus, Role};
use consensus_dispatch::ProtocolName;
use trace::Recorder;
use types::{Slot, Time};

use crate::options::Options;
use crate::oracle::Broken;
use crate::report::Report;
use crate::run::play;
use crate::world::World;

pub use figures::{Figures, Latencies, Recovery};
pub use meter::Measured;
pub(crate) use meter::Meter;
pub use scenario::{Aim, Scenario};

/// By then a group has been founded and has a leader, and clients have found it.
const SETTLED: Duration = Duration::from_secs(3);

/// Runs a scenario and measures it; nothing is measured if a promise breaks on the way.
pub fn measure(protocol: ProtocolName, scenario: &Scenario, seed: u64) -> (Report, Option<Measured>) {
    let options = scenario.options(protocol);
    consensus_dispatch::dispatch!(protocol, P => play::<P, Measured>(&options, seed, Recorder::off(), watch))
}

/// The run up to the end of its storm, with a meter.
fn watch<P: Consensus>(world: &mut World<P>, options: &Options) -> Result<Measured, Broken> {
    let storm = Time(0) + world.shared.setup.storm;
    let faults = options.schedule.iter().flat_map(|schedule| &schedule.faults);
    // The last fault is the one to recover from: those before it lead up to it.
    let times: Vec<Time> = faults.map(|timed| timed.at).collect();
    let (first, last) = (times.iter().min().copied(), times.iter().max().copied());
    world.shared.meter = Some(Meter::new(Time(0) + SETTLED, first.unwrap_or(storm)));
    let mut whole = None;
    if let Some(last) = last {
        world.run_until(last, |_| false)?;
        let upto = world.shared.oracle.committed_last();
        let is_whole = world.run_until(storm, |world| is_whole(world, upto))?;
        whole = is_whole.then(|| world.shared.now().since(last));
    }
    world.run_until(storm, |_| false)?;
    let meter = world.shared.meter.take().unwrap_or_default();
    Ok(meter.measured(&world.shared.history, last, storm, whole))
}

/// Whether as many vote as in the beginning, each on the disk that the others know, and hold everything up to a slot.
fn is_whole<P: Consensus>(world: &World<P>, upto: Slot) -> bool {
    let Some(membership) = world.shared.oracle.register.latest().filter(|latest| !latest.is_joint()) else {
        return false;
    };
    let is_well = |id| {
        let life = world.nodes.get(&id).and_then(|node| node.life.as_ref());
        life.is_some_and(|life| {
            let status = life.core.status();
            let is_known = membership.disk(id).is_none_or(|disk| disk == life.core.incarnation());
            is_known && status.role != Role::Recovering && status.durable >= upto
        })
    };
    membership.voters().count() as u64 == world.shared.setup.nodes && membership.voters().all(is_well)
}

#[cfg(test)]
mod tests;
