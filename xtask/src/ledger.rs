//! `cargo xtask ledger`: what was tried so far, summed up from `reliability/ledger.jsonl`.
//!
//! ```text
//!   reliability/ledger.jsonl ──sums──▶ terminal
//!                                └──▶ <!-- ledger: NAME --> … <!-- end --> in reliability/*.md
//! ```
//!
//! A figure between such markers is computed (`--write`), and the gate fails if it is not what the ledger says. The terminal gets
//! the sums of all commits. The pages get only those of the commits at which `cargo xtask evidence` last ran each campaign.
//! The closed failures are listed for all commits.

mod closed;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use clap::Args;
use report::campaign::{Campaign, Kind};

use crate::command::root;
use crate::evidence::results::Results;
use crate::{docs, parts};

/// The files with computed parts.
const FILES: [&str; 2] = ["reliability/campaigns.md", "reliability/faults.md"];

const HOURS_PER_YEAR: f64 = 365.25 * 24.0;

#[derive(Args)]
pub struct LedgerArgs {
    /// Write the figures into the pages
    #[arg(long)]
    write: bool,
    /// Fail if they are not what the ledger says
    #[arg(long, conflicts_with = "write")]
    check: bool,
}

/// Prints, writes or checks the sums.
///
/// # Errors
/// The ledger or a document cannot be read, or is not up to date.
pub fn ledger(args: &LedgerArgs) -> anyhow::Result<()> {
    match (args.write, args.check) {
        (true, _) => crate::evidence::pages::write(),
        (_, true) => check(),
        _ => {
            let totals = Totals::of(&read()?);
            println!("{}\n\n{}\n", totals.by_kind(), totals.by_protocol());
            println!("{}\n{}{}", totals.by_fault(), totals.closed, totals.open_failures());
            Ok(())
        }
    }
}

/// Writes the sums into the pages in `reliability/`.
///
/// # Errors
/// A file cannot be read or written.
pub fn write() -> anyhow::Result<()> {
    let totals = current_totals()?;
    each_file(|path, text| Ok(fs::write(path, totals.filled_in(text)?)?))
}

/// What the gate wants: documents that say what the ledger says, and a manual that lists each limit that has closed a failure.
///
/// # Errors
/// One of them does not.
pub fn check() -> anyhow::Result<()> {
    let limits = fs::read_to_string(root().join(closed::LIMITS_PAGE)).context(closed::LIMITS_PAGE)?;
    closed::check_limits(&read()?, &limits)?;
    let totals = current_totals()?;
    each_file(|path, text| {
        let is_current = totals.filled_in(text)? == text;
        ensure!(is_current, "{} is not what the ledger says: cargo xtask ledger --write", path.display());
        Ok(())
    })
}

/// Where the ledger is.
pub fn path() -> PathBuf {
    root().join("reliability/ledger.jsonl")
}

/// All its campaigns.
///
/// # Errors
/// It cannot be read.
pub fn read() -> anyhow::Result<Vec<Campaign>> {
    Ok(report::campaign::read(&path())?)
}

/// How much these campaigns of one kind ran, in words.
pub fn extent(kind: Kind, campaigns: &[&Campaign]) -> String {
    let mut sum = Sum::default();
    campaigns.iter().for_each(|campaign| sum.add(campaign));
    let unit = if sum.cases == 1 { unit(kind).trim_end_matches('s') } else { unit(kind) };
    let counts = [(sum.cases, unit), (sum.operations, "operations"), (sum.faults, "faults")];
    let counts = counts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, unit)| format!("{} {unit}", grouped(*count)));
    let hours = (sum.cluster_hours > 0.0).then(|| format!("{} of cluster time", time(sum.cluster_hours)));
    let seconds = (sum.real_minutes * 60.0).round();
    let elapsed =
        if seconds < 60.0 { format!("{seconds} s") } else { format!("{:.0} min", sum.real_minutes) };
    format!("{}, run in {elapsed}", counts.chain(hours).collect::<Vec<_>>().join(", "))
}

fn current_totals() -> anyhow::Result<Totals> {
    let (results, mut campaigns) = (Results::load()?, read()?);
    let closed = closed::table(&campaigns);
    campaigns.retain(|campaign| results.is_current(campaign));
    Ok(Totals { closed, ..Totals::of(&campaigns) })
}

fn each_file(mut act: impl FnMut(&PathBuf, &str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    FILES.iter().try_for_each(|name| {
        let path = root().join(name);
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {name}"))?;
        act(&path, &text).with_context(|| (*name).to_owned())
    })
}

/// All campaigns together.
#[derive(Default)]
struct Totals {
    kinds: BTreeMap<Kind, Sum>,
    /// Cases by protocol, where there is one.
    protocols: BTreeMap<String, BTreeMap<Kind, Sum>>,
    /// By class, in simulated worlds and in real ones.
    faults: BTreeMap<String, (u64, u64)>,
    open: Vec<String>,
    /// The table of closed failures.
    closed: String,
}

/// All campaigns of one kind.
#[derive(Clone, Default)]
struct Sum {
    campaigns: u64,
    cases: u64,
    operations: u64,
    faults: u64,
    cluster_hours: f64,
    real_minutes: f64,
    failures_open: u64,
    failures_closed: u64,
}

impl Totals {
    fn of(campaigns: &[Campaign]) -> Totals {
        let mut totals = Totals { closed: closed::table(campaigns), ..Totals::default() };
        for campaign in campaigns {
            totals.kinds.entry(campaign.kind).or_default().add(campaign);
            if campaign.kind.has_protocol() {
                let kinds = totals.protocols.entry(campaign.protocol.clone()).or_default();
                kinds.entry(campaign.kind).or_default().add(campaign);
            }
            for (class, count) in &campaign.faults {
                let (simulated, real) = totals.faults.entry(class.clone()).or_default();
                *(if campaign.kind == Kind::Nemesis { real } else { simulated }) += count;
            }
            totals.open.extend(
                campaign
                    .open()
                    .map(|failed| format!("{}: {}   {}", failed.case, failed.promise, failed.replay)),
            );
        }
        totals
    }

    /// A row for each kind, and their sum.
    fn by_kind(&self) -> String {
        let mut all = Sum::default();
        let mut table = "| campaigns | cases | operations | faults | cluster time | machine time | failures \
                         (open) |\n|---|---|---|---|---|---|---|"
            .to_owned();
        for (kind, sum) in &self.kinds {
            all.merge(sum);
            let cases = format!("{} {}", grouped(sum.cases), unit(*kind));
            table += &sum.row(&format!("{} {}", sum.campaigns, title(*kind)), &cases);
        }
        // Seeds, states and inputs have no sum.
        table + &all.row(&format!("**{} in all**", all.campaigns), "")
    }

    /// A row for each protocol: how much of each kind it went through.
    fn by_protocol(&self) -> String {
        let kinds: Vec<Kind> = self.kinds.keys().copied().filter(|kind| kind.has_protocol()).collect();
        let titles: String = kinds.iter().map(|kind| format!(" campaigns {} |", title(*kind))).collect();
        let mut table =
            format!("| protocol |{titles} failures (open) |\n|{}", "---|".repeat(kinds.len() + 2));
        for (protocol, sums) in &self.protocols {
            let cell = |kind: &Kind| match sums.get(kind) {
                Some(sum) => format!("{} {}", grouped(sum.cases), unit(*kind)),
                None => "–".to_owned(),
            };
            let mut all = Sum::default();
            sums.values().for_each(|sum| all.merge(sum));
            let failures = format!("{} ({})", all.failures_open + all.failures_closed, all.failures_open);
            let cells: Vec<String> = kinds.iter().map(cell).collect();
            table += &format!("\n| {protocol} | {} | {failures} |", cells.join(" | "));
        }
        table
    }

    /// A row for each class of faults.
    fn by_fault(&self) -> String {
        let rows = self.faults.iter().map(|(class, (simulated, real))| {
            format!("| `{class}` | {} | {} |\n", grouped(*simulated), grouped(*real))
        });
        format!("| fault | simulated | on real processes |\n|---|---|---|\n{}", rows.collect::<String>())
    }

    fn open_failures(&self) -> String {
        self.open.iter().map(|line| format!("\nopen: {line}")).collect()
    }

    /// The text with everything between markers computed anew.
    fn filled_in(&self, text: &str) -> anyhow::Result<String> {
        parts::fill_in(text, "ledger", |name| match name {
            "protocols" => Ok(self.by_protocol()),
            "faults" => Ok(self.by_fault()),
            "closed" => Ok(self.closed.clone()),
            "classes" => docs::classes(text),
            _ => bail!("there is no part called {name}; there are: protocols, faults, closed, classes"),
        })
    }
}

impl Sum {
    fn add(&mut self, campaign: &Campaign) {
        let open = campaign.open().count() as u64;
        self.merge(&Sum {
            campaigns: 1,
            cases: campaign.cases.count,
            operations: campaign.operations.answered + campaign.operations.unknown,
            faults: campaign.faults.values().sum(),
            cluster_hours: campaign.cluster_hours,
            real_minutes: campaign.real_minutes,
            failures_open: open,
            failures_closed: campaign.failures.len() as u64 - open,
        });
    }

    fn merge(&mut self, other: &Sum) {
        self.campaigns += other.campaigns;
        self.cases += other.cases;
        self.operations += other.operations;
        self.faults += other.faults;
        self.cluster_hours += other.cluster_hours;
        self.real_minutes += other.real_minutes;
        self.failures_open += other.failures_open;
        self.failures_closed += other.failures_closed;
    }

    fn row(&self, name: &str, cases: &str) -> String {
        let some = |count: u64| if count == 0 { "–".to_owned() } else { grouped(count) };
        format!(
            "\n| {name} | {cases} | {} | {} | {} | {} | {} ({}) |",
            some(self.operations),
            some(self.faults),
            time(self.cluster_hours),
            time(self.real_minutes / 60.0),
            self.failures_open + self.failures_closed,
            self.failures_open
        )
    }
}

fn title(kind: Kind) -> &'static str {
    match kind {
        Kind::Sim => "of random fault schedules (`althing sim`)",
        Kind::Sweep => "of single disk faults (`althing sim sweep`)",
        Kind::Explore => "of model checking (`althing sim explore`)",
        Kind::Bugbank => "of planted bugs (`cargo xtask bugbank`)",
        Kind::Corruption => "of log corruption (`corrupt`)",
        Kind::Fuzz => "of fuzzing (`cargo xtask fuzz`)",
        Kind::Cluster => "of whole simulated servers (`cargo xtask sim cluster`)",
        Kind::Nemesis => "on real processes (`cargo xtask nemesis`)",
    }
}

fn unit(kind: Kind) -> &'static str {
    match kind {
        Kind::Sim | Kind::Cluster => "seeds",
        Kind::Explore => "states",
        Kind::Bugbank => "searches",
        Kind::Fuzz => "inputs",
        Kind::Nemesis => "runs",
        Kind::Sweep | Kind::Corruption => "cases",
    }
}

/// Hours in a unit that people grasp.
fn time(hours: f64) -> String {
    match hours {
        0.0 => "–".to_owned(),
        years if years >= HOURS_PER_YEAR / 10.0 => format!("{:.2} years", years / HOURS_PER_YEAR),
        hours => format!("{hours:.1} h"),
    }
}

/// 1234567 as 1,234,567.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let first = digits.len() % 3;
    let (head, tail) = digits.split_at(first);
    let groups = tail.as_bytes().chunks(3).map(|group| String::from_utf8_lossy(group).into_owned());
    std::iter::once(head.to_owned())
        .chain(groups)
        .filter(|group| !group.is_empty())
        .collect::<Vec<_>>()
        .join(",")
}

#[cfg(test)]
mod tests {
    use report::campaign::{Begun, Cases, Cause, Closure, Failed};

    use super::*;

    fn campaigns() -> Vec<Campaign> {
        let failed = |closed: Option<&str>| Failed {
            case: "7".to_owned(),
            promise: "liveness".to_owned(),
            replay: "althing sim --seed 7".to_owned(),
            closed: closed.map(|commit| Closure { commit: commit.to_owned(), cause: Cause::Product }),
        };
        let sim = Campaign {
            cases: Cases { from: 0, count: 1_000 },
            faults: BTreeMap::from([("cut".to_owned(), 1_500)]),
            cluster_hours: 8766.0,
            real_minutes: 60.0,
            failures: vec![failed(None), failed(Some("abc"))],
            ..Campaign::ended(Kind::Sim, &Begun::now())
        };
        let nemesis = Campaign {
            real_minutes: 0.0,
            cases: Cases { from: 3, count: 1 },
            faults: BTreeMap::from([("cut".to_owned(), 2)]),
            ..Campaign::ended(Kind::Nemesis, &Begun::now())
        };
        vec![sim.clone(), sim, nemesis]
    }

    #[test]
    fn campaigns_of_a_kind_are_one_row() {
        let table = Totals::of(&campaigns()).by_kind();
        let row = "| 2 of random fault schedules (`althing sim`) | 2,000 seeds | – | 3,000 | 2.00 years | 2.0 h | 4 (2) |";
        assert!(table.contains(row), "{table}");
        assert!(table.contains("| **3 in all** |  | – | 3,002 |"), "{table}");
    }

    #[test]
    fn each_protocol_has_a_row_of_what_it_went_through() {
        let mut campaigns = campaigns();
        campaigns[1].protocol = "vsr".to_owned();
        let fuzz = Campaign { protocol: "none".to_owned(), ..Campaign::ended(Kind::Fuzz, &Begun::now()) };
        let table = Totals::of(&[campaigns, vec![fuzz]].concat()).by_protocol();
        assert!(table.contains("| raft | 1,000 seeds | 1 runs | 2 (1) |"), "{table}");
        assert!(table.ends_with("| vsr | 1,000 seeds | – | 2 (1) |"), "{table}");
    }

    #[test]
    fn faults_on_real_processes_are_counted_apart() {
        assert!(Totals::of(&campaigns()).by_fault().contains("| `cut` | 3,000 | 2 |"));
    }

    #[test]
    fn only_what_stands_between_markers_is_computed() {
        let totals = Totals::of(&campaigns());
        let text = "before\n<!-- ledger: faults -->\nold\n<!-- end -->\nafter\n";
        let filled = totals.filled_in(text).unwrap();
        assert!(filled.starts_with("before\n<!-- ledger: faults -->\n| fault |"), "{filled}");
        assert!(filled.ends_with("| 3,000 | 2 |\n<!-- end -->\nafter\n"), "{filled}");
        assert_eq!(totals.filled_in(&filled).unwrap(), filled);
        assert!(totals.filled_in("<!-- ledger: nothing -->\n<!-- end -->").is_err());
        assert!(totals.filled_in("<!-- ledger: faults -->").is_err());
    }

    #[test]
    fn open_failures_are_listed() {
        assert_eq!(
            Totals::of(&campaigns()).open_failures().lines().filter(|line| !line.is_empty()).count(),
            2
        );
    }

    #[test]
    fn long_numbers_are_grouped() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(grouped), ["0", "999", "1,000", "1,234,567"]);
    }
}
