//! The checks that try a release's files where users put them.

use std::process::Command;

use crate::builds::{DIST, E2E};
use crate::command::run;
use crate::{needs, released};

/// Checks the workflow that publishes the files.
///
/// # Errors
/// actionlint finds a fault.
pub fn workflow() -> anyhow::Result<()> {
    run(&mut Command::new(needs::program("actionlint")))
}

/// Unpacks the tarball outside the checkout, and runs Patroni and its own copy of the tutorial on it.
///
/// # Errors
/// A check fails.
pub fn tarball() -> anyhow::Result<()> {
    let tarball = super::run(Some(DIST.path()))?.tarball;
    let dir = tempfile::tempdir()?;
    run(Command::new("tar").arg("-xf").arg(tarball).args(["--strip-components=1", "-C"]).arg(dir.path()))?;
    let althing = dir.path().join("bin/althing");
    run(Command::new(E2E.path()).args(["patroni", "--althing"]).arg(&althing))?;
    let docs = dir.path().join("share/doc/althing/docs");
    run(Command::new(E2E.path())
        .args(["manual", "start.md", "--althing"])
        .arg(&althing)
        .arg("--docs")
        .arg(docs))
}

/// Installs the Debian package on a machine made of namespaces, and runs its unit under systemd.
///
/// # Errors
/// A check fails.
pub fn systemd() -> anyhow::Result<()> {
    run(script("unit.py").arg(super::run(Some(DIST.path()))?.deb))
}

/// Runs the Helm chart and the image on a real kubelet.
///
/// # Errors
/// A check fails.
pub fn kubelet() -> anyhow::Result<()> {
    let packages = super::run(Some(DIST.path()))?;
    run(script("chart.py").args([packages.deb, packages.image]).args(["--released", released::PREVIOUS]))
}

fn script(name: &str) -> Command {
    let mut command = Command::new("/usr/bin/python3");
    command.arg("-B").arg(format!("testing/e2e/packages/{name}"));
    command
}
