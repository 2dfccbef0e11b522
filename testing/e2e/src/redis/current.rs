//! Beside Redis 8 and Valkey 9: moving in from them, and costs.

use std::path::PathBuf;
use std::process::Command;

use anyhow::ensure;
use cluster::tools::{self, Althing};

use super::clients::{NODE_PACKAGES, script};
use super::members::{self, SECOND};

pub(super) fn moving(althing: &Althing) -> anyhow::Result<()> {
    super::programs::tool("redis-cli")?;
    let (node_modules, cluster) = (tools::node_modules_with(&NODE_PACKAGES)?, members::start(althing, 1)?);
    members::create_second(&cluster, "--shards 3")?;
    let ports = ["redis", SECOND].map(|keyspace| cluster.port(keyspace, 0).to_string());
    run(python("moving.py")?
        .env("NODE_PATH", node_modules.join("node_modules"))
        .arg(&althing.binary)
        .arg(cluster.endpoints())
        .args(ports))?;
    run(python("live_move.py")?
        .env("REDIS6_SERVER", redis6()?)
        .env("REDIS7_SERVER", super::programs::server()?)
        .arg(&althing.binary)
        .args([cluster.endpoints(), cluster.port("redis", 0).to_string()])
        .args(["redis6", "redis7", "valkey"]))
}

pub(super) fn imports(althing: &Althing, name: &str, args: &[&str]) -> anyhow::Result<()> {
    run(with_own_members(althing, name)
        .env("REDIS6_SERVER", redis6()?)
        .env("REDIS8_SERVER", redis8()?)
        .env("REDIS_SERVER", super::programs::server()?)
        .env("VALKEY_SERVER", super::programs::valkey()?.join("valkey-server"))
        .args(args))
}

pub(super) fn acl(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 1)?;
    run(Command::new("python3")
        .arg("-B")
        .arg(script("acl.py"))
        .arg(&althing.binary)
        .args([cluster.endpoints(), cluster.port("redis", 0).to_string()]))
}

/// Prints every figure before it fails for one.
pub(super) fn costs(althing: &Althing) -> anyhow::Result<()> {
    let examples = ["strings", "sessions", "hashes", "sorted-sets", "stream-entries"].map(str::to_owned);
    let collections = ["lists", "sets", "hashes", "sorted-sets", "streams"]
        .into_iter()
        .flat_map(|name| [5, 400, 100_000].map(|length| format!("{name}-of-{length}")));
    let kinds = examples.into_iter().chain(collections);
    let memory = Vec::from_iter(kinds.map(|kind| run_on_new_member(althing, "costs.py", &[&kind])));
    let import = run(python("import_costs.py")?.arg(&althing.binary));
    run_on_new_member(althing, "costs.py", &["cpu"])?;
    import?;
    memory.into_iter().collect()
}

pub(super) fn stalls(althing: &Althing) -> anyhow::Result<()> {
    run_on_new_member(althing, "stalls.py", &[])
}

pub(super) fn large_values(althing: &Althing) -> anyhow::Result<()> {
    let valkey = super::programs::valkey()?.join("valkey-server");
    run(with_own_members(althing, "large_values.py").env("VALKEY_SERVER", valkey))
}

/// A script that starts the members that it needs.
pub(super) fn with_own_members(althing: &Althing, name: &str) -> Command {
    let mut command = Command::new("python3");
    command.arg("-B").arg(script(name)).arg(&althing.binary);
    command
}

fn redis6() -> anyhow::Result<PathBuf> {
    Ok(tools::conda_programs("redis6", &["redis-server=6.2"])?.join("redis-server"))
}

pub(super) fn redis8() -> anyhow::Result<PathBuf> {
    Ok(tools::conda_programs("redis8", &["redis-server=8.8"])?.join("redis-server"))
}

fn run_on_new_member(althing: &Althing, name: &str, args: &[&str]) -> anyhow::Result<()> {
    let cluster = members::start(althing, 1)?;
    run(python(name)?.arg(cluster.port("redis", 0).to_string()).args(args))
}

pub(super) fn python(name: &str) -> anyhow::Result<Command> {
    let mut command = Command::new("python3");
    command.env("REDIS_SERVER", redis8()?);
    command.env("VALKEY_SERVER", super::programs::valkey()?.join("valkey-server"));
    command.arg("-B").arg(script(name));
    Ok(command)
}

pub(super) fn run(command: &mut Command) -> anyhow::Result<()> {
    ensure!(command.status()?.success(), "{command:?} failed");
    Ok(())
}
