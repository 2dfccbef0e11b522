//! Compares protocols under the same fault schedules.
//!
//! ```text
//!   scenario (a schedule) × protocol × seed ──ordinary run, with a meter──▶ Measured ──▶ Figures ──▶ table, JSON, plots
//! ```
//!
//! Randomness is keyed, so two protocols under one seed meet the same faults. The cluster, clients and timeouts are
//! fixed (`baseline`), and every run passes the usual checks, so a protocol cannot gain speed by losing data.

mod figures;
mod scenario;

use std::time::Duration;

use consensus::{Consensus, Role};
use consensus_dispatch::ProtocolName;
use event_schema::Recorder;
use sim_kernel::Scenario as _;
use sim_kernel::Violation;
use types::{Slot, Time};

use crate::cluster::Cluster;
use crate::meter::Meter;
use crate::options::Options;
use crate::report::Report;
use crate::run::play;

pub use crate::meter::Measured;
pub use figures::{Figures, Latencies, Recovery};
pub use scenario::{Aim, Scenario};

/// By then a group has been bootstrapped and has a leader, and clients have found it.
const SETTLED: Duration = Duration::from_secs(3);

/// Runs a scenario and measures it; nothing is measured if a promise breaks on the way.
pub fn measure(protocol: ProtocolName, scenario: &Scenario, seed: u64) -> (Report, Option<Measured>) {
    let options = scenario.options(protocol);
    consensus_dispatch::dispatch!(protocol, P => play::<P, Measured>(&options, seed, Recorder::off(), watch))
}

/// The run up to the end of its fault phase, with a meter.
fn watch<P: Consensus>(cluster: &mut Cluster<P>, options: &Options) -> Result<Measured, Violation> {
    let faults_end = cluster.fault_phase_end();
    let faults = options.schedule.iter().flat_map(|schedule| &schedule.faults);
    // The last fault is the one to recover from: those before it lead up to it.
    let times: Vec<Time> = faults.map(|timed| timed.at).collect();
    let (first, last) = (times.iter().min().copied(), times.iter().max().copied());
    cluster.shared.meter = Some(Meter::new(Time(0) + SETTLED, first.unwrap_or(faults_end)));
    let mut whole = None;
    if let Some(last) = last {
        cluster.run_until(last, |_| false)?;
        let upto = cluster.shared.oracle.committed_last();
        let is_whole = cluster.run_until(faults_end, |cluster| is_whole(cluster, upto))?;
        whole = is_whole.then(|| cluster.shared.now().since(last));
    }
    cluster.run_until(faults_end, |_| false)?;
    let meter = cluster.shared.meter.take().unwrap_or_default();
    Ok(meter.measured(&cluster.shared.history, last, faults_end, whole))
}

/// Whether as many vote as in the beginning, each on the disk that the others know, and hold everything up to a slot.
fn is_whole<P: Consensus>(cluster: &Cluster<P>, upto: Slot) -> bool {
    let Some(membership) = cluster.shared.oracle.memberships.latest().filter(|latest| !latest.is_joint())
    else {
        return false;
    };
    let is_well = |id| {
        let process = cluster.nodes.get(&id).and_then(|node| node.process.as_ref());
        process.is_some_and(|process| {
            let status = process.core.status();
            let is_known = membership.disk(id).is_none_or(|disk| disk == process.core.incarnation());
            is_known && status.role != Role::Recovering && status.durable >= upto
        })
    };
    membership.voters().count() as u64 == cluster.shared.setup.nodes && membership.voters().all(is_well)
}

#[cfg(test)]
mod tests;
