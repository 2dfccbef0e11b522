//! The figures as a table.

use std::fmt::Write as _;

use super::Figures;
use crate::client::{Load, number};
use crate::machine::Machine;
use crate::turns::Extent;

/// A report in Markdown.
pub fn markdown(
    extent: &Extent,
    machine: &Machine,
    client: &str,
    etcd: &Figures,
    althing: &Figures,
) -> String {
    let mut text = format!(
        "Three nodes each on one machine, by turns: {machine}. {extent}. The client is {client}.\n\n\
         | figure | etcd 3.5 | Althing | Althing ÷ etcd |\n|---|---|---|---|\n"
    );
    let mut row = |name: &str, unit: &str, of: &dyn Fn(&Figures) -> f64| {
        let (theirs, ours) = (of(etcd), of(althing));
        let line = format!(
            "| {name} | {} {unit} | {} {unit} | {:.2} |",
            number(theirs),
            number(ours),
            ours / theirs
        );
        writeln!(text, "{line}").expect("a String takes everything");
    };
    for (name, load) in WORKLOADS {
        row(&format!("{name}: throughput"), "/s", &|figures| load(figures).per_second);
        row(&format!("{name}: server CPU"), "µs/op", &|figures| load(figures).cpu_us);
        row(&format!("{name}: p50"), "ms", &|figures| load(figures).p50_us / 1000.0);
        row(&format!("{name}: p99"), "ms", &|figures| load(figures).p99_us / 1000.0);
    }
    row(&format!("memory after {} keys", extent.keys), "MB", &|figures| figures.rss_bytes / 1e6);
    row("the client's own CPU for a put", "µs/op", &|figures| figures.client_cpu_us);
    text
}

type Workload = (&'static str, fn(&Figures) -> Load);

const WORKLOADS: [Workload; 5] = [
    ("put", |figures| figures.put),
    ("linearizable range", |figures| figures.range),
    ("serializable range", |figures| figures.serializable),
    ("one client's put at the leader", |figures| figures.lone_put),
    ("one client's put at another member", |figures| figures.forwarded_put),
];
