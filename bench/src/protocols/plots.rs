//! Which figures are drawn. Protocols stand side by side where they survive as many faults, not where they have as many
//! replicas.

use std::path::Path;

use anyhow::Context;
use consensus_dispatch::ProtocolName;
use report::plot::{Bars, Series};

use super::{Compared, Contestant, WORKLOADS};
use crate::client::Load;

/// A drawing, its title and unit, and what it shows of which workloads.
struct Plot {
    file: &'static str,
    title: &'static str,
    x: &'static str,
    value: fn(&Load) -> f64,
    /// Whether it shows what one client saw, or all.
    is_lone: bool,
}

/// What is drawn; `readme` shows the same.
const PLOTS: [Plot; 3] = [
    Plot {
        file: "protocols-throughput.svg",
        title: "Throughput of many clients",
        x: "operations a second",
        value: |load| load.per_second,
        is_lone: false,
    },
    Plot {
        file: "protocols-cpu.svg",
        title: "What an operation of many clients costs the servers",
        x: "microseconds of CPU time, all replicas together",
        value: |load| load.cpu_us,
        is_lone: false,
    },
    Plot {
        file: "protocols-latency.svg",
        title: "How long one client waits for an answer",
        x: "milliseconds, median",
        value: |load| load.p50_us / 1000.0,
        is_lone: true,
    },
];

/// Writes each plot into a file of its own.
///
/// # Errors
/// The folder or a file cannot be written.
pub fn write(compared: &Compared, dir: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(dir).with_context(|| format!("cannot make {}", dir.display()))?;
    for plot in &PLOTS {
        let path = dir.join(plot.file);
        std::fs::write(&path, svg(plot, compared))
            .with_context(|| format!("cannot write {}", path.display()))?;
        eprintln!("{}", path.display());
    }
    Ok(())
}

fn svg(plot: &Plot, compared: &Compared) -> String {
    let faults = 1..=compared.iter().map(|(contestant, _)| contestant.faults).max().unwrap_or_default();
    let workloads = WORKLOADS.iter().enumerate().filter(|(_, workload)| workload.is_lone == plot.is_lone);
    let groups: Vec<(usize, u64)> =
        workloads.flat_map(|(place, _)| faults.clone().map(move |faults| (place, faults))).collect();
    let value = |protocol: ProtocolName, (workload, faults): (usize, u64)| {
        let own = compared.iter().find(|(it, _)| *it == Contestant { protocol, faults });
        own.map(|(_, figures)| (plot.value)(&figures.0[workload]))
    };
    let is_measured = |protocol: &&ProtocolName| compared.iter().any(|(it, _)| it.protocol == **protocol);
    let series = ProtocolName::ALL.iter().filter(is_measured).map(|protocol| -> Series<Option<f64>> {
        (protocol.to_string(), groups.iter().map(|group| value(*protocol, *group)).collect())
    });
    Bars {
        title: plot.title,
        x: plot.x,
        missing: "not measured",
        groups: groups.iter().map(|(workload, faults)| group_name(*workload, *faults)).collect(),
        series: series.collect(),
    }
    .svg()
}

fn group_name(workload: usize, faults: u64) -> String {
    let request = WORKLOADS[workload].request;
    format!("{request}, survives {faults} fault{}", if faults == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::super::tests::compared;
    use super::*;

    #[test]
    fn each_size_has_its_bar_in_the_group_of_the_faults_that_it_survives() {
        let svg = svg(&PLOTS[0], &compared());
        for part in [">put, survives 1 fault<", ">put, survives 2 faults<", ">1000<", ">500<", ">raft<"] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
        assert!(!svg.contains("not measured"), "{svg}");
    }
}
