//! One part's measurements. A failure costs one row, and a failure of the baseline only the baseline's figures.

use std::ffi::OsStr;
use std::process::Command;

use anyhow::Context;
use cluster::tools::Althing;

use super::Part;
use super::ratio::Ratio;
use super::results::{Kind, Row};
use crate::turns::{Extent, median};

/// What a client may take beyond its round, in seconds.
const CLIENT_PATIENCE: u32 = 60;

/// An interval whose ends differ by a larger factor gets a warning.
const SPREAD_MAX: f64 = 2.0;

/// One subject's figure in each round.
pub type Rounds = Vec<f64>;

/// A row's table, its peer, and its workload.
pub type Label = (Kind, &'static str, &'static str);

pub struct Run {
    part: Part,
    /// The build under test, and then the baseline if there is one.
    pub builds: Vec<Althing>,
    pub extent: Extent,
    rows: Vec<Row>,
    failures: Vec<String>,
}

impl Run {
    pub fn new(part: Part, builds: Vec<Althing>, extent: Extent) -> Run {
        Run { part, builds, extent, rows: Vec::new(), failures: Vec::new() }
    }

    /// The rows, and a line for each failure.
    pub fn finish(self) -> (Vec<Row>, Vec<String>) {
        (self.rows, self.failures)
    }

    /// Prepares something with each build. The baseline is left out if it fails.
    pub fn start<T>(
        &mut self,
        mut start: impl FnMut(&Althing) -> anyhow::Result<T>,
    ) -> anyhow::Result<Vec<T>> {
        let mut started = vec![start(&self.builds[0])?];
        match self.builds.get(1).map(start).transpose() {
            Ok(baseline) => started.extend(baseline),
            Err(error) => self.fail(&error.context("the baseline does not start")),
        }
        Ok(started)
    }

    /// For etcd and ZooKeeper, which would take longer to fill than to measure.
    pub fn with_fewer_keys(&self) -> Extent {
        Extent { keys: self.extent.keys.div_ceil(5), ..self.extent.clone() }
    }

    pub fn fail(&mut self, error: &anyhow::Error) {
        eprintln!("  FAILED: {error:#}");
        let first_line = format!("{error:#}").lines().next().unwrap_or_default().to_owned();
        self.failures.push(format!("{}: {first_line}", self.part.name()));
    }

    /// Adds a row that was measured once. `ours` has a figure for each build.
    pub fn add(&mut self, label: Label, theirs: Option<f64>, ours: &[f64]) {
        let ours: Vec<_> = ours.iter().map(|figure| vec![*figure]).collect();
        self.push(label, theirs, &ours, None);
    }

    /// Adds a row from the rounds of the peer, and then those of each build.
    pub fn add_rounds(&mut self, label: Label, sides: &[Rounds]) {
        let theirs = median(sides[0].iter().copied());
        self.push(label, Some(theirs), &sides[1..], Some(Ratio::of(&sides[1], &sides[0])));
    }

    /// Adds a row without a peer from the rounds of each build. `ratio` is the figure, if that is itself a ratio.
    pub fn add_solo(&mut self, label: Label, ours: &[Rounds], ratio: Option<Ratio>) {
        self.push(label, None, ours, ratio);
    }

    fn push(
        &mut self,
        (kind, peer, workload): Label,
        theirs: Option<f64>,
        ours: &[Rounds],
        paired: Option<Ratio>,
    ) {
        let row = Row {
            part: self.part,
            kind,
            peer: peer.to_owned(),
            workload: workload.to_owned(),
            theirs,
            ours: median(ours[0].iter().copied()),
            baseline: ours.get(1).map(|baseline| median(baseline.iter().copied())),
            paired,
            paired_with_baseline: ours.get(1).map(|baseline| Ratio::of(&ours[0], baseline)),
        };
        let is_unsteady =
            paired.and_then(|it| it.interval).is_some_and(|[low, high]| high > SPREAD_MAX * low);
        let warning = if is_unsteady { " UNSTEADY: is the machine idle?" } else { "" };
        eprintln!("  {}{warning}", super::page::progress(&row));
        self.rows.push(row);
    }

    /// Measures a row. `theirs` is the peer, and `ours` has one subject for each build.
    pub fn compare<S>(
        &mut self,
        label @ (_, _, workload): Label,
        theirs: S,
        ours: impl IntoIterator<Item = S>,
        mut measure: impl FnMut(&mut S) -> anyhow::Result<f64>,
    ) {
        let subjects = std::iter::once(theirs).chain(ours).collect();
        match self.rounds(workload, subjects, |subject| Ok([measure(subject)?])) {
            Ok([sides]) => self.add_rounds(label, &sides),
            Err(error) => self.fail(&error),
        }
    }

    /// Measures the subjects by turns; each round starts with another of them. Those after the first two are the baseline's,
    /// and are all left out if one of them fails. A turn yields `N` figures, and each is returned with every subject's rounds.
    pub fn rounds<S, const N: usize>(
        &mut self,
        workload: &str,
        mut subjects: Vec<S>,
        mut measure: impl FnMut(&mut S) -> anyhow::Result<[f64; N]>,
    ) -> anyhow::Result<[Vec<Rounds>; N]> {
        let count = subjects.len();
        let all_positive =
            |figures: [f64; N]| figures.iter().try_for_each(|it| positive(*it).map(drop)).map(|()| figures);
        let mut samples: Vec<Vec<[f64; N]>> = vec![Vec::new(); count];
        for round in 0..self.extent.rounds as usize {
            for index in (round..round + count).map(|turn| turn % count) {
                let Some(own) = samples.get_mut(index) else { continue };
                match measure(&mut subjects[index]).and_then(all_positive) {
                    Ok(sample) => own.push(sample),
                    Err(error) if index < 2 => {
                        let whose = ["its peer", "Althing"][index];
                        return Err(error.context(format!("{workload} failed on {whose}")));
                    }
                    Err(error) => {
                        self.fail(&error.context(format!("{workload} failed on the baseline")));
                        samples.truncate(2);
                    }
                }
            }
        }
        let figures: [Vec<Rounds>; N] = std::array::from_fn(|figure| {
            samples.iter().map(|turns| turns.iter().map(|turn| turn[figure]).collect()).collect()
        });
        figures.iter().for_each(|sides| eprintln!("  rounds: {sides:.1?}"));
        Ok(figures)
    }
}

/// A client program that is ended if it hangs, so that the other rows are still measured.
pub fn client(program: impl AsRef<OsStr>, extent: &Extent) -> Command {
    let mut command = Command::new("timeout");
    command.arg((extent.seconds + CLIENT_PATIENCE).to_string()).arg(program);
    command
}

/// Creates a keyspace with the least durability that a build has. A baseline may lack `none`.
pub fn without_disk(create: impl Fn(&str) -> anyhow::Result<()>) -> anyhow::Result<()> {
    create("none").or_else(|error| match format!("{error:#}").contains("invalid value") {
        true => create("memory"),
        false => Err(error),
    })
}

/// A ratio needs figures above zero.
pub fn positive(figure: f64) -> anyhow::Result<f64> {
    Some(figure).filter(|it| it.is_finite() && *it > 0.0).with_context(|| format!("the figure is {figure}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The subjects are their own figures, and zero fails.
    fn compare(theirs: f64, ours: [f64; 2]) -> (Vec<Row>, Vec<String>) {
        let mut run = Run::new(Part::Valkey, Vec::new(), Extent { rounds: 6, ..Extent::default() });
        run.compare((Kind::Throughput, "Valkey", "SET"), theirs, ours, |figure| Ok(*figure));
        run.finish()
    }

    #[test]
    fn a_build_is_paired_with_its_peer_and_with_the_baseline() {
        let (rows, _) = compare(1.0, [2.0, 8.0]);
        let exactly = |median| Some(Ratio { median, interval: Some([median; 2]) });
        assert_eq!((rows[0].ratio(), rows[0].ratio_to_baseline()), (exactly(2.0), exactly(0.25)));
    }

    #[test]
    fn each_round_starts_with_another_subject() {
        let mut run = Run::new(Part::Valkey, Vec::new(), Extent { rounds: 3, ..Extent::default() });
        let mut turn = 0.0;
        let measure = |_: &mut char| {
            turn += 1.0;
            Ok([turn])
        };
        let [sides] = run.rounds("SET", vec!['a', 'b', 'c'], measure).unwrap();
        assert_eq!(sides, [[1.0, 6.0, 8.0], [2.0, 4.0, 9.0], [3.0, 5.0, 7.0]]);
    }

    #[test]
    fn a_failing_baseline_costs_only_its_own_figure() {
        let (rows, failures) = compare(1.0, [2.0, 0.0]);
        assert_eq!((rows[0].theirs, rows[0].ours, rows[0].baseline), (Some(1.0), 2.0, None));
        assert_eq!(failures, ["valkey: SET failed on the baseline: the figure is 0"]);
    }

    #[test]
    fn a_failing_build_has_no_row() {
        let (rows, failures) = compare(1.0, [0.0, 3.0]);
        assert!(rows.is_empty());
        assert_eq!(failures, ["valkey: SET failed on Althing: the figure is 0"]);
    }
}
