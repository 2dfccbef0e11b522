//! The jobs of a run, which are its rows and their builds, and when each may start.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, ensure};

use super::row::{Selected, Sharing};
use super::table::TABLE;
use crate::builds::{Build, GIVEN_DIR, Program};
use crate::needs;

/// The exit code of a job whose needs are not met. The last line of its output says why.
pub const NOT_RUN: u8 = 77;

pub struct Job {
    pub name: String,
    pub scope: Vec<String>,
    pub sharing: Sharing,
    /// The builds that must have passed.
    pub after: Vec<String>,
    pub is_shown: bool,
}

/// The jobs in the order in which they should start. A build stands before the first row that needs it.
pub fn plan(mut selection: Vec<Selected>) -> Vec<Job> {
    // The longest come first, so that the lanes end together.
    selection.sort_by_key(|Selected { row, .. }| {
        (row.sharing, Reverse(if row.sharing <= Sharing::AllLanes { row.seconds } else { 0 }))
    });
    let mut jobs: Vec<Job> = Vec::new();
    for selected in selection {
        let builds = selected.builds();
        for &build in &builds {
            let name = name_of(build);
            let scope = if build == Build::Tests { selected.scope.clone() } else { Vec::new() };
            if !jobs.iter().any(|job| job.name == name && job.scope == scope) {
                jobs.push(Job {
                    name,
                    scope,
                    // Its training runs clusters, which need the cores and the ports.
                    sharing: if build == Build::Dist { Sharing::Alone } else { Sharing::Background },
                    after: Vec::new(),
                    is_shown: false,
                });
            }
        }
        let Selected { row, scope } = selected;
        let after = builds.into_iter().map(name_of).collect();
        jobs.push(Job {
            name: row.name.to_owned(),
            scope,
            sharing: row.sharing,
            after,
            is_shown: row.is_shown,
        });
    }
    jobs
}

/// The jobs without their builds, whose programs are in `dir`.
///
/// # Errors
/// A row would test other code than those programs, or one is missing.
pub fn plan_on_given(selection: Vec<Selected>, dir: &Path) -> anyhow::Result<Vec<Job>> {
    for selected in &selection {
        let row = selected.row;
        let builds = selected.builds();
        let compiles = row.commands().any(|command| command.starts_with("cargo"));
        let is_given = !builds.is_empty() && builds.into_iter().all(Build::can_be_given);
        ensure!(
            is_given && !compiles,
            "{} needs the sources or a build of its own: run it without --programs",
            row.name
        );
        for program in row.commands().flat_map(str::split_whitespace).filter_map(Program::named) {
            ensure!(dir.join(program.file).is_file(), "{} has no program {}", dir.display(), program.file);
        }
    }
    let mut jobs = plan(selection);
    jobs.retain(|job| TABLE.iter().any(|row| row.name == job.name));
    Ok(jobs)
}

pub fn name_of(build: Build) -> String {
    format!("build/{}", build.name())
}

/// The position of the first waiting job that may start.
pub fn next(waiting: &[Job], running: &[&Job], lanes: usize) -> Option<usize> {
    let count = |sharing| running.iter().filter(|job| job.sharing == sharing).count();
    if count(Sharing::Alone) > 0 {
        return None;
    }
    let taken = count(Sharing::FixedPorts) + count(Sharing::Lane) + lanes * count(Sharing::AllLanes);
    let is_open = |name: &String| waiting.iter().chain(running.iter().copied()).any(|job| job.name == *name);
    waiting.iter().enumerate().position(|(at, job)| {
        let has_room = match job.sharing {
            Sharing::FixedPorts => taken < lanes && count(Sharing::FixedPorts) == 0,
            Sharing::Lane => taken < lanes,
            // These keep their order, so that none runs while the linker writes gigabytes of tests to the disk.
            Sharing::AllLanes => {
                taken == 0 && waiting[..at].iter().all(|it| it.sharing == Sharing::Background)
            }
            // One at a time: Cargo uses all cores, and locks its directory.
            Sharing::Background => {
                count(Sharing::Background) == 0 && !waiting[..at].iter().any(Job::is_alone)
            }
            Sharing::Alone => running.is_empty(),
        };
        has_room && !job.after.iter().any(is_open)
    })
}

impl Job {
    /// Whether it must leave the cores to `other`, a test that may run meanwhile.
    pub fn yields_to(&self, other: &Job) -> bool {
        let is_test = other.sharing <= Sharing::AllLanes && !other.after.is_empty();
        self.sharing == Sharing::Background && is_test && !other.after.contains(&self.name)
    }

    fn is_alone(&self) -> bool {
        self.sharing == Sharing::Alone
    }
}

/// Does a job's work. The runner starts a process for each, so that each has its own log and priority.
///
/// # Errors
/// The job fails.
pub fn execute(name: &str, programs: Option<PathBuf>, scope: Vec<String>) -> anyhow::Result<ExitCode> {
    if let Some(dir) = programs {
        GIVEN_DIR.set(dir).expect("a process does one job");
    }
    if let Some(row) = TABLE.iter().find(|row| row.name == name) {
        if let Err(error) = row.provide_needs() {
            return Ok(not_run(&error));
        }
        Selected { row, scope }.run()?;
    } else {
        let mut builds = TABLE.iter().flat_map(|row| row.whole().builds());
        let build = builds
            .find(|build| name_of(*build) == name)
            .with_context(|| format!("no job is called {name}"))?;
        if let Err(error) = needs::provide(build.needs()) {
            return Ok(not_run(&error));
        }
        build.make(&scope)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn not_run(reason: &anyhow::Error) -> ExitCode {
    eprintln!("\n{reason:#}");
    NOT_RUN.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::named;

    /// The jobs that run together on two lanes, if all take the same time.
    fn rounds(names: &[&str]) -> Vec<String> {
        let mut waiting =
            plan(named(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).unwrap());
        let mut rounds = Vec::new();
        while !waiting.is_empty() {
            let mut running = Vec::new();
            while let Some(at) = next(&waiting, &running.iter().collect::<Vec<_>>(), 2) {
                running.push(waiting.remove(at));
            }
            assert!(!running.is_empty(), "no job can start after {rounds:?}");
            rounds.push(running.into_iter().map(|job| job.name).collect::<Vec<_>>().join(" "));
        }
        rounds
    }

    #[test]
    fn compilers_run_beside_tests_and_long_checks_run_alone() {
        assert_eq!(
            rounds(&["lint/shell", "lint/clippy", "tests", "locks", "settings", "plug/short", "members"]),
            [
                "build/development lint/shell",
                "settings locks build/tests",
                "tests lint/clippy",
                "plug/short",
                "members"
            ]
        );
    }

    #[test]
    fn the_shop_is_built_while_the_tests_run() {
        assert_eq!(rounds(&["shop/short", "tests"])[2..], ["tests build/shop", "shop/short"]);
    }

    #[test]
    fn suites_with_fixed_ports_take_turns() {
        assert_eq!(rounds(&["settings", "bad-input"]).len(), 3);
    }

    #[test]
    fn given_programs_run_only_the_rows_that_need_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("e2e"), "").unwrap();
        let plan = |name: &str| plan_on_given(named(&[name.to_owned()]).unwrap(), dir.path());
        assert_eq!(plan("members").unwrap().len(), 1);
        for name in ["limits/redis", "seeds/eventual", "lint/shell", "cluster/marks"] {
            assert!(plan(name).is_err(), "{name}");
        }
    }

    #[test]
    fn every_row_gets_its_turn() {
        let names: Vec<&str> = TABLE.iter().map(|row| row.name).collect();
        let rounds = rounds(&names).join(" ");
        assert_eq!(rounds.split(' ').filter(|name| names.contains(name)).count(), names.len());
    }

    #[test]
    fn the_gate_and_the_quick_rows_build_one_server() {
        for row in TABLE.iter().filter(|row| row.is_quick) {
            let is_cheap = |build: &Build| {
                matches!(build, Build::Development | Build::Tests | Build::Shop | Build::Harness(_))
            };
            assert!(row.whole().builds().iter().all(is_cheap), "{}", row.name);
        }
    }
}
