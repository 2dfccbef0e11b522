//! `althing sim balance`: the load-balancing policies side by side, with a slow, a failing and a frozen backend.

use std::path::{Path, PathBuf};
use std::time::Duration;

use balancing::Policy;
use balancing::compare::{Experiment, Fault, Figures};
use clap::Args;
use report::failure::{Failure, Outcome};
use report::output::{self, progress_bar};
use report::plot::Bars;
use report::table::Table;
use serde_json::{Value, json};

/// `althing sim balance`.
#[derive(Clone, Debug, Args)]
pub struct BalanceArgs {
    /// Number of backends, one of which has the fault
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(2..=1000))]
    backends: u32,
    /// Requests per policy and fault
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    requests: u32,
    /// The seed
    #[arg(long, value_name = "SEED", default_value_t = 0)]
    seed: u64,
    /// Write SVG plots to this directory
    #[arg(long, value_name = "DIR")]
    svg: Option<PathBuf>,
}

/// One policy's figures.
struct Row {
    policy: Policy,
    healthy: Figures,
    slow: Figures,
    failing: Figures,
    failing_with_ejection: Figures,
    frozen: Figures,
}

/// Runs every policy against every fault, and prints the figures.
///
/// # Errors
/// A plot cannot be written.
pub fn run(args: &BalanceArgs, json: bool) -> Outcome {
    let (backends, requests) = (args.backends as usize, args.requests as usize);
    let experiment = Experiment {
        backends,
        requests,
        latency: Duration::from_millis(10),
        ejection: false,
        seed: args.seed,
    };
    let bar = progress_bar(Policy::ALL.len() as u64, "policies");
    let rows: Vec<Row> =
        bar.wrap_iter(Policy::ALL.into_iter()).map(|policy| measure(experiment, policy)).collect();
    bar.finish_and_clear();
    if json {
        let policies: Vec<Value> = rows.iter().map(as_json).collect();
        output::json(
            &json!({ "backends": backends, "requests": requests, "seed": args.seed, "policies": policies }),
        )?;
    } else {
        output::line(format_args!(
            "{requests} requests to {backends} backends that answer in 5 to 15 ms, without retries.\n\n\
             One backend is ten times slower:\n{}\n\nOne backend fails every request in 1 ms:\n{}\n\n\
             One backend freezes, and clients wait for 30 s:\n{}",
            slow_table(&rows),
            failing_table(&rows),
            frozen_table(&rows)
        ))?;
    }
    if let Some(dir) = &args.svg {
        for (name, svg) in
            [("balance-slow.svg", slow_plot(&rows)), ("balance-failing.svg", failing_plot(&rows))]
        {
            write(dir, name, &svg)?;
        }
    }
    Ok(())
}

fn measure(experiment: Experiment, policy: Policy) -> Row {
    Row {
        policy,
        healthy: experiment.run(policy, Fault::None),
        slow: experiment.run(policy, Fault::Slow),
        failing: experiment.run(policy, Fault::Failing),
        frozen: experiment.run(policy, Fault::Frozen),
        failing_with_ejection: Experiment { ejection: true, ..experiment }.run(policy, Fault::Failing),
    }
}

fn slow_table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["policy", "its share", "mean", "p99", "p99 without the fault"]);
    let time = |time| format!("{:.1} ms", milliseconds(time));
    for Row { policy, healthy, slow, .. } in rows {
        table.add_row([
            policy.to_string(),
            percent(slow.faulty_share),
            time(slow.mean),
            time(slow.p99),
            time(healthy.p99),
        ]);
    }
    table
}

fn failing_table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["policy", "errors", "errors with outlier ejection"]);
    for Row { policy, failing, failing_with_ejection, .. } in rows {
        table.add_row([
            policy.to_string(),
            percent(failing.error_share),
            percent(failing_with_ejection.error_share),
        ]);
    }
    table
}

fn frozen_table(rows: &[Row]) -> Table {
    let mut table = Table::new(&["policy", "requests that hang"]);
    for Row { policy, frozen, .. } in rows {
        table.add_row([policy.to_string(), percent(frozen.error_share)]);
    }
    table
}

fn slow_plot(rows: &[Row]) -> String {
    let series = [
        ("mean", rows.iter().map(|row| Some(milliseconds(row.slow.mean))).collect()),
        ("p99", rows.iter().map(|row| Some(milliseconds(row.slow.p99))).collect()),
    ];
    plot(rows, "Latency with one slow backend", "milliseconds", series)
}

fn failing_plot(rows: &[Row]) -> String {
    let series = [
        ("policy alone", rows.iter().map(|row| Some(100.0 * row.failing.error_share)).collect()),
        (
            "with ejection",
            rows.iter().map(|row| Some(100.0 * row.failing_with_ejection.error_share)).collect(),
        ),
    ];
    plot(rows, "Errors with one failing backend", "% of requests", series)
}

fn plot(rows: &[Row], title: &str, x: &str, series: [(&str, Vec<Option<f64>>); 2]) -> String {
    let groups = rows.iter().map(|row| row.policy.to_string()).collect();
    let series = series.into_iter().map(|(name, values)| (name.to_owned(), values)).collect();
    Bars { title, x, missing: "", groups, series }.svg()
}

fn write(dir: &Path, name: &str, svg: &str) -> Result<(), Failure> {
    let path = dir.join(name);
    std::fs::create_dir_all(dir).and_then(|()| std::fs::write(&path, svg)).map_err(|error| {
        Failure::new(format_args!("cannot write {}: {error}", path.display()))
            .next("use --svg with a writable directory")
    })?;
    eprintln!("wrote {}", path.display());
    Ok(())
}

fn as_json(row: &Row) -> Value {
    let figures = |figures: &Figures| {
        json!({
            "faulty_share": figures.faulty_share,
            "error_share": figures.error_share,
            "mean_ms": milliseconds(figures.mean),
            "p99_ms": milliseconds(figures.p99),
        })
    };
    json!({
        "policy": row.policy.name(),
        "healthy": figures(&row.healthy),
        "slow": figures(&row.slow),
        "frozen": figures(&row.frozen),
        "failing": figures(&row.failing),
        "failing_with_ejection": figures(&row.failing_with_ejection),
    })
}

fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}

fn percent(share: f64) -> String {
    format!("{:.3} %", 100.0 * share)
}
