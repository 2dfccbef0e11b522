//! The gate's real-process suites, several at a time.
//!
//! Each lane has a range of ports to itself. Network namespaces would need privileges, and would cut a suite off from the package
//! registries from which it installs its clients.

use std::fs::{self, File};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::thread;

use anyhow::Context;

use crate::command::{self, Profile};
use crate::steps::Steps;

/// Each job is a list of suites that run in turn. The longest come first, so that the lanes end together.
const JOBS: &[&[&str]] = &[
    // These have fixed ports.
    &["released", "etcdctl --secure", "settings", "bad-input"],
    &["transactions", "transactions clients"],
    &["encryption"],
    &["gateway"],
    &["locks"],
    &["rights"],
    &["sagas"],
    &["health"],
    &["redis reshard"],
    &["placement"],
    &["placement repair"],
    &["keyspaces"],
    &["backup undo"],
    &["zookeeper"],
    &["redis"],
    &["redis generated acl"],
    &["registry crashes"],
    &["budgets"],
    &["eventual"],
    &["memcached"],
    &["login"],
    &["request-costs"],
];

/// It claims that something happens within a time, so it shares the machine with no other suite.
const ALONE: &str = "plug --writers 4 --readers 2 --leader-kills 2 --follower-kills 2 --cluster-kills 2";

/// As many as `cluster` has ranges of ports for.
const LANES_MAX: usize = 4;

/// Runs all suites, on at most one lane for each core. After a failure no further job starts.
///
/// # Errors
/// A suite fails.
pub fn run(steps: &Steps) -> anyhow::Result<()> {
    let lanes = thread::available_parallelism()?.get().min(LANES_MAX);
    in_lanes(lanes, JOBS, |lane, job| job.iter().try_for_each(|suite| run_one(steps, lane, suite)))?;
    run_one(steps, 0, ALONE)
}

fn in_lanes<J: Sync>(
    lanes: usize,
    jobs: &[J],
    run: impl Fn(usize, &J) -> anyhow::Result<()> + Sync,
) -> anyhow::Result<()> {
    let queue = Mutex::new(jobs.iter());
    let queue = || queue.lock().unwrap_or_else(PoisonError::into_inner);
    let work = |lane| {
        let outcome = std::iter::from_fn(|| queue().next()).try_for_each(|job| run(lane, job));
        outcome.inspect_err(|_| *queue() = [].iter())
    };
    thread::scope(|scope| {
        let lanes: Vec<_> = (0..lanes).map(|lane| scope.spawn(move || work(lane))).collect();
        lanes
            .into_iter()
            .try_for_each(|lane| lane.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// Prints the suite's output in one piece when it has ended.
fn run_one(steps: &Steps, lane: usize, suite: &str) -> anyhow::Result<()> {
    let name = format!("e2e {}", suite.split(" --").next().unwrap_or(suite));
    steps.run(&name, || {
        let log = tempfile::NamedTempFile::new()?;
        let output = File::options().append(true).open(log.path())?;
        let mut e2e = Command::new(Profile::Test.dir().join("e2e"));
        e2e.args(suite.split(' ')).env("ALTHING_TEST_LANE", lane.to_string());
        let outcome = command::run(e2e.stdout(output.try_clone()?).stderr(output));
        let text = fs::read(log.path()).context("cannot read the suite's output")?;
        println!("\n── output of {name}\n{}", String::from_utf8_lossy(&text).trim_end());
        outcome
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn jobs_run_side_by_side_and_each_once() {
        let (meeting, done) = (Barrier::new(2), Mutex::new(Vec::new()));
        let job = |_, job: &u8| {
            meeting.wait();
            done.lock().unwrap().push(*job);
            Ok(())
        };
        in_lanes(2, &[1, 2, 3, 4], job).unwrap();
        let mut done = done.into_inner().unwrap();
        done.sort_unstable();
        assert_eq!(done, [1, 2, 3, 4]);
    }

    #[test]
    fn a_failure_is_reported_and_starts_no_further_job() {
        let outcome = in_lanes(1, &[true, false], |_, is_first| {
            assert!(is_first);
            anyhow::bail!("failed")
        });
        assert_eq!(outcome.unwrap_err().to_string(), "failed");
    }
}
