//! The figures as text, JSON and a picture.

use std::fs;

use anyhow::Context;
use report::plot::Bars;
use report::table::Table;
use serde::{Deserialize, Serialize};

use crate::client::number;
use crate::results_dir;

/// Stands before and after the table in the manual.
const MARKER: &str = "<!-- cargo xtask bench peers --save -->\n";

/// The peer, the workload and the unit.
pub type Label = (&'static str, &'static str, Unit);

#[derive(Serialize, Deserialize)]
pub struct Results {
    pub machine: String,
    pub rounds: u32,
    pub seconds: u32,
    pub rows: Vec<Row>,
}

/// The medians of one workload.
#[derive(Serialize, Deserialize)]
pub struct Row {
    peer: String,
    workload: String,
    unit: Unit,
    theirs: Option<f64>,
    ours: f64,
    baseline: Option<f64>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    PerSecond,
    /// Of all servers together, for one operation.
    CpuMicroseconds,
    Milliseconds,
    Bytes,
    Threads,
}

impl Unit {
    pub fn symbol(self) -> &'static str {
        match self {
            Unit::PerSecond => "per second",
            Unit::CpuMicroseconds => "µs of CPU",
            Unit::Milliseconds => "ms",
            Unit::Bytes => "bytes",
            Unit::Threads => "threads",
        }
    }
}

impl Row {
    /// `ours` has a figure for each build.
    pub fn new((peer, workload, unit): Label, theirs: Option<f64>, ours: &[f64]) -> Row {
        Row {
            peer: peer.to_owned(),
            workload: workload.to_owned(),
            unit,
            theirs,
            ours: ours[0],
            baseline: ours.get(1).copied(),
        }
    }

    /// Above 1 if `figure` is better than the peer's, whatever the unit.
    fn advantage(&self, figure: f64) -> Option<f64> {
        let ratio = figure / self.theirs?;
        Some(if matches!(self.unit, Unit::PerSecond) { ratio } else { ratio.recip() })
            .filter(|it| it.is_finite())
    }

    fn cells(&self) -> [String; 8] {
        let show = |figure: Option<f64>| {
            figure.map(|it| number(it).trim_end_matches(".00").to_owned()).unwrap_or_default()
        };
        let ratio = |figure: Option<f64>| {
            figure.zip(self.theirs).map(|(ours, theirs)| format!("{:.2}", ours / theirs)).unwrap_or_default()
        };
        let (ours, unit) = (Some(self.ours), self.unit.symbol().to_owned());
        [
            self.peer.clone(),
            self.workload.clone(),
            unit,
            show(self.theirs),
            show(ours),
            ratio(ours),
            show(self.baseline),
            ratio(self.baseline),
        ]
    }
}

impl Results {
    pub fn json(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    pub fn text(&self) -> String {
        let mut table = Table::new(self.titles());
        for row in &self.rows {
            table.add_row(row.cells().into_iter().take(self.titles().len()));
        }
        format!("{}\n{table}\n", self.caption())
    }

    /// These rows, and the saved ones that they do not replace.
    pub fn over_saved(self) -> anyhow::Result<Results> {
        let Ok(saved) = fs::read(results_dir()?.join("peers.json")) else { return Ok(self) };
        let Results { mut rows, .. } = serde_json::from_slice(&saved)?;
        for row in self.rows {
            match rows.iter_mut().find(|old| old.peer == row.peer && old.workload == row.workload) {
                Some(old) => *old = row,
                None => rows.push(row),
            }
        }
        Ok(Results { rows, ..self })
    }

    pub fn save(&self) -> anyhow::Result<()> {
        fs::write(results_dir()?.join("peers.json"), self.json()?)?;
        let docs = results_dir()?.join("../../docs");
        fs::write(docs.join("images/peers.svg"), self.svg())?;
        let path = docs.join("reference/benchmarks.md");
        let page = fs::read_to_string(&path)?;
        let ((before, _), (_, after)) = page
            .split_once(MARKER)
            .zip(page.rsplit_once(MARKER))
            .context("the manual has no marker for the table")?;
        Ok(fs::write(path, [before, &self.markdown(), after].join(MARKER))?)
    }

    fn markdown(&self) -> String {
        let (titles, count) = (self.titles().join(" | "), self.titles().len());
        let rows: Vec<_> =
            self.rows.iter().map(|row| format!("| {} |", row.cells()[..count].join(" | "))).collect();
        let table = format!("| {titles} |\n{}|\n{}", "|---".repeat(count), rows.join("\n"));
        format!("\n{table}\n\n{}\n\n![The ratios as bars](../images/peers.svg)\n\n", self.caption())
    }

    fn svg(&self) -> String {
        let rows = || self.rows.iter().filter(|row| row.theirs.is_some());
        let bars = |name: &str, figure: fn(&Row) -> Option<f64>| {
            (name.to_owned(), rows().map(|row| row.advantage(figure(row)?)).collect())
        };
        let mut series = vec![bars("Althing", |row| Some(row.ours))];
        series.extend(self.has_baseline().then(|| bars("baseline", |row| row.baseline)));
        let groups = rows().map(|row| format!("{}: {}", row.peer, row.workload)).collect();
        let x = "the peer is 1; longer is better";
        Bars { title: "Althing beside its peers", x, missing: "not measured", groups, series }.svg()
    }

    fn caption(&self) -> String {
        format!("Medians of {} rounds of {} s on {}.", self.rounds, self.seconds, self.machine)
    }

    fn titles(&self) -> &'static [&'static str] {
        let all = &["peer", "workload", "unit", "theirs", "Althing", "÷ peer", "baseline", "÷ peer"];
        if self.has_baseline() { all } else { &all[..6] }
    }

    fn has_baseline(&self) -> bool {
        self.rows.iter().any(|row| row.baseline.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn more_throughput_and_less_time_are_both_advantages() {
        let row = |unit| Row::new(("", "", unit), Some(10.0), &[0.0]);
        assert_eq!(row(Unit::PerSecond).advantage(20.0), Some(2.0));
        assert_eq!(row(Unit::Milliseconds).advantage(20.0), Some(0.5));
    }
}
