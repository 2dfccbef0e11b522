//! Writes the saved results into the manual's page, its chart and the README.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context;
use clap::ValueEnum;
use report::plot::Bars;

use super::ratio::Ratio;
use super::results::{Interim, Kind, Results, Row};
use super::{Part, replica_disks};

/// Stands before and after the generated part of a document.
const MARKER: &str = "<!-- cargo xtask bench peers --save -->\n";

const BOLD: &str = "**";

/// A table that compares Althing with its peers.
struct Comparison {
    kind: Kind,
    title: &'static str,
    /// What is compared, inside a sentence.
    noun: &'static str,
    introduction: &'static str,
}

const COMPARISONS: [Comparison; 8] = [
    Comparison {
        kind: Kind::Throughput,
        title: "Throughput",
        noun: "throughput",
        introduction: "The figures are operations a second, so a higher ratio is better.",
    },
    Comparison {
        kind: Kind::MedianLatency,
        title: "Median latency",
        noun: "median latency",
        introduction: "Requests arrive at random. The figures are the microseconds from when one was due to its answer, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::TailLatency,
        title: "Tail latency",
        noun: "tail latency",
        introduction: "The figures are the 99th percentile of the same requests, in microseconds, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::Cpu,
        title: "CPU time",
        noun: "CPU time",
        introduction: "The figures are the microseconds that all servers together spend on one operation, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::Memory,
        title: "Memory",
        noun: "memory",
        introduction: "The figures are bytes of one server, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::Failover,
        title: "Failover",
        noun: "failover time",
        introduction: "The figures are the milliseconds for which no write succeeds after the leader is killed, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::Latency,
        title: "Latency of a neighbour",
        noun: "p99 latency",
        introduction: "The figures are the 99th percentile of a quiet client's requests, in microseconds, so a lower ratio is better.",
    },
    Comparison {
        kind: Kind::Slowdown,
        title: "Slowdown of a neighbour",
        noun: "slowdown by a flood",
        introduction: "The figures are that percentile divided by the one without a flood, so a lower ratio is better.",
    },
];

/// A table of figures that have no peer.
struct Solo {
    kind: Kind,
    title: &'static str,
    introduction: &'static str,
}

const SOLOS: [Solo; 2] = [
    Solo {
        kind: Kind::Shards,
        title: "Shards",
        introduction: "These figures show what more shards cost on three members. Each shard is one consensus group.",
    },
    Solo {
        kind: Kind::HungSync,
        title: "A hung sync",
        introduction: "The figures are the longest request, in milliseconds, while a sync of a busy keyspace hangs for 5 s.",
    },
];

/// A row in words that need no knowledge of the benchmarks.
struct Caption {
    kind: Kind,
    workload: &'static str,
    text: &'static str,
}

impl Caption {
    fn describes(&self, row: &Row) -> bool {
        self.kind == row.kind && self.workload == row.workload
    }
}

/// The README's first table: three members beside three servers that also answer a write only once a majority has it on disk.
const SAME_GUARANTEE: &[Caption] = &[
    Caption {
        kind: Kind::Throughput,
        workload: replica_disks::WORKLOAD,
        text: "Redis writes a second, beside a Valkey that waits for a replica's disk with `WAITAOF`",
    },
    Caption { kind: Kind::MedianLatency, workload: "put", text: "Latency of an etcd write, median" },
    Caption { kind: Kind::TailLatency, workload: "put", text: "Latency of an etcd write, 99th percentile" },
    Caption { kind: Kind::Cpu, workload: "put", text: "CPU time of an etcd write" },
    Caption {
        kind: Kind::Failover,
        workload: "put",
        text: "Pause in etcd writes after the leader is killed",
    },
];

/// The README's second table: three members beside a Valkey that does not wait for its two replicas.
const ASYNCHRONOUS_REPLICAS: &[Caption] = &[
    Caption { kind: Kind::Throughput, workload: "`SET`, leader of 3 members", text: "Redis writes a second" },
    Caption { kind: Kind::Throughput, workload: "`GET`, leader of 3 members", text: "Redis reads a second" },
];

/// The README also has the worst row of each of these kinds.
const WORST_KINDS: [Kind; 4] = [Kind::Throughput, Kind::TailLatency, Kind::Cpu, Kind::Memory];

/// For the worst rows of the saved results, and for their likely successors: adding a caption after a release's run
/// would change `bench/src`, and so expire that run.
const WORST_CAPTIONS: &[Caption] = &[
    Caption {
        kind: Kind::Throughput,
        workload: "2PC, in one request",
        text: "Transactions a second across two databases, beside two-phase commit without crash recovery",
    },
    Caption {
        kind: Kind::Throughput,
        workload: "2PC, on the client's connections",
        text: "Transactions a second on a client's connections to two databases, beside two-phase commit without crash recovery",
    },
    Caption {
        kind: Kind::Throughput,
        workload: "`set`, which only Althing syncs",
        text: "memcached writes a second, which only Althing syncs to disk",
    },
    Caption {
        kind: Kind::Throughput,
        workload: "renewal of a lease, of a million",
        text: "Renewals a second of a million etcd leases",
    },
    Caption {
        kind: Kind::Throughput,
        workload: "keys that a new member copies, of 4 GiB",
        text: "Keys a second that a new member copies from an etcd keyspace of 4 GiB",
    },
    Caption {
        kind: Kind::TailLatency,
        workload: "`SET`",
        text: "Latency of a Redis write on one server, 99th percentile",
    },
    Caption {
        kind: Kind::TailLatency,
        workload: "`SET`, leader of 3 members",
        text: "Latency of a Redis write on three servers, 99th percentile",
    },
    Caption { kind: Kind::Cpu, workload: "proxied request", text: "CPU time to proxy an HTTP request" },
    Caption {
        kind: Kind::Cpu,
        workload: "proxied request, 384 a second",
        text: "CPU time to proxy an HTTP request at a low rate, where Althing traces each one",
    },
    Caption {
        kind: Kind::Cpu,
        workload: "proxied request, imported route",
        text: "CPU time to proxy an HTTP request, on a route that was imported from nginx",
    },
    Caption {
        kind: Kind::Cpu,
        workload: "replay their 200,000 updates to a watch",
        text: "CPU time to replay 200,000 past updates to an etcd watch",
    },
    Caption {
        kind: Kind::Cpu,
        workload: "resume 1,000 watches of a quiet key",
        text: "CPU time to resume 1,000 etcd watches of a quiet key",
    },
    Caption {
        kind: Kind::Cpu,
        workload: "delete 50,000 keys",
        text: "CPU time to delete 50,000 etcd keys in one request",
    },
    Caption { kind: Kind::Memory, workload: "idle connection", text: "Memory for an idle HTTP connection" },
    Caption {
        kind: Kind::Memory,
        workload: "key with a hash of 5 fields",
        text: "Memory for a Redis hash of five fields",
    },
];

/// Rewrites everything that is generated from the saved results.
pub fn write() -> anyhow::Result<()> {
    for (path, text) in files(&Results::load()?)? {
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(())
}

/// What was measured, and a table in Markdown for each kind of figure.
pub fn tables(results: &Results) -> String {
    setup(results) + &sections(results)
}

/// One line about a row that has just been measured.
pub fn progress(row: &Row) -> String {
    let peer =
        row.theirs.map(|theirs| format!("{} {}, ratio {}", row.peer, figure(theirs), ratio(row.ratio(), "")));
    let baseline = row.baseline.map(|baseline| {
        format!("baseline {}, ratio {}", figure(baseline), ratio(row.ratio_to_baseline(), ""))
    });
    let figures: Vec<_> = [Some(figure(row.ours)), peer, baseline].into_iter().flatten().collect();
    format!("{}: {}", row.workload, figures.join("; "))
}

/// Each file with its whole new text.
fn files(results: &Results) -> anyhow::Result<[(PathBuf, String); 3]> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let between_markers = |name: &str, text: String| {
        let old = fs::read_to_string(root.join(name))?;
        let mut pieces = old.split(MARKER);
        let (before, after) = pieces
            .next()
            .zip(pieces.nth(1))
            .with_context(|| format!("{name} lacks the two lines {MARKER}"))?;
        anyhow::Ok((root.join(name), format!("{before}{MARKER}\n{text}\n{MARKER}{after}")))
    };
    let picture = "![The ratios of the tables below, as bars](../images/peers.svg)";
    let later = Interim::load()?.map(|interim| later_parts(interim, results)).unwrap_or_default();
    let page = format!("{}\n{picture}\n{}{later}", setup(results), sections(results));
    Ok([
        between_markers("docs/reference/benchmarks.md", page)?,
        between_markers("README.md", summary(results))?,
        (root.join("docs/images/peers.svg"), chart(results)),
    ])
}

fn setup(results: &Results) -> String {
    let Results { build, baseline, machine, extent, rows } = results;
    let commit = build.commit.as_ref().map(|it| format!(", at commit `{it}`")).unwrap_or_default();
    let mut text = format!("These figures are of **Althing {}**{commit}.", build.version);
    if build.is_profile_guided {
        text += " It is the profile-guided build that the packages have.";
    }
    if let Some(baseline) = baseline {
        let kind =
            if baseline.is_profile_guided { "profile-guided build" } else { "plain build (`cargo install`)" };
        text += &format!(" The baseline is a {kind} of Althing {}, in the same run.", baseline.version);
    }
    text += &format!(
        "\nServers and clients shared {machine}.\nUnless the method says otherwise, a figure is the median of {} rounds of {} s.\n",
        extent.rounds, extent.seconds
    );
    text += if rows.iter().any(|row| row.paired.is_some()) {
        "A ratio is the median of the rounds' ratios. From six rounds on, its 95 % confidence interval follows in brackets.\n"
    } else {
        "In this run, each ratio is that of the two figures, and has no confidence interval.\n"
    };
    let missing = Part::value_variants().iter().filter(|part| rows.iter().all(|row| row.part != **part));
    let missing: Vec<_> = missing.map(|part| format!("`{}`", part.name())).collect();
    if !missing.is_empty() {
        text += &format!("These parts have not been measured for this build: {}.\n", missing.join(", "));
    }
    text
}

fn sections(results: &Results) -> String {
    let baseline: &[&str] =
        if results.baseline.is_some() { &["Baseline", "Althing ÷ baseline"] } else { &[] };
    let mut text = String::new();
    for Comparison { kind, title, introduction, .. } in COMPARISONS {
        let titles = [&["Workload", "Peer", "Its figure", "Althing", "Althing ÷ peer"], baseline].concat();
        let rows = of_kind(results, kind).map(|row| {
            vec![
                row.workload.clone(),
                row.peer.clone(),
                row.theirs.map(figure).unwrap_or_default(),
                figure(row.ours),
                ratio(row.ratio(), BOLD),
                row.baseline.map(figure).unwrap_or_default(),
                ratio(row.ratio_to_baseline(), ""),
            ]
        });
        text += &section(title, introduction, &titles, rows);
    }
    let titles = [&["Figure", "Althing"], baseline].concat();
    for Solo { kind, title, introduction } in SOLOS {
        let rows = of_kind(results, kind).map(|row| {
            vec![
                row.workload.clone(),
                if row.paired.is_some() { ratio(row.paired, "") } else { figure(row.ours) },
                row.baseline.map(figure).unwrap_or_default(),
                ratio(row.ratio_to_baseline(), ""),
            ]
        });
        text += &section(title, introduction, &titles, rows);
    }
    text
}

/// The tables of the parts that `saved` lacks.
fn later_parts(Interim { note, mut results }: Interim, saved: &Results) -> String {
    results.rows.retain(|row| saved.rows.iter().all(|it| it.part != row.part));
    if results.rows.is_empty() {
        return String::new();
    }
    let Results { machine, extent, .. } = &results;
    format!(
        "\n## Measured on a later build\n\n{note}\nServers and clients shared {machine}. A figure is the median of {} rounds.\n{}",
        extent.rounds,
        sections(&results).replace("\n## ", "\n### ")
    )
}

/// Nothing if there are no rows. Cells that have no title are left out.
fn section(
    title: &str,
    introduction: &str,
    titles: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> String {
    let rows: String = rows.map(|cells| format!("| {} |\n", cells[..titles.len()].join(" | "))).collect();
    if rows.is_empty() {
        return rows;
    }
    format!(
        "\n## {title}\n\n{introduction}\n\n| {} |\n{}|\n{rows}",
        titles.join(" | "),
        "|---".repeat(titles.len())
    )
}

/// The README's tables: the comparison at the same guarantee, the one with an ordinary Valkey, and the worst rows.
fn summary(results: &Results) -> String {
    let kind = if results.build.is_profile_guided { ", as it is packaged," } else { "" };
    format!(
        "These figures of Althing {}{kind} come from the [benchmarks](docs/reference/benchmarks.md), where servers and clients shared {} cores.\n\
         In the first table, both sides have three servers, and answer a write only once a majority has it on disk:\n\n\
         {}\nValkey, a fork of Redis, normally does not wait for its replicas. Here it syncs every write to its own disk, and Althing still waits for a majority:\n\n\
         {}\nThese are Althing's worst results in throughput, tail latency, CPU time and memory:\n\n{}",
        results.build.version,
        results.machine.cores,
        summary_table("At the same guarantee", headlines(results, SAME_GUARANTEE)),
        summary_table(
            "Beside Valkey with two asynchronous replicas",
            headlines(results, ASYNCHRONOUS_REPLICAS)
        ),
        summary_table("Worst case", worst_rows(results)),
    )
}

/// The rows of `captions`, in their order. A row that has not been measured is left out.
fn headlines<'a>(results: &'a Results, captions: &[Caption]) -> impl Iterator<Item = &'a Row> {
    captions.iter().filter_map(move |caption| results.rows.iter().find(|row| caption.describes(row)))
}

fn worst_rows(results: &Results) -> impl Iterator<Item = &Row> {
    let order =
        |a: &&Row, b: &&Row| a.advantage().unwrap_or_default().total_cmp(&b.advantage().unwrap_or_default());
    WORST_KINDS.into_iter().filter_map(move |kind| of_kind(results, kind).min_by(order))
}

fn summary_table<'a>(title: &str, rows: impl Iterator<Item = &'a Row>) -> String {
    let mut table = format!("| {title} | Althing | Compared with |\n|---|---|---|\n");
    for row in rows {
        let what = caption(row).unwrap_or(&row.workload);
        let ours = with_unit(row.kind, row.ours);
        let theirs = row.theirs.map(|theirs| with_unit(row.kind, theirs)).unwrap_or_default();
        table += &format!("| {what} | {ours} | {}: {theirs} |\n", row.peer);
    }
    table
}

fn caption(row: &Row) -> Option<&'static str> {
    let mut captions = SAME_GUARANTEE.iter().chain(ASYNCHRONOUS_REPLICAS).chain(WORST_CAPTIONS);
    captions.find(|caption| caption.describes(row)).map(|caption| caption.text)
}

/// A rate gets no unit, because its caption says "a second".
fn with_unit(kind: Kind, value: f64) -> String {
    match kind {
        Kind::Throughput | Kind::Slowdown | Kind::Shards => figure(value),
        Kind::MedianLatency | Kind::TailLatency | Kind::Latency => format!("{} ms", figure(value / 1000.0)),
        Kind::Failover | Kind::HungSync => format!("{} ms", figure(value)),
        Kind::Cpu if value >= 1000.0 => format!("{} ms", figure(value / 1000.0)),
        Kind::Cpu => format!("{} µs", figure(value)),
        Kind::Memory => format!("{} bytes", figure(value)),
    }
}

fn chart(results: &Results) -> String {
    let bars = COMPARISONS.iter().flat_map(|Comparison { kind, noun, .. }| {
        of_kind(results, *kind).map(move |row| {
            (format!("{} {noun}: {}", row.peer, row.workload.replace('`', "")), row.advantage())
        })
    });
    let (groups, values) = bars.unzip();
    let series = vec![(format!("Althing {}", results.build.version), values)];
    let x = "times as good as the peer; below 1, the peer is better";
    Bars { title: "Althing beside its peers", x, missing: "", groups, series }.svg()
}

fn of_kind(results: &Results, kind: Kind) -> impl Iterator<Item = &Row> {
    results.rows.iter().filter(move |row| row.kind == kind)
}

/// The median between two marks of `emphasis`, and then the interval.
fn ratio(ratio: Option<Ratio>, emphasis: &str) -> String {
    let Some(Ratio { median, interval }) = ratio else { return String::new() };
    let interval = interval.map(|[low, high]| format!(" ({low:.2}–{high:.2})")).unwrap_or_default();
    format!("{emphasis}{median:.2}{emphasis}{interval}")
}

/// Three significant digits or two decimals, since the rest is noise.
fn figure(value: f64) -> String {
    match value {
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        _ => {
            let step = 10f64.powf(value.log10().floor() - 2.0);
            let mut digits = format!("{:.0}", (value / step).round() * step);
            for comma in (1..=digits.len() - 3).rev().step_by(3) {
                digits.insert(comma, ',');
            }
            digits
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::results::tests::{results, row};
    use super::*;

    #[test]
    fn the_documents_show_the_saved_results() {
        for (path, text) in files(&Results::load().unwrap()).unwrap() {
            let is_current = fs::read_to_string(&path).unwrap() == text;
            assert!(is_current, "{} is out of date: run `cargo xtask bench page`", path.display());
        }
    }

    #[test]
    fn the_worst_row_has_the_least_throughput_or_the_most_time() {
        let rows = |kind| [row(kind, "less", 5.0), row(kind, "equal", 10.0), row(kind, "more", 20.0)];
        let text = summary(&results("a", [Kind::Throughput, Kind::Cpu].into_iter().flat_map(rows).collect()));
        let worst = "| less | 5.00 | Valkey: 10.0 |\n| more | 20.0 µs | Valkey: 10.0 µs |\n";
        assert!(text.ends_with(worst), "{text}");
    }

    #[test]
    fn a_table_shows_the_paired_ratios_with_their_intervals() {
        let around = |median: f64| Some(Ratio { median, interval: Some([median - 0.1, median + 0.1]) });
        let paired = Row {
            baseline: Some(40.0),
            paired: around(1.9),
            paired_with_baseline: around(0.6),
            ..row(Kind::MedianLatency, "SET", 20.0)
        };
        let text = sections(&Results {
            baseline: Some(results("b", Vec::new()).build),
            ..results("a", vec![paired])
        });
        assert!(
            text.ends_with(
                "| SET | Valkey | 10.0 | 20.0 | **1.90** (1.80–2.00) | 40.0 | 0.60 (0.50–0.70) |\n"
            ),
            "{text}"
        );
    }

    #[test]
    fn two_builds_of_one_version_are_told_apart() {
        let mut both = Results { baseline: Some(results("b", Vec::new()).build), ..results("a", Vec::new()) };
        both.build.is_profile_guided = true;
        let text = setup(&both);
        assert!(
            text.contains("It is the profile-guided") && text.contains("baseline is a plain build"),
            "{text}"
        );
    }

    #[test]
    fn an_interim_row_is_shown_until_its_part_is_saved() {
        let with = |part| results("a", vec![Row { part, ..row(Kind::Throughput, "lock", 20.0) }]);
        let beside =
            |saved| later_parts(Interim { note: String::new(), results: with(Part::Locks) }, &with(saved));
        assert!(beside(Part::Valkey).contains("| lock |"));
        assert_eq!(beside(Part::Locks), "");
    }

    #[test]
    fn the_readme_leads_with_the_same_guarantee() {
        let ordinary = row(Kind::Throughput, "`SET`, leader of 3 members", 5.0);
        let waiting = row(Kind::Throughput, replica_disks::WORKLOAD, 20.0);
        let text = summary(&results("a", vec![ordinary, waiting]));
        let rows: Vec<_> = text.lines().filter(|line| line.contains("| Valkey: ")).collect();
        assert!(rows[0].ends_with("`WAITAOF` | 20.0 | Valkey: 10.0 |"), "{text}");
        assert_eq!(rows[1], "| Redis writes a second | 5.00 | Valkey: 10.0 |");
    }

    #[test]
    fn every_headline_has_a_saved_row() {
        let saved = Results::load().unwrap();
        for caption in SAME_GUARANTEE.iter().chain(ASYNCHRONOUS_REPLICAS) {
            assert!(saved.rows.iter().any(|row| caption.describes(row)), "{}", caption.text);
        }
    }

    #[test]
    fn every_worst_row_has_a_caption() {
        for row in worst_rows(&Results::load().unwrap()) {
            assert!(caption(row).is_some(), "WORST_CAPTIONS lacks {:?}: {}", row.kind, row.workload);
        }
    }

    #[test]
    fn figures_keep_three_digits() {
        let shown = [0.456, 35.34, 99.99, 257.4, 999.7, 38_317.0, 1_673_116.0].map(figure);
        assert_eq!(shown, ["0.46", "35.3", "100.0", "257", "1,000", "38,300", "1,670,000"]);
    }
}
