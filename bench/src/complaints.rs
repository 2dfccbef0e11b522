//! What etcd's users complain about, brought about on both: does it hurt, and whom?
//!
//! ```text
//!   scenario ──▶ cluster of etcd, new ──▶ figures ┐
//!            └─▶ cluster of Althing, new ▶ figures ┴─▶ one table, with ratios
//! ```

mod aged;
mod behind;
mod crowd;
mod disk;
mod history;
mod keepalives;
mod leases;
mod listing;
mod memory;
mod size;
mod stalled;
mod watches;

use std::fmt::{self, Display, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Identity;
use cluster::tools::{self, Althing, AlthingArgs};
use cluster::{Cluster, free_ports};
use etcd_proto::etcdserverpb as pb;
use pb::MaintenanceClient;

use crate::client::{Client, Load, Report, number};
use crate::etcd::System;
use crate::machine;
use crate::turns::{Extent, by_turns, median};

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// Which ones, with commas between them [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Scenario>,
    /// So many per cent of the data, watches and leases: to see that it works, not for figures
    #[arg(long, value_name = "PERCENT", default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    size: u64,
    /// Puts a second that go on while something happens
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// How often each is brought about, on clusters that are new each time: figures are medians
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure Althing alone: there are no ratios then
    #[arg(long)]
    alone: bool,
    #[command(flatten)]
    althing: AlthingArgs,
}

/// What is brought about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Scenario {
    /// A history of 1 GiB is compacted while clients write
    Compaction,
    /// One client lists 1 GiB
    Listing,
    /// The servers' CPU time for whole listings, counts, watches and locks, as a store ages
    Aged,
    /// A million watches that nothing happens to
    Watches,
    /// A thousand clients watch everything, and do not read what they are sent
    Stalled,
    /// A thousand clients watch everything from long ago, and read a tenth of what is written
    Behind,
    /// A million leases that are kept alive
    Keepalives,
    /// 100,000 leases run out at once while clients write
    Leases,
    /// Every sync of the leader's disk takes 1.5 s
    Disk,
    /// 20 GiB of data: memory, a restart, a new member. Needs 50 GiB of disk, and several times what is put meanwhile
    Size,
    /// One client has thousands of puts under way, another one at a time
    Crowd,
}

/// One thing that was measured.
#[derive(Clone, Debug, PartialEq)]
struct Figure {
    name: String,
    value: f64,
    unit: &'static str,
}

/// The value of a figure about something that a system does not offer.
const ABSENT: f64 = f64::NAN;

/// What a scenario showed in one round, or why it did not.
struct Found(anyhow::Result<Vec<Figure>>);

/// A running cluster under a scenario.
struct Stage {
    cluster: Cluster,
    runtime: tokio::runtime::Runtime,
    /// The althing binary, which makes the load.
    binary: PathBuf,
    /// Keys and values of its puts.
    extent: Extent,
    /// Per cent of the full size.
    size: u64,
    /// Puts a second that go on while something happens.
    rate: u32,
}

/// What a node says of itself.
struct Status {
    member: u64,
    /// How many entries the log has had.
    log_index: u64,
}

/// How often puts are measured at most, to see them while nothing happens.
const IDLE_TRIES: u32 = 12;

/// Measures both, and prints the report.
///
/// # Errors
/// A cluster does not start, or a request fails.
pub fn run(flags: &Flags) -> anyhow::Result<()> {
    let althing = flags.althing.find()?;
    let mut systems = vec![System::Althing(althing.clone())];
    if !flags.alone {
        systems.insert(0, System::Etcd(tools::etcd()?));
    }
    let mut report = format!(
        "{}.\n\n{}. Three nodes each, one system after the other; for 20 GiB of data, one node. {} puts a second go on. Medians of {} rounds.\n\n",
        Identity::of(&althing.binary)?,
        machine::measure()?,
        flags.rate,
        flags.rounds
    );
    let ratio = if flags.alone { vec![] } else { vec!["ratio".to_owned()] };
    let names: Vec<String> = systems.iter().map(ToString::to_string).collect();
    let columns = [&["figure".to_owned()], &names[..], &ratio].concat();
    writeln!(report, "| {} |\n|{}", columns.join(" | "), "---|".repeat(columns.len()))?;
    let mut failures = Vec::new();
    let chosen = if flags.only.is_empty() { Scenario::ALL } else { &flags.only };
    for scenario in chosen {
        let rounds = by_turns(&systems, flags.rounds, |system| {
            let mut stage = Stage::of(*scenario, system, &althing, flags)?;
            Ok(Found(scenario.measure(&mut stage)))
        })?;
        // What others showed in half an hour is worth its table.
        for (system, rounds) in systems.iter().zip(&rounds) {
            let errors = rounds.iter().filter_map(|Found(figures)| figures.as_ref().err());
            failures.extend(errors.map(|error| format!("{scenario:?} of {system}: {error:#}")));
        }
        let found: Vec<_> = rounds.iter().map(|rounds| medians(rounds)).collect();
        report.push_str(&rows(&found));
    }
    println!("\n{report}");
    ensure!(failures.is_empty(), "not everything could be measured:\n{}", failures.join("\n"));
    Ok(())
}

/// Each figure's median over the rounds that have it; none if no round has.
fn medians(rounds: &[Found]) -> Option<Vec<Figure>> {
    let rounds: Vec<&Vec<Figure>> =
        rounds.iter().filter_map(|Found(figures)| figures.as_ref().ok()).collect();
    let median = |(at, figure): (usize, &Figure)| Figure {
        value: median(rounds.iter().map(|figures| figures[at].value)),
        ..figure.clone()
    };
    Some(rounds.first()?.iter().enumerate().map(median).collect())
}

/// A row for each figure: everybody's, and how many times the first one's the last one's is, if there are two.
fn rows(found: &[Option<Vec<Figure>>]) -> String {
    let mut text = String::new();
    for (at, Figure { name, .. }) in found.iter().flatten().next().into_iter().flatten().enumerate() {
        write!(text, "| {name} |").expect("a String takes everything");
        for figures in found {
            let figure = figures.as_ref().map(|figures| &figures[at]);
            let figure = figure.map_or("failed".to_owned(), Figure::amount);
            write!(text, " {figure} |").expect("a String takes everything");
        }
        if let [first, last] = found {
            let ratio =
                first.as_ref().zip(last.as_ref()).map(|(first, last)| last[at].value / first[at].value);
            let ratio = ratio.filter(|ratio| ratio.is_finite()).map_or("–".to_owned(), number);
            write!(text, " {ratio} |").expect("a String takes everything");
        }
        text.push('\n');
    }
    text
}

impl Scenario {
    const ALL: &[Scenario] = &[
        Scenario::Compaction,
        Scenario::Listing,
        Scenario::Aged,
        Scenario::Watches,
        Scenario::Stalled,
        Scenario::Behind,
        Scenario::Keepalives,
        Scenario::Leases,
        Scenario::Crowd,
        Scenario::Disk,
        Scenario::Size,
    ];

    /// Keys and values of its puts.
    fn extent(self, size: u64) -> Extent {
        let (keys, value_size) = match self {
            Scenario::Compaction => (1_000, 1 << 10),
            Scenario::Size => (size::keys(size), size::VALUE_BYTES),
            _ => (10_000, 256),
        };
        Extent { rounds: 1, seconds: 10, clients: 64, conns: 8, keys, value_size, quick: false }
    }

    fn measure(self, stage: &mut Stage) -> anyhow::Result<Vec<Figure>> {
        match self {
            Scenario::Compaction => history::measure(stage),
            Scenario::Listing => listing::measure(stage),
            Scenario::Aged => aged::measure(stage),
            Scenario::Watches => watches::measure(stage),
            Scenario::Stalled => stalled::measure(stage),
            Scenario::Behind => behind::measure(stage),
            Scenario::Keepalives => keepalives::measure(stage),
            Scenario::Leases => leases::measure(stage),
            Scenario::Crowd => crowd::measure(stage),
            Scenario::Disk => disk::measure(stage),
            Scenario::Size => size::measure(stage),
        }
    }
}

impl Stage {
    /// With a cluster that is new.
    fn of(scenario: Scenario, system: &System, althing: &Althing, flags: &Flags) -> anyhow::Result<Stage> {
        let nodes = if scenario == Scenario::Size { 1 } else { althing.nodes() };
        Ok(Stage {
            // Without a quota, whatever the default is.
            cluster: system
                .prepare(&free_ports(nodes)?)?
                .with_flags(&["--quota-backend-bytes=-1".to_owned()])
                .started()?,
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            binary: althing.binary.clone(),
            extent: scenario.extent(flags.size),
            size: flags.size,
            rate: flags.rate,
        })
    }

    /// So many at full size, here.
    fn scaled(&self, full: u64) -> u64 {
        (full * self.size).div_ceil(100)
    }

    /// Makes the load, for the processes that run now.
    fn client(&self) -> Client<'_> {
        Client::of(&self.binary, &self.cluster, &self.extent)
    }

    /// Puts that come at a steady rate. Connections that the scenario has open go on meanwhile.
    fn background(&self) -> anyhow::Result<Load> {
        self.background_of(&self.client())?.whole()?.load()
    }

    fn background_of(&self, client: &Client<'_>) -> anyhow::Result<Report> {
        std::thread::scope(|scope| {
            let load = scope
                .spawn(|| client.attempt("put", &["--rate", &self.rate.to_string()], self.extent.clients));
            self.runtime.block_on(async {
                while !load.is_finished() {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                }
            });
            load.join().map_err(|_| anyhow::anyhow!("the load has panicked"))?
        })
    }

    /// Their 99th percentile, in ms.
    fn background_p99_ms(&self) -> anyhow::Result<f64> {
        Ok(self.background()?.p99_us / 1000.0)
    }

    /// The same while nothing else happens. What was written before is still being put in order for a while, so this goes on until
    /// three in a row are much alike. If they never are, the best one counts: a bad baseline would flatter what is compared with it.
    fn idle_p99_ms(&self) -> anyhow::Result<f64> {
        let mut last = [f64::INFINITY; 3];
        let mut best_of_all = f64::INFINITY;
        for _ in 0..IDLE_TRIES {
            last.rotate_left(1);
            last[2] = self.background_p99_ms()?;
            let [best, middle, worst] = ascending(last);
            if worst < 1.5 * best {
                return Ok(middle);
            }
            best_of_all = best_of_all.min(best);
        }
        Ok(best_of_all)
    }

    /// The same while something happens, three times in a row: the middle one, as when idle, and the worst. One alone may show nothing but
    /// a disk that stood still for its other users.
    fn busy_p99_ms(&self) -> anyhow::Result<[f64; 2]> {
        let [_, middle, worst] =
            ascending([self.background_p99_ms()?, self.background_p99_ms()?, self.background_p99_ms()?]);
        Ok([middle, worst])
    }

    /// Where one of the nodes is spoken to.
    fn endpoint(&self, node: usize) -> String {
        format!("http://127.0.0.1:{}", self.cluster.nodes[node].client_port)
    }

    async fn status(&self, node: usize) -> anyhow::Result<Status> {
        let mut client = MaintenanceClient::connect(self.endpoint(node)).await?;
        let pb::StatusResponse { header, raft_index, .. } =
            client.status(pb::StatusRequest {}).await?.into_inner();
        let member = header.context("an answer without a header")?.member_id;
        Ok(Status { member, log_index: raft_index })
    }
}

fn ascending(mut values: [f64; 3]) -> [f64; 3] {
    values.sort_by(f64::total_cmp);
    values
}

impl Figure {
    fn new(name: impl Into<String>, value: f64, unit: &'static str) -> Figure {
        Figure { name: name.into(), value, unit }
    }

    fn amount(&self) -> String {
        if self.value.is_nan() {
            "not offered".to_owned()
        } else {
            format!("{} {}", number(self.value), self.unit)
        }
    }
}

impl Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Ok(figures) => {
                figures.iter().try_for_each(|figure| write!(f, "\n  {}: {}", figure.name, figure.amount()))
            }
            Err(error) => write!(f, "{error:#}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_that_failed_does_not_count() {
        let found = |value| Found(Ok(vec![Figure::new("p99", value, "ms")]));
        let failed = || Found(Err(anyhow::anyhow!("nobody leads")));
        assert_eq!(
            medians(&[found(9.0), failed(), found(1.0), found(2.0)]),
            Some(vec![Figure::new("p99", 2.0, "ms")])
        );
        assert_eq!(medians(&[failed()]), None);
    }

    #[test]
    fn a_row_tells_both_and_their_ratio() {
        let found = [4.0, 1.0].map(|value| Some(vec![Figure::new("p99", value, "ms")]));
        assert_eq!(rows(&found), "| p99 | 4.00 ms | 1.00 ms | 0.25 |\n");
        assert_eq!(rows(&found[..1]), "| p99 | 4.00 ms |\n");
        assert_eq!(rows(&[None, found[1].clone()]), "| p99 | failed | 1.00 ms | – |\n");
        let absent = Some(vec![Figure::new("p99", ABSENT, "ms")]);
        assert_eq!(rows(&[absent, found[1].clone()]), "| p99 | not offered | 1.00 ms | – |\n");
    }
}
