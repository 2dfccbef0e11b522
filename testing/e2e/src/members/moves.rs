//! Runs `moves/main.py` in namespaces of its own. It needs root.

use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let status = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--kill-child", "--mount-proc", "python3", "-B"])
        .arg(tools::scripts_dir().join("moves/main.py"))
        .arg(std::path::absolute(&althing.binary)?)
        .status()
        .context("unshare is needed")?;
    ensure!(status.success(), "`members moves`, which needs root, ended with {status}");
    Ok(())
}
