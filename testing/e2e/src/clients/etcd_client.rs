//! The Rust crate `etcd-client`: the tests that its authors publish with it, unchanged but for the addresses in them.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::within;
use cluster::{Cluster, free_ports};

use super::etcdctl;

const VERSION: &str = "0.21.1";
const SCRIPT: &str = "rust_etcd_client";

/// The tests wait for a token to expire.
const FLAGS: [&str; 2] = ["--auth-token-ttl", "2"];

/// They enable authentication by themselves, and take for granted that this user exists.
const ROOT: &[&str] = &["user add root:rootpwd", "user grant-role root root"];

/// Has a cluster of one: with more members it expects a header that etcd does not send either.
const MOVES_LEADER: &str = "test_move_leader";

/// Adds a member, and expects somebody to start it.
const CHANGES_MEMBERS: &str = "test_cluster";

const ADDED_LIMIT: Duration = Duration::from_secs(60);

/// Builds the script of ours that uses the crate.
///
/// # Errors
/// If it cannot be built.
pub fn script() -> anyhow::Result<PathBuf> {
    let source = source()?;
    tools::run(cargo(&source, "build").args(["--example", SCRIPT]))?;
    Ok(source.join("target").join("debug").join("examples").join(SCRIPT))
}

/// Runs its tests and prints their names.
///
/// # Errors
/// If one fails, or cannot be built.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    println!("Rust, etcd-client {VERSION}, its own tests:");
    let source = source()?;
    let mut ports = free_ports(althing.nodes() + 1)?;
    let joiner = ports.pop().context("there are ports for one more")?;
    point_at(&source, ports[0].0, joiner.1)?;
    tools::run(tests(&source).arg("--no-run"))?;

    let mut cluster = serving(althing, &ports)?;
    print_tests(&tools::run(tests(&source).args(["--", "--skip", MOVES_LEADER]))?);
    if althing.consensus.capabilities().reconfigure.is_empty() {
        println!("left out: {CHANGES_MEMBERS}, {MOVES_LEADER}: not offered by {}", althing.consensus);
        return Ok(());
    }
    let adding = tests(&source)
        .args(["--", "--ignored", "--exact", CHANGES_MEMBERS])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    start_when_added(&mut cluster, joiner)?;
    let output = adding.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{CHANGES_MEMBERS} fails:\n{printed}");
    print_tests(&printed);

    drop(cluster);
    let _alone = serving(althing, &ports[..1])?;
    print_tests(&tools::run(tests(&source).args(["--", "--exact", MOVES_LEADER]))?);
    Ok(())
}

/// What was published, with our script as one more example of its use.
fn source() -> anyhow::Result<PathBuf> {
    let source = tools::crate_source("etcd-client", VERSION)?;
    let script = tools::scripts_dir().join("clients").join(SCRIPT).with_extension("rs");
    let mut manifest = File::options().append(true).open(source.join("Cargo.toml"))?;
    writeln!(manifest, "\n[[example]]\nname = {SCRIPT:?}\npath = {script:?}")?;
    Ok(source)
}

fn serving(althing: &Althing, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan_at(althing, ports)?.with_flags(&FLAGS.map(str::to_owned)).started()?;
    ROOT.iter().try_for_each(|line| etcdctl(&cluster, None, line).map(drop))?;
    Ok(cluster)
}

/// Puts our addresses in the place of those that stand in the tests.
fn point_at(source: &Path, client_port: u16, joiner_port: u16) -> anyhow::Result<()> {
    for (file, theirs, ours) in [
        ("testing.rs", "localhost:2379", format!("127.0.0.1:{client_port}")),
        ("client.rs", "http://node4:2380", format!("http://127.0.0.1:{joiner_port}")),
    ] {
        let path = source.join("tests").join(file);
        let text = fs::read_to_string(&path)?;
        ensure!(text.contains(theirs), "{} does not speak to {theirs} any more", path.display());
        fs::write(&path, text.replace(theirs, &ours))?;
    }
    Ok(())
}

fn tests(source: &Path) -> Command {
    let mut cargo = cargo(source, "test");
    cargo.args(["--tests", "--no-fail-fast"]);
    cargo
}

fn cargo(source: &Path, what: &str) -> Command {
    let mut cargo = Command::new("cargo");
    // Nobody looks at these programs with a debugger.
    cargo.current_dir(source).env("CARGO_PROFILE_DEV_DEBUG", "0");
    cargo.args([what, "--locked", "--features", "tls"]);
    cargo
}

fn print_tests(output: &str) {
    output.lines().filter(|line| line.ends_with("... ok")).for_each(|line| println!("{line}"));
}

/// Waits until a test has added a member that is to live at `ports`, and starts it.
fn start_when_added(cluster: &mut Cluster, ports: (u16, u16)) -> anyhow::Result<()> {
    let url = format!("http://127.0.0.1:{}", ports.1);
    within(ADDED_LIMIT, &format!("{CHANGES_MEMBERS} adds a member"), || {
        Ok(etcdctl(cluster, None, "member list")?.contains(&url).then_some(()))
    })?;
    let joiner = cluster.plan_joiner(ports)?;
    cluster.spawn(joiner)
}
