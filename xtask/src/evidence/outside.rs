//! Other projects' suites: how each is run, and where its counts stand in its output.

use std::process::Command;

use super::figures::{Figures, fill, scan};
use super::programs::{Program, Programs};
use super::results::Outcome;
use crate::command::{self, Finished};
use crate::dev_cluster;

/// One suite.
pub struct Suite {
    /// Its name on the page.
    pub title: &'static str,
    /// Its figures on the page.
    pub summary: &'static str,
    driver: Driver,
    read: fn(&str) -> Option<Figures>,
}

enum Driver {
    /// A suite of `e2e`, which knows the tests that may fail.
    E2e { arguments: &'static str },
    /// `etcdctl check perf`, against three members.
    CheckPerf,
}

const PYTEST_SUMMARY: &str = "{passed} tests pass, {failed} fail, and the suite skips {skipped}";
const CHECK_PERF_SUMMARY: &str = "{writes} writes a second; {failed} of its limits are missed";

pub const REDIS: Suite = Suite {
    title: "Redis' own suite",
    summary: "{passed} tests pass, {listed} fail for a listed reason, and {unexplained} failures are unexplained",
    driver: Driver::E2e { arguments: "redis suite" },
    read: |output| {
        scan(
            output,
            "{passed} tests pass, {listed} fail for a listed reason, and {unexplained} failures are unexplained",
        )
    },
};

pub const REDIS_PY: Suite = Suite {
    title: "redis-py's tests, with RESP3",
    summary: "{passed} tests pass, and {peer} on Debian's Redis",
    driver: Driver::E2e { arguments: "redis redis-py" },
    read: |output| scan_both(output, " on Althing: {passed} tests pass", " on Redis: {peer} tests pass"),
};

pub const MEMCCAPABLE: Suite = Suite {
    title: "`memccapable`",
    summary: "{passed} of {total} tests pass",
    driver: Driver::E2e { arguments: "memcached" },
    read: |output| scan(output, "memccapable passes {passed} of {total}"),
};

pub const PYMEMCACHE: Suite = Suite {
    title: "pymemcache's integration tests",
    summary: PYTEST_SUMMARY,
    driver: Driver::E2e { arguments: "memcached --all" },
    read: read_pytest,
};

pub const KAZOO: Suite = Suite {
    title: "kazoo's tests",
    summary: PYTEST_SUMMARY,
    driver: Driver::E2e { arguments: "zookeeper kazoo" },
    read: read_pytest,
};

pub const PY_CONSUL: Suite = Suite {
    title: "py-consul's tests",
    summary: "{passed} of {total} tests pass, and {peer} on Consul",
    driver: Driver::E2e { arguments: "registry py-consul" },
    read: |output| scan_both(output, "Althing passes {passed} of {total}", "Consul passes {peer} of "),
};

pub const HTTP_CACHE: Suite = Suite {
    title: "http-cache-tests",
    summary: "{passed} of {total} required tests pass",
    driver: Driver::E2e { arguments: "gateway --sites" },
    read: |output| scan(output, "http-cache-tests: {passed} of {total} required tests pass"),
};

pub const ETCD_PERF_M: Suite = Suite {
    title: "`etcdctl check perf --load=m`",
    summary: CHECK_PERF_SUMMARY,
    driver: Driver::CheckPerf,
    read: read_check_perf,
};

impl Suite {
    /// What it needs besides `althing`.
    pub fn programs(&self) -> &'static [Program] {
        match self.driver {
            Driver::E2e { .. } => &[Program::E2e],
            Driver::CheckPerf => &[],
        }
    }

    pub fn e2e_arguments(&self) -> Option<&'static str> {
        match self.driver {
            Driver::E2e { arguments } => Some(arguments),
            Driver::CheckPerf => None,
        }
    }

    /// Whether its result depends on the machine's speed.
    pub fn is_timed(&self) -> bool {
        matches!(self.driver, Driver::CheckPerf)
    }

    /// # Errors
    /// It cannot be started.
    pub(super) fn run(&self, programs: &Programs) -> anyhow::Result<Outcome> {
        let althing = programs.path(Program::Althing);
        let finished = match self.driver {
            Driver::E2e { arguments } => {
                let mut e2e = Command::new(programs.path(Program::E2e));
                e2e.args(arguments.split(' ')).arg("--althing").arg(althing);
                command::tee(e2e)?
            }
            Driver::CheckPerf => {
                // Where temporary files often are, in memory, a durable write costs nothing.
                std::fs::create_dir_all(command::target_dir())?;
                let dir = tempfile::tempdir_in(command::target_dir())?;
                dev_cluster::with(althing, &dir.path().join("data"), |endpoints| {
                    let mut etcdctl = Command::new("etcdctl");
                    etcdctl.args(["--endpoints", endpoints, "check", "perf", "--load", "m"]);
                    command::tee(etcdctl)
                })?
            }
        };
        Ok(self.judge(&finished))
    }

    fn judge(&self, finished: &Finished) -> Outcome {
        let figures = (self.read)(&finished.output).unwrap_or_default();
        let count = |name: &str| figures.get(name).and_then(serde_json::Number::as_u64);
        let has_all_figures = fill(self.summary, &figures).is_some();
        let is_clean = count("passed") != Some(0) && count("failed").is_none_or(|failed| failed == 0);
        Outcome {
            has_passed: finished.status.success() && has_all_figures && is_clean,
            figures,
            ..Outcome::default()
        }
    }
}

fn scan_both(output: &str, ours: &str, theirs: &str) -> Option<Figures> {
    Some(scan(output, ours)?.into_iter().chain(scan(output, theirs)?).collect())
}

/// pytest's last line names only the outcomes that occurred. A test whose set-up fails is an "error".
fn read_pytest(output: &str) -> Option<Figures> {
    let count = |line: &str, outcome: &str| scan(line, &format!("{{count}} {outcome}"))?["count"].as_u64();
    let is_summary = |line: &&str| {
        scan(line, " in {seconds}.{hundredths}s").is_some()
            && ["passed", "failed", "error", "skipped"].iter().any(|outcome| count(line, outcome).is_some())
    };
    let line = output.lines().rev().find(is_summary)?;
    let count = |outcome| count(line, outcome).unwrap_or(0);
    let counts = [
        ("passed", count("passed")),
        ("failed", count("failed") + count("error")),
        ("skipped", count("skipped")),
    ];
    Some(counts.into_iter().map(|(name, count)| (name.to_owned(), count.into())).collect())
}

fn read_check_perf(output: &str) -> Option<Figures> {
    let mut figures = scan(output, " {writes} writes/s")?;
    // Not every missed limit is marked `FAIL`.
    let complaints = ["too many errors", "Throughput too low", "took too long", "Stddev too high"];
    let missed = complaints.into_iter().filter(|complaint| output.contains(complaint)).count();
    figures.insert("failed".to_owned(), missed.into());
    Some(figures)
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::ExitStatus;

    use super::*;

    #[test]
    fn each_suites_figures_are_read_from_its_output() {
        let redis =
            "dump: 3 of 4\n1866 tests pass, 58 fail for a listed reason, and 0 failures are unexplained\n";
        let redis_py = "redis-py 8.2.1 on Redis: 674 tests pass\nredis-py 8.2.1 on Althing: 660 tests pass\n";
        let consul = "     Consul passes  Althing fails   test_a\n     Consul passes 45 of 54\n     Althing passes 40 of 54\n";
        let pymemcache =
            "pymemcache's integration tests: 91 passed, 3 deselected in 1.25s\nthey are the same\n";
        let kazoo = "SKIPPED [2] test_client.py:9\n200 passed, 2 skipped, 9 deselected, 1 warning in 95.10s (0:01:35)\n";
        let perf = " 60 / 60 100.00% 1m0s\nPASS: Throughput is 997 writes/s\nPASS: Slowest request took 0.01s\nPASS\n";
        for (suite, output, summary) in [
            (REDIS, redis, "1,866 tests pass, 58 fail for a listed reason, and 0 failures are unexplained"),
            (REDIS_PY, redis_py, "660 tests pass, and 674 on Debian's Redis"),
            (MEMCCAPABLE, "memccapable passes 54 of 54\n", "54 of 54 tests pass"),
            (PYMEMCACHE, pymemcache, "91 tests pass, 0 fail, and the suite skips 0"),
            (KAZOO, kazoo, "200 tests pass, 0 fail, and the suite skips 2"),
            (PY_CONSUL, consul, "40 of 54 tests pass, and 45 on Consul"),
            (
                HTTP_CACHE,
                "http-cache-tests: 131 of 150 required tests pass\n",
                "131 of 150 required tests pass",
            ),
            (ETCD_PERF_M, perf, "997 writes a second; 0 of its limits are missed"),
        ] {
            let outcome = judged(&suite, 0, output);
            assert!(outcome.has_passed, "{output}");
            assert_eq!(fill(suite.summary, &outcome.figures).unwrap(), summary);
            assert_eq!(judged(&suite, 1, output), Outcome { has_passed: false, ..outcome });
            assert_eq!(judged(&suite, 0, "it changed its output\n"), Outcome::default());
        }
    }

    #[test]
    fn an_exit_code_of_zero_is_not_enough() {
        for (suite, output) in [
            (KAZOO, "12 skipped in 0.50s"),
            (KAZOO, "1 failed, 7 passed in 0.50s"),
            (KAZOO, "7 passed, 2 errors in 0.50s"),
            (REDIS_PY, "redis-py 8.2.1 on Redis: 674 tests pass"),
            (ETCD_PERF_M, "FAIL: Throughput too low: 500 writes/s\nPASS: Stddev is 0.01s\nFAIL"),
        ] {
            assert!(!judged(&suite, 0, output).has_passed, "{output}");
        }
    }

    #[test]
    fn every_limit_that_etcdctl_complains_of_is_counted() {
        let output = "FAIL: Throughput too low: 95 writes/s\nSlowest request took too long: 1.075428s\n\
                      Stddev too high: 0.100562s\nFAIL\n";
        assert_eq!(judged(&ETCD_PERF_M, 1, output).figures["failed"].as_u64(), Some(3));
    }

    fn judged(suite: &Suite, code: i32, output: &str) -> Outcome {
        suite.judge(&Finished { status: ExitStatus::from_raw(code << 8), output: output.to_owned() })
    }
}
