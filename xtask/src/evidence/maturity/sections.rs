//! The services' maturity in the README and the manual.

use std::collections::BTreeSet;

use report::campaign::Campaign;

use super::{CAMPAIGNS, Gap, Release, SERVICES, SHARED_CAMPAIGNS, rows};
use crate::evidence::results::{Results, abbreviated};

/// It is not judged.
const EXPERIMENTAL: &str =
    "| [Anomaly detection](docs/services/anomalies.md) | Experimental | No long-term storage |";

/// The README's table of services.
pub fn services(results: &Results, ledger: &[Campaign]) -> String {
    let release = Release::new(results, ledger);
    let mut table =
        "| Service | [Maturity](docs/concepts/why.md#maturity) | Main limit |\n|---|---|---|\n".to_owned();
    for service in SERVICES {
        let [title, limit] = service.readme;
        table += &format!("| {title} | {} | {limit} |\n", level(&release.gaps(service)));
    }
    table + EXPERIMENTAL
}

/// Each service's level, and what it lacks.
pub fn levels(results: &Results, ledger: &[Campaign]) -> String {
    let release = Release::new(results, ledger);
    let mut table = "| Service | Level | What it lacks |\n|---|---|---|".to_owned();
    for service in SERVICES {
        let gaps = release.gaps(service);
        table += &format!("\n| {} | {} | {} |", service.name, level(&gaps), describe(&gaps));
    }
    table
}

/// What the levels rest on.
pub fn details(results: &Results, ledger: &[Campaign]) -> String {
    let release = Release::new(results, ledger);
    format!(
        "## Checks of each service\n\n{}\n\n## Results\n\n{}\n\n## Marks\n\n{}",
        checks(&release),
        records(&release),
        marks(&release)
    )
}

fn level(gaps: &[Gap]) -> &'static str {
    if gaps.is_empty() { "Stable" } else { "Beta" }
}

/// One sentence for each kind of gap.
fn describe(gaps: &[Gap]) -> String {
    let mut sentences: Vec<(&str, String)> = Vec::new();
    for gap in gaps {
        let (kind, what) = match *gap {
            Gap::Missing(criterion) => ("No check exists", criterion.to_owned()),
            Gap::NotRun(criterion) => ("Not yet run on this code", criterion.to_owned()),
            Gap::Failed(criterion) => ("**Failed**", criterion.to_owned()),
            Gap::FollowUp(criterion) => ("Too few seeds since a failure was mended", criterion.to_owned()),
            Gap::Seeds(ref shortfalls) => {
                ("Too few seeds", Vec::from_iter(shortfalls.iter().map(ToString::to_string)).join("; "))
            }
            Gap::Marks { missed, all } => {
                ("Not reached in simulation", format!("{missed} of {all} rare states"))
            }
            Gap::KnownFault(fault) => ("Known fault", fault.trim_end_matches('.').to_owned()),
        };
        match sentences.iter_mut().find(|(other, _)| *other == kind) {
            Some((_, list)) => *list += &format!("; {what}"),
            None => sentences.push((kind, what)),
        }
    }
    Vec::from_iter(sentences.iter().map(|(kind, list)| format!("{kind}: {list}"))).join(". ")
}

fn checks(release: &Release<'_>) -> String {
    let mut table = "| Service | Generated comparison | Simulated workloads (fresh seeds that held) | Clients under faults | Largest size and overload (useful work) |\n\
        |---|---|---|---|---|".to_owned();
    let list = |names: &[&str], show: &dyn Fn(&str) -> String| match names {
        [] => "None".to_owned(),
        _ => Vec::from_iter(names.iter().map(|name| show(name))).join("; "),
    };
    for service in SERVICES {
        let instead = |names: &[&str], show: &dyn Fn(&str) -> String| match service.browser_tests {
            [] => list(names, show),
            rows => list(rows, &|row| format!("`{row}` instead")),
        };
        table += &format!(
            "\n| {} | {} | {} | {} | {} |",
            service.name,
            instead(service.comparisons, &|row| format!("`{row}`")),
            list(service.workloads, &|name| format!("`{name}` ({})", release.fresh.seeds_with(name))),
            instead(service.clients, &str::to_owned),
            instead(service.limits, &|row| match release.useful_percent(row) {
                Some(percent) => format!("`{row}` ({percent} %)"),
                None => format!("`{row}`"),
            }),
        );
    }
    format!("{table}\n\nUnpinned seeds that held: {}.", release.fresh.unpinned)
}

fn records(release: &Release<'_>) -> String {
    let mut table = "| Check | Last result | Commit | Build | Date |\n|---|---|---|---|---|".to_owned();
    for part in BTreeSet::from_iter(rows().chain([CAMPAIGNS]).chain(SHARED_CAMPAIGNS.map(|(part, ..)| part)))
    {
        table += &match release.record(part) {
            None => format!("\n| `{part}` | Not run | | | |"),
            Some(record) => format!(
                "\n| `{part}` | {} | {} | {} | {} |",
                if record.outcome.has_passed { "Passed" } else { "**Failed**" },
                match abbreviated(&record.commit) {
                    "" => "unknown".to_owned(),
                    commit => format!("`{commit}`"),
                },
                record.build.as_deref().unwrap_or("unknown"),
                record.date
            ),
        };
    }
    table
}

fn marks(release: &Release<'_>) -> String {
    if release.record(CAMPAIGNS).is_none() {
        return "No campaign has run on this code yet.".to_owned();
    }
    let (missed, all) = release.marks(&[""]);
    if missed.is_empty() {
        return format!("The seeds that held reached all {all} marks.");
    }
    let reached = all - missed.len();
    format!(
        "The seeds that held reached {reached} of {all} marks. They missed these:\n\n- {}",
        missed.join("\n- ")
    )
}

/// The faults that keep a service from Stable.
pub fn known_faults() -> String {
    let lines = SERVICES.iter().flat_map(|service| {
        service.known_faults.iter().map(move |fault| format!("- **{}.** {fault}", service.name))
    });
    match Vec::from_iter(lines).as_slice() {
        [] => "No fault is known that loses data, lets someone in, or stops other users.".to_owned(),
        lines => lines.join("\n"),
    }
}
