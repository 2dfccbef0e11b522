//! The same answers as real servers give: to generated input, and in Redis' own test suite. Each script starts its own member.

use std::process::Command;

use cluster::tools::Althing;

use super::clients::script;
use super::current::{self, run};
use super::programs;

/// For the gate.
pub(super) fn briefly(althing: &Althing) -> anyhow::Result<()> {
    generate(althing, "5", "3")?;
    run(python("followers.py", althing).env("REDIS74_SERVER", programs::redis_7_4()?).arg("--briefly"))
}

pub(super) fn at_length(althing: &Althing) -> anyhow::Result<()> {
    generate(althing, "300", "60")?;
    run(python("pushes.py", althing)
        .env("REDIS74_SERVER", programs::redis_7_4()?)
        .args(["--rounds", "200"]))?;
    ["redis", "valkey"].into_iter().try_for_each(|peer| {
        run(with_member(&mut current::python("differential.py")?, althing).args([peer, "--rounds", "125"]))
    })
}

pub(super) fn suite(althing: &Althing, only: &[String]) -> anyhow::Result<()> {
    let only = only.iter().flat_map(|file| ["--only", file]);
    run(python("suite.py", althing).arg(programs::source()?).args(only))
}

pub(super) fn followers(althing: &Althing) -> anyhow::Result<()> {
    let (redis, valkey) = (programs::redis_7_4()?, programs::valkey()?);
    let mut command = python("followers.py", althing);
    command.env("REDIS74_SERVER", redis).env("VALKEY_SERVER", valkey.join("valkey-server"));
    run(command.arg("--cli").arg(valkey.join("valkey-cli")))
}

/// Debian 12's Redis is 7.0, which cannot hold all that a keyspace can.
pub(super) fn fallback(althing: &Althing) -> anyhow::Result<()> {
    run(python("fallback.py", althing).env("OLD_SERVER", programs::server()?))?;
    run(python("restores.py", althing).env("OLD_SERVER", programs::server()?))
}

pub(super) fn introspection(althing: &Althing) -> anyhow::Result<()> {
    run(current::with_own_members(althing, "introspection.py")
        .env("REDIS74_SERVER", programs::redis_7_4()?)
        .env("VALKEY_SERVER", programs::valkey()?.join("valkey-server")))
}

pub(super) fn round_trip(althing: &Althing) -> anyhow::Result<()> {
    run(python("cut_over.py", althing).env("REDIS_SERVER", programs::server()?))?;
    run(python("round_trip.py", althing).arg(programs::valkey()?.join("valkey-server")))
}

fn generate(althing: &Althing, command_rounds: &str, acl_seconds: &str) -> anyhow::Result<()> {
    let redis = programs::redis_7_4()?;
    let mut commands = python("differential.py", althing);
    run(commands.env("REDIS74_SERVER", &redis).args(["redis74", "--rounds", command_rounds]))?;
    run(python("acl_fuzz.py", althing).args(["--seconds", acl_seconds, "--redis-server"]).arg(redis))
}

fn python(name: &str, althing: &Althing) -> Command {
    let mut command = Command::new("python3");
    with_member(command.arg("-B").arg(script(name)), althing);
    command
}

fn with_member<'a>(command: &'a mut Command, althing: &Althing) -> &'a mut Command {
    command.arg(&althing.binary).env("ETCD_CONSENSUS", althing.consensus.to_string())
}
