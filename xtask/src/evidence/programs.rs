//! The programs that the parts run, and the commit that each was built from.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::EvidenceArgs;
use crate::command::output;
use crate::{builds, tasks};

/// All but what the evidence writes, so that committing a result does not outdate it.
const SOURCES: [&str; 6] = ["--", ".", ":!docs", ":!README.md", ":!reliability", ":!bench/results"];

/// A program of the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Program {
    Althing,
    E2e,
    SimCluster,
    Nemesis,
    Bench,
    /// `bench` looks for it beside itself.
    StockClient,
}

/// Those that were given, and those that have been built.
pub struct Programs {
    althing: Option<PathBuf>,
    directory: Option<PathBuf>,
    /// Of those that were given, in full.
    commit: Option<String>,
    provided: BTreeMap<Program, PathBuf>,
}

/// A server's version, and its kind of build.
#[derive(Deserialize)]
pub struct Identity {
    #[serde(rename = "althing")]
    pub version: String,
    pub build: String,
}

impl Programs {
    /// # Errors
    /// The repository does not have the given commit.
    pub fn new(args: &EvidenceArgs) -> anyhow::Result<Programs> {
        let resolve = |name: &String| {
            git(&["rev-parse", "--verify", "--quiet", "--end-of-options", &format!("{name}^{{commit}}")])
                .with_context(|| format!("this repository has no commit {name:?}"))
        };
        Ok(Programs {
            althing: args.althing.clone(),
            directory: args.programs.clone(),
            commit: args.commit.as_ref().map(resolve).transpose()?,
            provided: BTreeMap::new(),
        })
    }

    /// Finds or builds a program.
    ///
    /// # Errors
    /// It is not where it was said to be, or the build fails.
    pub fn provide(&mut self, program: Program) -> anyhow::Result<()> {
        if self.provided.contains_key(&program) {
            return Ok(());
        }
        let path = self.given(program).map_or_else(|| program.build(), Ok)?;
        ensure!(path.is_file(), "there is no program at {}", path.display());
        self.provided.insert(program, path.canonicalize()?);
        Ok(())
    }

    /// Where a program is that has been provided.
    pub fn path(&self, program: Program) -> &Path {
        &self.provided[&program]
    }

    /// The commit that a program's results are of.
    ///
    /// # Errors
    /// It is built from sources that are not committed.
    pub fn commit(&self, program: Program) -> anyhow::Result<String> {
        if let Some(commit) = self.commit.as_ref().filter(|_| self.given(program).is_some()) {
            return Ok(commit.clone());
        }
        let changes = git(&[&["status", "--porcelain", "--untracked-files=no"][..], &SOURCES].concat())?;
        ensure!(changes.is_empty(), "a result names its commit, so commit these changes first:\n{changes}");
        git(&[&["log", "-1", "--format=%H"][..], &SOURCES].concat())
    }

    /// What a server that has been provided says of itself. `sim-cluster` has the version of its commit.
    ///
    /// # Errors
    /// It names no version.
    pub fn identity(&self, server: Program) -> anyhow::Result<Identity> {
        if server == Program::SimCluster {
            let manifest = git(&["show", &format!("{}:Cargo.toml", self.commit(server)?)])?;
            let version = manifest.lines().find_map(|line| line.strip_prefix("version = "));
            let version = version.context("Cargo.toml has no version")?.trim_matches('"').to_owned();
            return Ok(Identity { version, build: "simulator".to_owned() });
        }
        let printed = output(Command::new(self.path(server)).args(["version", "--json"]))?;
        serde_json::from_str(&printed)
            .context("`althing version --json` names no version or no kind of build")
    }

    fn given(&self, program: Program) -> Option<PathBuf> {
        if program == Program::Althing && self.althing.is_some() {
            return self.althing.clone();
        }
        Some(self.directory.as_ref()?.join(program.name()))
    }
}

impl Program {
    fn name(self) -> &'static str {
        match self {
            Program::Althing => "althing",
            Program::E2e => "e2e",
            Program::SimCluster => "sim-cluster",
            Program::Nemesis => "nemesis",
            Program::Bench => "bench",
            Program::StockClient => "stock-client",
        }
    }

    fn build(self) -> anyhow::Result<PathBuf> {
        match self {
            Program::Althing => builds::DIST.built(),
            Program::E2e => builds::E2E.built(),
            Program::SimCluster => builds::SIM_CLUSTER.built(),
            Program::Nemesis => builds::NEMESIS.built(),
            Program::Bench => builds::TUNED_BENCH.built(),
            Program::StockClient => tasks::stock_client(),
        }
    }
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    Ok(output(Command::new("git").args(arguments))?.trim_end().to_owned())
}
