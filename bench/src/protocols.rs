//! The protocols side by side: what each costs for the faults that it survives, on real processes.
//!
//! ```text
//!   faults survived    1   2   3
//!   raft, …            3   5   7   replicas
//!   Byzantine ones     4   7       one machine has no room for ten
//!                      ▲
//!                      └── Raft's: the yardstick of every figure
//! ```

mod plots;
mod report;

use std::fmt;
use std::path::{Path, PathBuf};

use cluster::Identity;
use cluster::tools::{Althing, BinaryArgs};
use cluster::{Cluster, free_ports};
use consensus_dispatch::ProtocolName;

use crate::client::{Client, Load};
use crate::machine;
use crate::turns::{Extent, by_turns};

#[derive(Debug, clap::Args)]
pub struct Flags {
    #[command(flatten)]
    extent: Extent,
    /// Which protocols, with commas between them, beside Raft with three replicas [default: all]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    protocols: Vec<ProtocolName>,
    /// The most replicas that a cluster has
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u64).range(3..))]
    replicas_max: u64,
    /// Print the figures as JSON
    #[arg(long)]
    json: bool,
    /// Draw the figures into this folder, as SVG
    #[arg(long, value_name = "DIR")]
    svg: Option<PathBuf>,
    #[command(flatten)]
    althing: BinaryArgs,
}

/// A cluster that is measured: so many replicas of a protocol that it survives so many faults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Contestant {
    protocol: ProtocolName,
    faults: u64,
}

/// What every cluster is asked.
struct Workload {
    /// What programs call it.
    name: &'static str,
    /// What `althing bench` calls it.
    request: &'static str,
    /// Whether one client asks, and not all.
    is_lone: bool,
}

const WORKLOADS: [Workload; 3] = [
    Workload { name: "put", request: "put", is_lone: false },
    Workload { name: "lone_put", request: "put", is_lone: true },
    Workload { name: "range", request: "range", is_lone: false },
];

/// What all others are compared with.
const YARDSTICK: Contestant = Contestant { protocol: ProtocolName::Raft, faults: 1 };

/// What a cluster showed, workload by workload.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Figures([Load; WORKLOADS.len()]);

/// What all of them showed; the yardstick comes first.
type Compared = Vec<(Contestant, Figures)>;

/// Measures all, and shows what it came to.
///
/// # Errors
/// A cluster does not start, a request fails, or a file cannot be written.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let binary = flags.althing.find()?;
    let identity = Identity::of(&binary)?;
    if flags.svg.is_some() {
        identity.require_release()?;
    }
    let extent = flags.extent.settled();
    let machine = machine::measure()?;
    let contestants = contestants(&flags.protocols, flags.replicas_max);
    let rounds = by_turns(&contestants, extent.rounds, |contestant| measure(&binary, *contestant, &extent))?;
    let figures = rounds.iter().map(|rounds| Figures::median(rounds));
    let compared: Compared = contestants.iter().copied().zip(figures).collect();
    if flags.json {
        let mut json = report::json(&extent, &machine, &compared);
        json["sha256"] = identity.sha256.into();
        println!("{json}");
    } else {
        println!("\n{identity}\n\n{}", report::markdown(&extent, &machine, &compared));
    }
    if let Some(dir) = &flags.svg {
        plots::write(&compared, dir)?;
    }
    Ok(())
}

/// Every size of every protocol that is asked for, and the yardstick before them.
fn contestants(protocols: &[ProtocolName], replicas_max: u64) -> Vec<Contestant> {
    let protocols = if protocols.is_empty() { ProtocolName::ALL } else { protocols };
    let of = |protocol: &ProtocolName| {
        let protocol = *protocol;
        (1..)
            .map(move |faults| Contestant { protocol, faults })
            .take_while(move |contestant| contestant.replicas() <= replicas_max)
    };
    let others = protocols.iter().flat_map(of).filter(|contestant| *contestant != YARDSTICK);
    std::iter::once(YARDSTICK).chain(others).collect()
}

/// A cluster with new data, measured and stopped.
fn measure(binary: &Path, contestant: Contestant, extent: &Extent) -> anyhow::Result<Figures> {
    let althing = Althing { binary: binary.to_owned(), consensus: contestant.protocol };
    let cluster = Cluster::plan_at(&althing, &free_ports(contestant.replicas() as usize)?)?.started()?;
    let client = Client::of(binary, &cluster, extent);
    client.fill()?;
    let mut figures = Figures::default();
    for (load, workload) in figures.0.iter_mut().zip(&WORKLOADS) {
        *load = client.timed(workload.request, &[], workload.clients(extent))?.load()?;
    }
    Ok(figures)
}

impl Contestant {
    fn replicas(&self) -> u64 {
        self.protocol.capabilities().fault.replicas(self.faults)
    }
}

impl Workload {
    fn clients(&self, extent: &Extent) -> u32 {
        if self.is_lone { 1 } else { extent.clients }
    }
}

impl Figures {
    /// The median of every figure.
    fn median(rounds: &[Figures]) -> Figures {
        let of = |workload: usize| rounds.iter().map(|figures| figures.0[workload]).collect::<Vec<_>>();
        Figures(std::array::from_fn(|workload| Load::median(&of(workload))))
    }
}

impl fmt::Display for Contestant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} replicas", self.protocol, self.replicas())
    }
}

/// What tells whether a round went as others did.
impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let loads = self.0.iter().zip(&WORKLOADS).map(|(load, workload)| format!("{} {load}", workload.name));
        f.write_str(&loads.collect::<Vec<_>>().join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub fn extent() -> Extent {
        Extent { rounds: 1, seconds: 1, clients: 256, conns: 32, keys: 10, value_size: 256, quick: false }
    }

    /// Raft with five replicas takes twice as long for everything.
    pub fn compared() -> Compared {
        let load = |slowness: f64| Load {
            per_second: 1000.0 / slowness,
            cpu_us: 50.0 * slowness,
            p50_us: 2000.0 * slowness,
            p90_us: 3000.0 * slowness,
            p99_us: 9000.0 * slowness,
        };
        let larger = Contestant { faults: 2, ..YARDSTICK };
        vec![(YARDSTICK, Figures([load(1.0); 3])), (larger, Figures([load(2.0); 3]))]
    }

    #[test]
    fn the_yardstick_is_measured_once_whoever_is_asked_for() {
        let all = contestants(&[], 7);
        assert_eq!(all[0], YARDSTICK);
        assert_eq!(all.iter().filter(|contestant| **contestant == YARDSTICK).count(), 1);
        let rafts = contestants(&[ProtocolName::Raft], 7);
        assert_eq!(rafts.iter().map(Contestant::replicas).collect::<Vec<_>>(), [3, 5, 7]);
        assert_eq!(contestants(&[ProtocolName::Raft], 3), [YARDSTICK]);
    }

    #[test]
    fn every_protocol_is_measured_in_every_size_that_there_is_room_for() {
        for protocol in ProtocolName::ALL {
            let all = contestants(&[*protocol], 7);
            let own = all.iter().filter(|contestant| contestant.protocol == *protocol);
            let replicas: Vec<u64> = own.map(Contestant::replicas).collect();
            assert!(replicas == [3, 5, 7] || replicas == [4, 7], "{protocol}: {replicas:?}");
            assert_eq!(replicas[0], u64::from(protocol.nodes()));
        }
    }
}
