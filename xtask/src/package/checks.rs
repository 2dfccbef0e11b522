//! The parts of `cargo xtask full` that try a release's files where users put them.

use std::process::Command;

use anyhow::Context;

use crate::command::{run, target_dir};
use crate::{debian, released};

/// Checks the workflow that publishes the files.
///
/// # Errors
/// actionlint cannot be installed, or finds a fault.
pub fn workflow() -> anyhow::Result<()> {
    debian::provide("shellcheck", "shellcheck")?;
    let prefix = target_dir().join("tools/actionlint");
    let actionlint = prefix.join("bin/actionlint");
    if !actionlint.is_file() {
        let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", "--no-deps", "--prefix"];
        run(Command::new("micromamba").args(create).arg(&prefix).arg("actionlint"))
            .context("micromamba is needed: see https://mamba.readthedocs.io")?;
    }
    run(&mut Command::new(actionlint))
}

/// Installs the Debian package on a machine made of namespaces, and runs its unit under systemd.
///
/// # Errors
/// A check fails.
pub fn systemd() -> anyhow::Result<()> {
    debian::install(&["python3", "iproute2", "openssl", "systemd"])?;
    run(script("unit.py").arg(super::run(None)?.deb))
}

/// Runs the Helm chart and the image on a real kubelet.
///
/// # Errors
/// A check fails.
pub fn kubelet() -> anyhow::Result<()> {
    debian::install(&["python3", "iproute2", "openssl", "nftables"])?;
    let packages = super::run(None)?;
    run(script("chart.py").args([packages.deb, packages.image]).args(["--released", released::LATEST]))
}

fn script(name: &str) -> Command {
    let mut command = Command::new("/usr/bin/python3");
    command.arg("-B").arg(format!("testing/e2e/packages/{name}"));
    command
}
