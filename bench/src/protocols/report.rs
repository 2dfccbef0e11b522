//! The figures as tables, and as JSON. Each is followed by what it is to the yardstick's.

use comfy_table::{CellAlignment, ContentArrangement, Table, presets};
use serde_json::{Value, json};

use super::{Compared, WORKLOADS, Workload};
use crate::client::{Load, number};
use crate::machine::Machine;
use crate::turns::Extent;

/// What a column shows, with its unit.
type Column = (&'static str, fn(&Load) -> f64);

const COLUMNS: [Column; 5] = [
    ("operations/s", |load| load.per_second),
    ("p50, ms", |load| load.p50_us / 1000.0),
    ("p90, ms", |load| load.p90_us / 1000.0),
    ("p99, ms", |load| load.p99_us / 1000.0),
    ("server CPU, µs/operation", |load| load.cpu_us),
];

/// A table for each workload, in Markdown that terminals show well, too.
pub fn markdown(extent: &Extent, machine: &Machine, compared: &Compared) -> String {
    let tables = WORKLOADS
        .iter()
        .enumerate()
        .map(|(place, workload)| format!("**{}**\n\n{}\n", title(workload, extent), table(place, compared)));
    let tables: Vec<String> = tables.collect();
    format!(
        "All on one machine, by turns: {machine}. {extent}. In parentheses: how many times as much as Raft with three \
         replicas.\n\n{}",
        tables.join("\n")
    )
}

fn title(workload: &Workload, extent: &Extent) -> String {
    let what = if workload.request == "put" { "Puts" } else { "Linearizable ranges" };
    match workload.clients(extent) {
        1 => format!("{what}, one client"),
        clients => format!("{what}, {clients} clients"),
    }
}

fn table(workload: usize, compared: &Compared) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["protocol", "replicas"].into_iter().chain(COLUMNS.map(|(name, _)| name)));
    let yardstick = compared[0].1.0[workload];
    for (contestant, figures) in compared {
        let load = &figures.0[workload];
        let cell = |of: fn(&Load) -> f64| format!("{} ({:.2})", number(of(load)), of(load) / of(&yardstick));
        let mut row = vec![contestant.protocol.to_string(), contestant.replicas().to_string()];
        row.extend(COLUMNS.map(|(_, of)| cell(of)));
        table.add_row(row);
    }
    table.column_iter_mut().skip(1).for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    table
}

/// All that was measured.
pub fn json(extent: &Extent, machine: &Machine, compared: &Compared) -> Value {
    let (_, yardstick) = compared[0];
    let clusters = compared.iter().map(|(contestant, figures)| {
        let mut cluster = json!({
            "protocol": contestant.protocol.name(),
            "replicas": contestant.replicas(),
            "faults_survived": contestant.faults,
        });
        for ((workload, load), of_yardstick) in WORKLOADS.iter().zip(figures.0).zip(yardstick.0) {
            cluster[workload.name] = json!({ "figures": load, "to_yardstick": load.ratio(&of_yardstick) });
        }
        cluster
    });
    json!({
        "machine": machine,
        "extent": extent,
        "clusters": clusters.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{compared, extent};
    use super::*;

    #[test]
    fn every_figure_stands_beside_its_ratio_to_the_yardstick() {
        let table = table(0, &compared()).to_string();
        let rows: Vec<Vec<&str>> =
            table.lines().map(|line| line.split('|').map(str::trim).collect()).collect();
        assert_eq!(rows[0][1..4], ["protocol", "replicas", "operations/s"]);
        assert_eq!(rows[2][1..5], ["raft", "3", "1000 (1.00)", "2.00 (1.00)"]);
        assert_eq!(rows[3][1..5], ["raft", "5", "500 (0.50)", "4.00 (2.00)"]);
    }

    #[test]
    fn programs_read_the_same_as_people() {
        let report = json(&extent(), &Machine::default(), &compared());
        let put = &report["clusters"][1]["put"];
        assert_eq!(put["figures"]["operations_per_second"], 500.0);
        assert_eq!(put["to_yardstick"]["p50_us"], 2.0);
        assert_eq!(report["extent"]["value_size"], 256);
    }
}
