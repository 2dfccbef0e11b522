//! The consensus protocols side by side: the figures and plots of `althing sim compare`.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use serde::Deserialize;
use serde_json::Number;

use super::figures::Figures;
use super::results::Outcome;
use crate::command;
use crate::ledger::grouped;
use crate::simulation::PROTOCOLS;

/// The arguments of `althing` that the figures come from.
pub const ARGUMENTS: &str = "sim compare --protocols all --seeds 20";

const PLOTS: &str = "docs/internals/protocols/plots";

/// The scenarios on the page, and their titles.
const SCENARIOS: [(&str, &str); 5] = [
    ("leader-crash", "The leader crashes"),
    ("leader-cut", "The leader is isolated"),
    ("chain", "A chain, with the leader at one end"),
    ("quorum-loss", "The leader reaches one follower, which reaches all"),
    ("hub", "Only a lagging member reaches all"),
];

#[derive(Deserialize)]
struct Compared {
    protocols: BTreeMap<String, Protocol>,
}

#[derive(Deserialize)]
struct Protocol {
    messages_per_write: Number,
    bytes_per_write: Number,
    ways_at_leader: Number,
    recovery: BTreeMap<String, Recovery>,
}

#[derive(Deserialize)]
struct Recovery {
    runs: u64,
    recovered: u64,
    median_ms: Option<u64>,
}

/// Also replaces the plots.
///
/// # Errors
/// A run violates an invariant.
pub fn run(althing: &Path) -> anyhow::Result<Outcome> {
    let output =
        command::output(Command::new(althing).args(ARGUMENTS.split(' ')).args(["--json", "--svg", PLOTS]))?;
    Ok(Outcome { has_passed: true, figures: read(&output)?, ..Outcome::default() })
}

fn read(output: &str) -> anyhow::Result<Figures> {
    let mut figures = Figures::new();
    // Earlier builds list the plots after the JSON.
    let compared = Compared::deserialize(&mut serde_json::Deserializer::from_str(output))?;
    for (name, protocol) in compared.protocols {
        figures.insert(format!("{name} messages"), protocol.messages_per_write);
        figures.insert(format!("{name} bytes"), protocol.bytes_per_write);
        figures.insert(format!("{name} delays"), protocol.ways_at_leader);
        for (scenario, Recovery { runs, recovered, median_ms }) in protocol.recovery {
            figures.insert(format!("{name} {scenario} unrecovered"), (runs - recovered).into());
            figures.extend(median_ms.map(|ms| (format!("{name} {scenario} median_ms"), ms.into())));
        }
    }
    Ok(figures)
}

/// The costs of a write and the times to recover, with a column for each protocol.
pub fn tables(figures: &Figures) -> String {
    let names = PROTOCOLS;
    let row = |title: &str, cell: &dyn Fn(&str) -> Option<String>| {
        let cells = names.iter().map(|name| cell(name).unwrap_or_else(|| "–".to_owned()));
        format!("| {title} | {} |\n", cells.collect::<Vec<_>>().join(" | "))
    };
    let header =
        |title| format!("| {title} | {} |\n|{}\n", names.join(" | "), "---|".repeat(names.len() + 1));
    let cost = |name: &str, what: &str| figures.get(&format!("{name} {what}"))?.as_f64();
    let mut text = header("cost of a write");
    text += &row("Messages", &|name| Some(format!("{:.1}", cost(name, "messages")?)));
    text += &row("Bytes", &|name| Some(grouped(cost(name, "bytes")?.round() as u64)));
    text += &row("Message delays to commit", &|name| Some(cost(name, "delays")?.to_string()));
    text += "\n";
    text += &header("median time to recover");
    for (scenario, title) in SCENARIOS {
        text += &row(title, &|name| recovery(figures, &format!("{name} {scenario}")));
    }
    text
}

fn recovery(figures: &Figures, run: &str) -> Option<String> {
    let figure = |what: &str| figures.get(&format!("{run} {what}"))?.as_u64();
    let unrecovered = figure("unrecovered")?;
    let median = match figure("median_ms") {
        None => return Some("never".to_owned()),
        Some(ms) if ms < 100 => format!("{ms} ms"),
        Some(ms) => format!("{:.2} s", ms as f64 / 1000.0),
    };
    Some(if unrecovered == 0 { median } else { format!("{median}; never in {unrecovered} of the runs") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_that_did_not_always_recover_is_not_only_called_fast() {
        let output = r#"{"protocols": {"raft": {"messages_per_write": 6.94, "bytes_per_write": 1484.6, "ways_at_leader": 2.0,
            "recovery": {"chain": {"runs": 20, "recovered": 20, "median_ms": 9},
                         "quorum-loss": {"runs": 20, "recovered": 17, "median_ms": 2320},
                         "hub": {"runs": 20, "recovered": 0, "median_ms": null}}}}}"#;
        let tables = tables(&read(output).unwrap());
        for cells in [
            "| Messages | 6.9 | – |",
            "| Bytes | 1,485 |",
            "to commit | 2 |",
            "crashes | – |",
            "one end | 9 ms |",
            "which reaches all | 2.32 s; never in 3 of the runs |",
            "member reaches all | never |",
        ] {
            assert!(tables.contains(cells), "{cells} in {tables}");
        }
    }
}
