//! The figures of one build, as `bench/results/peers.json` keeps them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::Identity;
use cluster::tools::{self, Althing};
use serde::{Deserialize, Serialize};

use super::Part;
use super::ratio::Ratio;
use crate::machine::Machine;
use crate::turns::Extent;

#[derive(Serialize, Deserialize)]
pub struct Results {
    pub build: Build,
    pub baseline: Option<Build>,
    pub machine: Machine,
    pub extent: Extent,
    pub rows: Vec<Row>,
}

/// Parts that are newer than the saved results, measured on a later build: `bench/results/interim.json`, if it exists.
#[derive(Deserialize)]
pub struct Interim {
    /// Says which build that was, and what else differed.
    pub note: String,
    /// As `--json` prints them.
    pub results: Results,
}

/// A measured binary.
#[derive(Serialize, Deserialize)]
pub struct Build {
    pub version: String,
    pub commit: Option<String>,
    #[serde(default)]
    pub is_profile_guided: bool,
    /// Of the file, to tell whether a later run measures the same one.
    sha256: Option<String>,
}

/// The medians of one workload.
#[derive(Serialize, Deserialize)]
pub struct Row {
    pub(super) part: Part,
    pub kind: Kind,
    pub peer: String,
    pub workload: String,
    pub theirs: Option<f64>,
    pub ours: f64,
    pub baseline: Option<f64>,
    /// Althing ÷ peer, if the rounds were paired. In a row without a peer, the figure itself if that is a ratio.
    pub paired: Option<Ratio>,
    /// Althing ÷ baseline, if the rounds were paired.
    pub paired_with_baseline: Option<Ratio>,
}

/// What a row measures, and so the table that it stands in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Operations a second.
    Throughput,
    /// At random arrivals, in microseconds.
    MedianLatency,
    /// The 99th percentile at random arrivals, in microseconds.
    TailLatency,
    /// Microseconds of all servers together, for one operation.
    Cpu,
    /// Bytes.
    Memory,
    /// Milliseconds.
    Failover,
    /// The 99th percentile, in microseconds.
    Latency,
    /// The 99th percentile beside a flood, divided by the usual one.
    Slowdown,
    /// It has no peer, and its workload names the unit.
    Shards,
    /// The longest request, in milliseconds. It has no peer.
    HungSync,
}

impl Build {
    pub fn of(althing: &Althing, commit: Option<String>) -> anyhow::Result<Build> {
        let identity = Identity::of(&althing.binary)?;
        eprintln!("measuring {identity}");
        let is_profile_guided =
            tools::run(Command::new(&althing.binary).arg("version"))?.contains("profile-guided");
        Ok(Build { version: identity.version, commit, is_profile_guided, sha256: Some(identity.sha256) })
    }
}

impl Row {
    /// Althing's figure divided by the peer's.
    pub fn ratio(&self) -> Option<Ratio> {
        self.theirs.map(|theirs| self.paired.unwrap_or_else(|| Ratio::of(&[self.ours], &[theirs])))
    }

    /// Althing's figure divided by the baseline's.
    pub fn ratio_to_baseline(&self) -> Option<Ratio> {
        self.baseline
            .map(|baseline| self.paired_with_baseline.unwrap_or_else(|| Ratio::of(&[self.ours], &[baseline])))
    }

    /// Above 1 if Althing is better than the peer, whatever the unit.
    pub fn advantage(&self) -> Option<f64> {
        self.ratio()
            .map(|ratio| if self.kind == Kind::Throughput { ratio.median } else { ratio.median.recip() })
    }
}

impl Results {
    pub fn load() -> anyhow::Result<Results> {
        let read = || anyhow::Ok(serde_json::from_slice(&fs::read(path())?)?);
        read().with_context(|| format!("cannot read {}", path().display()))
    }

    pub fn save(&self) -> anyhow::Result<()> {
        Ok(fs::write(path(), self.json()?)?)
    }

    pub fn json(&self) -> anyhow::Result<String> {
        Ok(serde_json::to_string_pretty(self)? + "\n")
    }

    /// What a run of some parts adds its rows to: the saved results if they are of the same build, or else itself.
    ///
    /// # Errors
    /// The same build was measured in another way, so that the page could not describe all rows at once.
    pub fn continuing(self, mut saved: Results) -> anyhow::Result<Results> {
        if saved.build.sha256 != self.build.sha256 {
            eprintln!("The saved rows are of another build, and are dropped.");
            return Ok(self);
        }
        let digest = |results: &Results| results.baseline.as_ref().and_then(|it| it.sha256.clone());
        for (what, is_same) in [
            ("with another baseline", digest(&saved) == digest(&self)),
            ("on another machine", saved.machine.is_like(&self.machine)),
            ("with other rounds, seconds or sizes", saved.extent == self.extent),
        ] {
            ensure!(
                is_same,
                "the saved rows of this build were measured {what}: repeat that, or measure all parts"
            );
        }
        saved.build.commit = self.build.commit.or(saved.build.commit);
        Ok(saved)
    }

    /// Adds rows, each in the place of an earlier one for the same workload.
    pub fn update(&mut self, rows: Vec<Row>) {
        for row in rows {
            let is_same = |old: &&mut Row| {
                (old.part, old.kind, &old.peer, &old.workload)
                    == (row.part, row.kind, &row.peer, &row.workload)
            };
            match self.rows.iter_mut().find(is_same) {
                Some(old) => *old = row,
                None => self.rows.push(row),
            }
        }
        self.rows.sort_by_key(|row| row.part);
    }
}

impl Interim {
    pub fn load() -> anyhow::Result<Option<Interim>> {
        let path = path().with_file_name("interim.json");
        let read = || anyhow::Ok(serde_json::from_slice::<Interim>(&fs::read(&path)?)?);
        path.try_exists()?.then(read).transpose().with_context(|| format!("cannot read {}", path.display()))
    }
}

fn path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("results/peers.json")
}

#[cfg(test)]
pub mod tests {
    use super::*;

    pub fn row(kind: Kind, workload: &str, ours: f64) -> Row {
        let (peer, workload) = ("Valkey".to_owned(), workload.to_owned());
        Row {
            part: Part::Valkey,
            kind,
            peer,
            workload,
            theirs: Some(10.0),
            ours,
            baseline: None,
            paired: None,
            paired_with_baseline: None,
        }
    }

    pub fn results(digest: &str, rows: Vec<Row>) -> Results {
        let build = Build {
            version: "1.0.0".to_owned(),
            commit: None,
            is_profile_guided: false,
            sha256: Some(digest.to_owned()),
        };
        Results { build, baseline: None, machine: Machine::default(), extent: Extent::default(), rows }
    }

    fn saved() -> Results {
        results("a", vec![row(Kind::Throughput, "SET", 1.0), row(Kind::Throughput, "GET", 2.0)])
    }

    #[test]
    fn a_part_of_the_same_build_replaces_only_its_own_rows() {
        let mut merged = results("a", Vec::new()).continuing(saved()).unwrap();
        merged.update(vec![row(Kind::Throughput, "SET", 3.0)]);
        assert_eq!(merged.rows.iter().map(|row| row.ours).collect::<Vec<_>>(), [3.0, 2.0]);
    }

    #[test]
    fn rows_of_another_build_or_method_are_never_mixed_in() {
        assert!(results("b", Vec::new()).continuing(saved()).unwrap().rows.is_empty());
        let mut longer = results("a", Vec::new());
        longer.extent.rounds += 1;
        assert!(longer.continuing(saved()).is_err());
    }
}
