//! `althing anomaly detect`: scores the time series of a file.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anomaly_core::{ALARM_SCORE, Detector, LEARNING_SAMPLES, Verdict};
use clap::Args;
use indicatif::{ProgressBar, ProgressFinish};
use report::plot::{self, Timeline};
use serde_json::json;
use timeseries::{Export, Sample};

use crate::failure::{Failure, Outcome};
use crate::output;

/// Scores are printed with four decimals, so two bytes hold one.
const SCORE_STEPS: f64 = 10_000.0;
const RANGE_DIGITS: f64 = 3.0;
/// Rows in one write to standard output.
const BATCH_ROWS: usize = 4096;
/// A longer series is thinned before it is drawn.
const PLOT_SAMPLES_MAX: usize = 50_000;

/// `althing anomaly detect`.
#[derive(Clone, Debug, Args)]
pub struct DetectArgs {
    /// A CSV or JSON export from Grafana, CloudWatch, Prometheus or a spreadsheet [default: standard input]
    file: Option<PathBuf>,
    /// Write a plot of one series to this file instead of printing the scores
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Add the columns expected, expected_low and expected_high to the CSV. JSON always has them
    #[arg(long, conflicts_with = "svg")]
    expected: bool,
    #[command(flatten)]
    options: timeseries::Options,
}

/// Prints the scores, or draws them.
///
/// # Errors
/// The input cannot be read, or is ambiguous.
pub fn run(args: &DetectArgs, as_json: bool) -> Outcome {
    let file = args.file.as_deref().filter(|file| *file != Path::new("-"));
    let name = file.map_or("standard input".into(), Path::to_string_lossy);
    let refuse = |why: &dyn std::fmt::Display| Failure::new(format_args!("{name}: {why}"));
    let text = match file {
        Some(path) => timeseries::read_text(File::open(path).map_err(|error| refuse(&error))?),
        None => timeseries::read_text(io::stdin().lock()),
    };
    let text = text.map_err(|error| refuse(&error))?;
    let spinner = ProgressBar::new_spinner().with_message("reading").with_finish(ProgressFinish::AndClear);
    spinner.enable_steady_tick(Duration::from_millis(200));
    let export = timeseries::read(&text, &args.options).map_err(|error| refuse(&error))?;
    spinner.finish_and_clear();
    export.warnings.iter().for_each(output::warning);
    warn_of_short_series(&export);
    match &args.svg {
        Some(path) => draw(&name, &export, path, as_json),
        None => print(&export, args.expected, as_json),
    }
}

fn warn_of_short_series(export: &Export<'_>) {
    let is_measured = |index: &&u32| !export.samples()[**index as usize].value.is_nan();
    let is_short =
        |indexes: &[u32]| indexes.iter().filter(is_measured).nth(LEARNING_SAMPLES as usize).is_none();
    let which =
        match (export.series().filter(|(_, indexes)| is_short(indexes)).count(), export.series().count()) {
            (0, _) => return,
            (short, all) if short == all => String::new(),
            (short, all) => format!(" in {short} of {all} series"),
        };
    output::warning(format_args!(
        "all scores are 0{which}: the first {LEARNING_SAMPLES} values only train the detector"
    ));
}

/// Scores one series.
fn verdicts<'a>(export: &'a Export<'_>, indexes: &'a [u32]) -> impl Iterator<Item = (&'a Sample, Verdict)> {
    let mut detector = Detector::default();
    let samples = indexes.iter().map(|index| &export.samples()[*index as usize]);
    samples.map(move |sample| (sample, detector.observe(sample.unix_seconds(), sample.value)))
}

/// Rows are scored in time order and printed in the file's order, so that the output lines up with the input.
fn print(export: &Export<'_>, has_expected: bool, as_json: bool) -> Outcome {
    let samples = export.samples();
    let mut scores = vec![0_u16; samples.len()];
    // They take many times the memory of the scores, so they are kept only if they are printed.
    let mut expectations = vec![[f64::NAN; 3]; if has_expected || as_json { samples.len() } else { 0 }];
    for (_, indexes) in export.series() {
        for (index, (_, verdict)) in indexes.iter().zip(verdicts(export, indexes)) {
            scores[*index as usize] = (verdict.score * SCORE_STEPS).round_ties_even() as u16;
            if let Some(expectation) = expectations.get_mut(*index as usize) {
                *expectation = expectation_of(&verdict);
            }
        }
    }
    let has_names = export.series().nth(1).is_some();
    if !as_json {
        output::line(format_args!(
            "{}timestamp,value,anomaly_score{}",
            if has_names { "series," } else { "" },
            if has_expected { ",expected,expected_low,expected_high" } else { "" }
        ))?;
    }
    for start in (0..samples.len()).step_by(BATCH_ROWS) {
        let rows = (start..samples.len()).take(BATCH_ROWS).map(|index| Row {
            sample: &samples[index],
            score: f64::from(scores[index]) / SCORE_STEPS,
            expectation: expectations.get(index).copied(),
        });
        output::bytes(&if as_json { json_rows(export, rows) } else { csv_rows(export, rows, has_names)? })?;
    }
    Ok(())
}

struct Row<'a> {
    sample: &'a Sample,
    score: f64,
    /// The expected value, and the lowest and highest of its range.
    expectation: Option<[f64; 3]>,
}

/// Rounded to [`RANGE_DIGITS`] digits of the range's width, so that a narrow range of large values stays distinct.
fn expectation_of(verdict: &Verdict) -> [f64; 3] {
    let (low, high) = verdict.expected;
    let decimals = (RANGE_DIGITS - 1.0 - (high - low).log10().floor()).max(0.0);
    let scale = 10_f64.powf(decimals);
    [verdict.forecast, low, high].map(|number| match (number * scale).round() / scale {
        rounded if rounded.is_finite() => rounded + 0.0, // turns -0 into 0
        _ => number,
    })
}

fn json_rows<'a>(export: &Export<'_>, rows: impl Iterator<Item = Row<'a>>) -> Vec<u8> {
    let lines = rows.map(|Row { sample, score, expectation }| {
        let row = json!({
            "series": export.name(sample),
            "timestamp": export.timestamp(sample),
            "unix_seconds": sample.unix_seconds(),
            "value": sample.value,
            "anomaly_score": score,
            "alarm": score >= ALARM_SCORE,
            "expected": expectation.map(|[expected, _, _]| expected),
            "expected_low": expectation.map(|[_, low, _]| low),
            "expected_high": expectation.map(|[_, _, high]| high),
        });
        row.to_string() + "\n"
    });
    lines.collect::<String>().into_bytes()
}

fn csv_rows<'a>(
    export: &Export<'_>,
    rows: impl Iterator<Item = Row<'a>>,
    has_names: bool,
) -> Result<Vec<u8>, Failure> {
    let cell = |number: f64| if number.is_nan() { String::new() } else { number.to_string() };
    let mut table = csv::Writer::from_writer(Vec::new());
    for Row { sample, score, expectation } in rows {
        if has_names {
            table.write_field(inert(export.name(sample))).map_err(Failure::new)?;
        }
        table.write_field(&*export.timestamp(sample)).map_err(Failure::new)?;
        let numbers = [cell(sample.value), format!("{score:.4}")].into_iter();
        table
            .write_record(numbers.chain(expectation.into_iter().flatten().map(cell)))
            .map_err(Failure::new)?;
    }
    table.into_inner().map_err(Failure::new)
}

/// A name comes from the input, and must not act in a terminal or in the spreadsheet that opens the output.
fn inert(name: &str) -> String {
    let is_formula = |text: &str| text.trim_start().starts_with(['=', '+', '-', '@']);
    // Some spreadsheets begin a new cell at a semicolon.
    let cells =
        name.split(';').map(|cell| if is_formula(cell) { format!("'{cell}") } else { cell.to_owned() });
    report::escape::controls(cells.collect::<Vec<_>>().join(";"))
}

fn draw(title: &str, export: &Export<'_>, path: &Path, as_json: bool) -> Outcome {
    let [(_, indexes)] = export.series().collect::<Vec<_>>()[..] else {
        return Err(Failure::new(format_args!(
            "--svg draws one series, and {title} has {}",
            export.series_names()
        ))
        .next("choose one with --series NAME"));
    };
    let mut alarms = 0;
    let scored = verdicts(export, indexes)
        .filter(|(sample, _)| !sample.value.is_nan())
        .inspect(|(_, verdict)| alarms += usize::from(verdict.score >= ALARM_SCORE));
    let points = thin(scored, indexes.len().div_ceil(PLOT_SAMPLES_MAX));
    let times: Vec<_> = points.iter().map(|(sample, _)| export.timestamp(sample)).collect();
    let samples = points.iter().zip(&times).map(|((sample, verdict), time)| plot::Sample {
        time,
        value: sample.value,
        expected: verdict.expected,
        is_alarm: verdict.score >= ALARM_SCORE,
    });
    std::fs::write(path, Timeline { title, samples: samples.collect() }.svg())
        .map_err(|error| Failure::new(format_args!("cannot write {}: {error}", path.display())))?;
    match as_json {
        true => output::json(&json!({ "svg": path.to_string_lossy(), "alarms": alarms })),
        false => output::line(format_args!("wrote {}; alarms: {alarms}", path.display())),
    }
}

/// Keeps the lowest, the highest and the most anomalous of every `step` samples.
fn thin<'a>(
    mut scored: impl Iterator<Item = (&'a Sample, Verdict)>,
    step: usize,
) -> Vec<(&'a Sample, Verdict)> {
    if step <= 3 {
        return scored.collect();
    }
    let mut kept = Vec::new();
    loop {
        let run: Vec<_> = scored.by_ref().take(step).collect();
        if run.is_empty() {
            return kept;
        }
        kept.extend(run.iter().copied().min_by(|a, b| a.0.value.total_cmp(&b.0.value)));
        kept.extend(run.iter().copied().max_by(|a, b| a.0.value.total_cmp(&b.0.value)));
        kept.extend(run.iter().copied().max_by(|a, b| a.1.score.total_cmp(&b.1.score)));
    }
}
