//! py-consul's own tests, unchanged, on Consul and on Althing. Only the fixture that starts a server is ours.
//!
//! The tests register made-up addresses, so they run in a network namespace that has only loopback.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

use super::setup::{PY_CONSUL, conda_program, script};

const PYTHON_PACKAGES: &[&str] = &[PY_CONSUL, "pytest==9.*", "packaging"];
const FILES: [&str; 7] = ["agent", "catalog", "health", "kv", "session", "status", "txn"];

/// The tests that Althing fails, each because a member lacks this feature.
const UNSUPPORTED: [(&str, &str); 15] = [
    ("test_agent_checks", "script checks"),
    // A stopped agent's node is removed at once, so an error here would fail every script that stops an agent and then forces it out.
    ("test_agent_force_leave_prune", "an error for force-leave of an unknown node"),
    ("test_agent_leave", "agent/leave"),
    ("test_agent_metrics", "agent/metrics"),
    ("test_agent_monitor_rejects_invalid_loglevel", "agent/monitor"),
    ("test_agent_reload", "agent/reload"),
    ("test_agent_service_register_kind_proxy_locality", "Connect"),
    ("test_agent_token_permission_denied", "agent/token"),
    ("test_agent_token_set", "agent/token"),
    ("test_catalog_filter", "Connect"),
    ("test_catalog_gateway_services", "Connect"),
    ("test_catalog_service_merge_central_config", "Connect"),
    ("test_catalog_service_peer_unknown", "peering"),
    ("test_health_ingress", "Connect"),
    ("test_health_service_peer", "peering"),
];

/// Whether each test passed, and pytest's output.
struct Results {
    passed: BTreeMap<String, bool>,
    output: String,
}

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let python = tools::python_with("python-consul-tests", PYTHON_PACKAGES)?;
    let dir = tempfile::tempdir()?;
    let source = unpack_tests(&python, dir.path())?;
    let consul = pytest(&python, &source, "consul", &conda_program("consul")?)?;
    let ours = pytest(&python, &source, "althing", &althing.binary)?;

    for (test, passed) in ours.passed.iter().filter(|(test, passed)| !**passed || !consul.passed[*test]) {
        let word = |passed: bool| if passed { "passes" } else { "fails " };
        let feature = UNSUPPORTED.iter().find(|(name, _)| name == test).map_or("", |(_, feature)| feature);
        println!("     Consul {}  Althing {}  {test} {feature}", word(consul.passed[test]), word(*passed));
    }
    for (name, results) in [("Consul", &consul), ("Althing", &ours)] {
        let count = results.passed.values().filter(|passed| **passed).count();
        println!("     {name} passes {count} of {}", results.passed.len());
    }
    let failed: BTreeSet<&str> =
        ours.passed.iter().filter(|(_, passed)| !**passed).map(|(test, _)| test.as_str()).collect();
    let expected = BTreeSet::from(UNSUPPORTED.map(|(test, _)| test));
    ensure!(
        failed == expected,
        "unexpected results for {:?}:\n{}",
        Vec::from_iter(failed.symmetric_difference(&expected)),
        ours.output
    );
    println!("ok   Althing fails only the tests of features that it lists as unsupported");
    Ok(())
}

fn unpack_tests(python: &Path, dir: &Path) -> anyhow::Result<PathBuf> {
    let download = ["-m", "pip", "download", "--quiet", "--no-deps", "--no-binary", "py-consul", PY_CONSUL];
    tools::run(Command::new(python).current_dir(dir).args(download))?;
    let archive = fs::read_dir(dir)?.next().context("pip downloaded nothing")??.path();
    tools::run(Command::new("tar").current_dir(dir).args(["--strip-components=1", "-xf"]).arg(archive))?;
    fs::copy(script("conftest.py"), dir.join("conftest.py"))?;
    Ok(dir.to_owned())
}

fn pytest(python: &Path, source: &Path, server: &str, program: &Path) -> anyhow::Result<Results> {
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"])
        .arg(python)
        .args(["-m", "pytest", "-o", "addopts=", "--verbose", "--tb=short", "-k", "not connect"])
        .args(FILES.map(|name| format!("tests/api/test_{name}.py")))
        .current_dir(source)
        .env("SERVER", server)
        .env("SERVER_PROGRAM", program)
        .output()
        .context("unshare is needed")?;
    let output = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let result = |line: &str| {
        let mut words = line.strip_prefix("tests/api/")?.split(' ');
        let (_, test) = words.next()?.rsplit_once("::")?;
        Some((test.to_owned(), words.next()? == "PASSED"))
    };
    let passed: BTreeMap<String, bool> = output.lines().filter_map(result).collect();
    ensure!(passed.values().any(|passed| *passed), "no test passed on {server}:\n{output}");
    Ok(Results { passed, output })
}
