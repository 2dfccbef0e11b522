//! The memcached port, judged by `memccapable` and pymemcache, across crashes, a backup and a login.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use cluster::Cluster;
use cluster::tools::{self, Althing};
use rustix::process::Signal;

const PYMEMCACHE: &str = "pymemcache==4.0.0";
const MEMCACHED: &str = "/usr/bin/memcached";
const MEMCCAPABLE: &str = "/usr/bin/memccapable";
const MEMCCAPABLE_TESTS: usize = 54;

const USERS: [&str; 7] = [
    "user add root:rootpwd",
    "user grant-role root root",
    "user add ann:annpwd",
    "role add ann",
    "role grant-permission ann readwrite --prefix ann/ --keyspace memcached",
    "user grant-role ann ann",
    "auth enable",
];

/// What is run.
#[derive(clap::Args)]
pub struct MemcachedOptions {
    /// Also run pymemcache's own integration tests
    #[arg(long)]
    all: bool,
}

/// Runs the suite.
///
/// # Errors
/// If a check fails, or a client cannot be installed.
pub fn run(althing: &Althing, options: &MemcachedOptions) -> anyhow::Result<()> {
    if !Path::new(MEMCCAPABLE).is_file() {
        tools::install(&["libmemcached-tools"])?;
    }
    compare_stats(althing)?;
    let python = python()?;
    let script = |phase: &str, port: u16, round: u32| {
        tools::run(client(phase, port)?.arg(round.to_string())).map(drop)
    };
    let mut cache = start(althing, althing.nodes())?;
    let ports = cache.ports("memcached");
    script("write", ports[0], 1)?;
    cache.stop(0, Signal::KILL)?;
    script("check", ports[1], 1)?;
    script("write", ports[2], 2)?;
    (1..ports.len()).try_for_each(|index| cache.stop(index, Signal::KILL).map(drop))?;
    cache.restart(&cache.all())?;
    cache.wait_until_ready()?;
    script("check", ports[0], 2)?;
    println!(
        "pymemcache finds its items, flags and CAS values after one member was killed, and after all were"
    );

    let backup = cache.dir().join("memcached.rdb");
    cache.admin().run(&format!("--keyspace memcached snapshot save {}", backup.display()))?;
    memccapable(ports[1])?;
    if options.all {
        pymemcache_tests(&python, ports[2], cache.dir())?;
    }

    let restored = start(althing, 1)?;
    script("write", restored.port("memcached", 0), 1)?;
    ensure!(
        restored.admin().run(&format!("--keyspace memcached import {}", backup.display())).is_err(),
        "imported over items"
    );
    tools::run(
        Command::new(Path::new(MEMCCAPABLE).with_file_name("memcflush"))
            .arg(format!("--servers=127.0.0.1:{}", restored.port("memcached", 0))),
    )?;
    restored.admin().run(&format!("--keyspace memcached import {}", backup.display()))?;
    script("check", restored.port("memcached", 0), 2)?;
    println!("they are the same in another cluster after a backup and an import");

    restored.admin().run(&format!("keyspace update memcached --set item-bytes={}", 2 << 20))?;
    cluster::wait::eventually(|| script("grow", restored.port("memcached", 0), 2 << 20))?;
    println!("append and prepend grow an item up to a raised item size");

    USERS.iter().try_for_each(|line| restored.admin().run(line).map(drop))?;
    script("users", restored.port("memcached", 0), 0)?;
    println!("with authentication on, clients log in by text and by SASL, and roles limit their keys");
    Ok(())
}

fn compare_stats(althing: &Althing) -> anyhow::Result<()> {
    if !Path::new(MEMCACHED).is_file() {
        tools::install(&["memcached"])?;
    }
    let script = tools::scripts_dir().join("clients/memcached_stats.py");
    print!("{}", tools::run(Command::new("python3").arg("-B").arg(script).arg(&althing.binary))?);
    Ok(())
}

fn python() -> anyhow::Result<PathBuf> {
    tools::python_with("python-pymemcache", &[PYMEMCACHE, "pytest", "zstd"])
}

/// The script that drives pymemcache.
pub(crate) fn client(phase: &str, port: u16) -> anyhow::Result<Command> {
    let mut command = Command::new(python()?);
    command.arg(tools::scripts_dir().join("clients/python_pymemcache.py")).args([phase, &port.to_string()]);
    Ok(command)
}

fn start(althing: &Althing, members: usize) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(althing, members)?.with_ports(&["memcached"])?.started()?;
    cluster.wait_until_ready()?;
    Ok(cluster)
}

fn memccapable(port: u16) -> anyhow::Result<()> {
    let output =
        tools::run(Command::new(MEMCCAPABLE).args(["-h", "127.0.0.1", "-p", &port.to_string(), "-t", "60"]))?;
    let passed = output.matches("[pass]").count();
    ensure!(passed == MEMCCAPABLE_TESTS, "{output}");
    println!("memccapable passes {passed} of {MEMCCAPABLE_TESTS}");
    Ok(())
}

/// Its published source has the tests and their fixtures.
fn pymemcache_tests(python: &Path, port: u16, directory: &Path) -> anyhow::Result<()> {
    let in_directory = |program: &Path| {
        let mut command = Command::new(program);
        command.current_dir(directory);
        command
    };
    tools::run(in_directory(python).args([
        "-m",
        "pip",
        "download",
        "--quiet",
        "--no-deps",
        "--no-binary",
        "pymemcache",
        PYMEMCACHE,
    ]))?;
    tools::run(
        in_directory(Path::new("sh"))
            .args(["-c", "tar --extract --strip-components=1 --file pymemcache-*.tar.gz"]),
    )?;
    let output = tools::run(
        in_directory(python)
            .args([
                "-m",
                "pytest",
                "-q",
                "-o",
                "addopts=",
                "pymemcache/test/test_integration.py",
                "-m",
                "integration",
                "-k",
                "not tls",
            ])
            .args(["--server", "127.0.0.1", "--port", &port.to_string()]),
    )?;
    println!("pymemcache's integration tests: {}", output.lines().last().unwrap_or_default());
    Ok(())
}
