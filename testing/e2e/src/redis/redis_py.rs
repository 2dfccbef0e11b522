//! redis-py's own tests, against Debian's Redis and against one member.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use cluster::tools::{self, Althing};

use super::members;
use super::programs::{self, Redis};

const VERSION: &str = "8.2.1";
const FILES: [&str; 8] =
    ["commands", "pipeline", "pubsub", "scripting", "lock", "function", "encoding", "monitor"];

/// Left out for both servers: tests that need a cluster, modules, certificates, a replica or the default port, or that stop the server.
const MARKERS: &str = "not (onlycluster or redismod or ssl or replica or fixed_client)";
const KEYWORDS: &str = "not (RedisDown or test_sync or test_psync or shutdown)";

/// The tests that Redis passes and a member does not. `docs/reference/redis-compatibility.md` says why.
const KNOWN_FAILURES: [&str; 12] = [
    "test_acl_deluser",
    "test_acl_dryrun",
    "test_acl_genpass",
    "test_acl_list",
    "test_auth",
    "test_client_kill_filter_by_user",
    "test_command_getkeysandflags",
    "test_failed_entry_releases_connection",
    "test_info_with_non_utf8_errorstat",
    "test_lolwut",
    "test_memory_malloc_stats",
    "test_replicaof",
];

/// Returns an interpreter with pytest, and redis-py's source.
pub(super) fn install() -> anyhow::Result<(PathBuf, PathBuf)> {
    programs::server()?;
    let python =
        tools::python_with("redis-py-tests", &["pytest", "pytest-asyncio", "pytest-timeout", "packaging"])?;
    let tools_dir = tools::tools_dir()?;
    let source = tools_dir.join(format!("redis-{VERSION}"));
    if !source.join("tests").is_dir() {
        let download = [
            "-m",
            "pip",
            "download",
            "--quiet",
            "--no-deps",
            "--no-binary",
            "redis",
            &format!("redis=={VERSION}"),
        ];
        tools::run(Command::new(&python).current_dir(&tools_dir).args(download))?;
        tools::run(Command::new("tar").current_dir(&tools_dir).args([
            "--extract",
            "--file",
            &format!("redis-{VERSION}.tar.gz"),
        ]))?;
    }
    Ok((python, source))
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let (python, source) = install()?;
    let (redis, mut cluster) = (Redis::start(&[])?, members::start(althing, 1)?);
    let (theirs, ours) =
        (pytest(&python, &source, redis.port)?, pytest(&python, &source, cluster.port("redis", 0))?);
    ensure!(cluster.exit_status(0)?.is_none(), "the member ended:\n{}", cluster.log_tail(0));
    let missing: Vec<_> = theirs.passed.difference(&ours.passed).collect();
    for test in &missing {
        let reason = ours.failures.iter().find(|line| line.contains(&format!("{test} - ")));
        println!("    {}", reason.unwrap_or(test));
    }
    for (server, results) in [("Redis", &theirs), ("Althing", &ours)] {
        println!("redis-py {VERSION} on {server}: {} tests pass", results.passed.len());
    }
    let is_known = |test: &&String| {
        let name = test.rsplit("::").next().unwrap_or_default();
        KNOWN_FAILURES.contains(&name)
    };
    let unexpected: Vec<_> = missing.into_iter().filter(|test| !is_known(test)).collect();
    ensure!(unexpected.is_empty(), "these tests pass only on Redis: {unexpected:#?}");
    Ok(())
}

struct Results {
    passed: BTreeSet<String>,
    /// pytest's line for each test that failed.
    failures: Vec<String>,
}

fn pytest(python: &Path, source: &Path, port: u16) -> anyhow::Result<Results> {
    let url = format!("redis://127.0.0.1:{port}/0");
    let output = Command::new(python)
        .current_dir(source)
        .env("COLUMNS", "250")
        .args([
            "-m", "pytest", "-o", "addopts=", "--quiet", "--tb=no", "-r", "pfE", "-m", MARKERS, "-k",
            KEYWORDS,
        ])
        .args(["--redis-url", &url, "--redis-mod-url", &url, "--protocol", "3"])
        .args(FILES.map(|name| format!("tests/test_{name}.py")))
        .output()?;
    let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let marked = |mark: &'static str| {
        output.lines().filter_map(move |line| line.strip_prefix(mark)).map(str::to_owned)
    };
    let results = Results {
        passed: marked("PASSED ").collect(),
        failures: marked("FAILED ").chain(marked("ERROR ")).collect(),
    };
    ensure!(!results.passed.is_empty(), "no test passed:\n{output}");
    Ok(results)
}
