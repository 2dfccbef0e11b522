//! Which figures are drawn, and how they are called.

use std::path::Path;

use report::plot::{Bars, Curves, Series};
use sim_consensus::compare::{Aim, Figures, Scenario};

use super::Compared;
use report::failure::{Failure, Outcome};
use report::output;

/// Writes each plot into a file of its own, and names the file where that does not spoil `json` output.
///
/// # Errors
/// The folder or a file cannot be written.
pub fn write(compared: &Compared, dir: &Path, json: bool) -> Outcome {
    let failed = |path: &Path, error: std::io::Error| {
        Failure::new(format_args!("cannot write {}: {error}", path.display()))
            .next("use --svg with a writable directory")
    };
    std::fs::create_dir_all(dir).map_err(|error| failed(dir, error))?;
    let plots = [
        ("latency.svg", latency(compared)),
        ("recovery.svg", recovery(compared)),
        ("messages.svg", cost(compared, "Peer messages per write", "messages", |it| it.messages_per_write)),
        ("bytes.svg", cost(compared, "Peer bytes per write", "bytes", |it| it.bytes_per_write)),
    ];
    for (name, svg) in plots {
        let path = dir.join(name);
        std::fs::write(&path, svg).map_err(|error| failed(&path, error))?;
        if json {
            eprintln!("wrote {}", path.display());
        } else {
            output::line(path.display())?;
        }
    }
    Ok(())
}

fn series<T>(compared: &Compared, values: impl Fn(&Figures) -> Vec<T>) -> Vec<Series<T>> {
    compared.iter().map(|(protocol, figures)| (protocol.to_string(), values(figures))).collect()
}

fn latency(compared: &Compared) -> String {
    let points = |figures: &Figures| {
        let times = figures.latency.percentiles_us.iter().enumerate();
        times.map(|(percent, us)| (*us as f64 / 1000.0, percent as f64)).collect()
    };
    Curves {
        title: "Write latency",
        x: "milliseconds from request to response",
        y: "% of writes answered",
        series: series(compared, points),
    }
    .svg()
}

fn recovery(compared: &Compared) -> String {
    let faults: Vec<Scenario> =
        Scenario::ALL.into_iter().filter(|it| matches!(it.aim, Aim::Answer | Aim::Whole)).collect();
    let seconds = |figures: &Figures| {
        let median = |it: &Scenario| figures.recovery.get(it.name).and_then(|recovery| recovery.median_ms);
        faults.iter().map(|it| median(it).map(|ms| ms as f64 / 1000.0)).collect()
    };
    Bars {
        title: "Recovery time after a fault",
        x: "seconds, median",
        missing: "not during the fault",
        groups: faults.iter().map(|it| it.title.to_owned()).collect(),
        series: series(compared, seconds),
    }
    .svg()
}

fn cost(compared: &Compared, title: &str, x: &str, value: fn(&Figures) -> f64) -> String {
    Bars {
        title,
        x,
        missing: "",
        groups: vec![String::new()],
        series: series(compared, |figures| vec![Some(value(figures))]),
    }
    .svg()
}
