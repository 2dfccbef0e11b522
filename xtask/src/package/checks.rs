//! The checks that try a release's files where users put them.

use std::process::Command;

use anyhow::Context;

use super::{LinuxPackages, Packages, image, notices};
use crate::builds::{ALTHING, DIST, E2E};
use crate::command::run;
use crate::{needs, released};

/// Checks the workflows that test the code and publish the files.
///
/// # Errors
/// actionlint finds a fault.
pub fn workflow() -> anyhow::Result<()> {
    run(&mut Command::new(needs::program("actionlint")))
}

/// Generates the licence notices, which needs no build.
///
/// # Errors
/// A library has no notice.
pub fn licence_notices() -> anyhow::Result<()> {
    notices::write(tempfile::tempdir()?.path())
}

/// Unpacks the packages outside the checkout, and checks their licence notices. Then runs Patroni and the tarball's own copy of the
/// tutorial on the tarball's binary.
///
/// # Errors
/// A check fails.
pub fn tarball() -> anyhow::Result<()> {
    let Packages { tarball, linux } = super::run(Some(DIST.path()))?;
    let dir = tempfile::tempdir()?;
    run(Command::new("tar").arg("-xf").arg(tarball).args(["--strip-components=1", "-C"]).arg(dir.path()))?;
    notices::check(&dir.path().join(notices::PLACE)).context("in the tarball")?;
    linux.iter().try_for_each(check_notices)?;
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
    run(script("unit.py").arg(linux_packages()?.deb))
}

/// Checks what the Helm chart renders, how its pods are scheduled, and upgrades from released charts.
///
/// # Errors
/// A check fails.
pub fn helm() -> anyhow::Result<()> {
    run(script("render.py").arg(ALTHING.path()).args(["--released", released::LATEST]))
}

/// Runs the Helm chart and the image on a real kubelet.
///
/// # Errors
/// A check fails.
pub fn kubelet() -> anyhow::Result<()> {
    let packages = linux_packages()?;
    run(script("chart.py").args([packages.deb, packages.image]))
}

fn linux_packages() -> anyhow::Result<LinuxPackages> {
    super::run(Some(DIST.path()))?.linux.context("this check needs Linux")
}

fn check_notices(packages: &LinuxPackages) -> anyhow::Result<()> {
    let of_deb = tempfile::tempdir()?;
    run(Command::new("dpkg-deb").arg("--extract").arg(&packages.deb).arg(of_deb.path()))?;
    notices::check(&of_deb.path().join("usr").join(notices::PLACE)).context("in the .deb")?;
    let of_image = tempfile::tempdir()?;
    image::unpack(&packages.image, of_image.path())?;
    notices::check(&of_image.path().join("usr").join(notices::PLACE)).context("in the image")
}

fn script(name: &str) -> Command {
    let mut command = Command::new("/usr/bin/python3");
    command.arg("-B").arg(format!("testing/e2e/packages/{name}"));
    command
}
