//! Imported configurations beside nginx. The scripts start a member and gateways of their own.

use std::process::Command;

use anyhow::ensure;
use cluster::tools::{self, Althing};

/// Numbers of random configurations. Their seeds are fixed, so a run fails only after a change.
pub(super) const SHORT: u32 = 6;
pub(super) const MEDIUM: u32 = 30;
pub(super) const LONG: u32 = 300;

/// Fails if the gateway admits a random request that nginx refuses, or differs in a way that the import has not named.
pub(super) fn search(althing: &Althing, sites: u32) -> anyhow::Result<()> {
    let report = tools::run(script("nginx_fuzz.py", althing)?.arg(format!("--sites={sites}")))?;
    println!("{}", report.trim_end());
    Ok(())
}

/// Gives each configuration in `clients/gateway/nginx` to nginx and, imported, to a gateway. Then compares how both treat backends.
pub(super) fn compare_examples(althing: &Althing) -> anyhow::Result<()> {
    let examples = tools::scripts_dir().join("clients/gateway/nginx");
    let report = tools::run(script("nginx_diff.py", althing)?.arg(examples))?;
    ensure!(
        report.lines().filter(|line| line.starts_with("refused")).count() == 1,
        "only one should be refused: {report}"
    );
    println!("{}", report.trim_end());
    for name in ["nginx_backends.py", "nginx_dead_backends.py"] {
        println!("{}", tools::run(&mut script(name, althing)?)?.trim_end());
    }
    Ok(())
}

fn script(name: &str, althing: &Althing) -> anyhow::Result<Command> {
    let runs = |program: &str, arg: &str| tools::run(Command::new(program).arg(arg)).is_ok();
    if !runs("nginx", "-v") || !runs("openssl", "version") || !runs("ip", "-V") {
        tools::install(&["nginx-light", "openssl", "iproute2"])?;
    }
    let mut python = Command::new("python3");
    python.arg("-B").arg(tools::scripts_dir().join("clients/gateway").join(name)).arg(&althing.binary);
    Ok(python)
}
