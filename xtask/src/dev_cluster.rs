//! A three-member `althing dev` cluster for the duration of a task.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context;

use crate::command::run;

/// The first member's client port; not the default, which a developer's own cluster may use.
const BASE_PORT: &str = "4379";

/// The line with which `althing dev` prints its endpoints once all members serve.
const ENDPOINTS: &str = "export ALTHING_ENDPOINTS=";

/// Starts a cluster in `data`, passes its endpoints to `task`, stops the cluster and removes `data`.
///
/// # Errors
/// The cluster does not start, or `task` fails.
pub fn with<T>(
    althing: &Path,
    data: &Path,
    task: impl FnOnce(&str) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let mut dev = Command::new(althing);
    dev.args(["dev", "--nodes", "3", "--base-port", BASE_PORT, "--data-dir"]).arg(data);
    let mut dev = dev.stdout(Stdio::piped()).spawn()?;
    let result = endpoints(&mut dev).and_then(|endpoints| task(&endpoints));
    // SIGTERM, not SIGKILL: an instrumented build writes its profile when it exits.
    run(Command::new("kill").arg(dev.id().to_string()))?;
    dev.wait()?;
    let removed = fs::remove_dir_all(data).context("cannot remove the cluster's data");
    result.and_then(|value| removed.map(|()| value))
}

fn endpoints(dev: &mut Child) -> anyhow::Result<String> {
    let stdout = dev.stdout.as_mut().context("the output of `althing dev` is not captured")?;
    let mut lines = BufReader::new(stdout).lines().map_while(Result::ok);
    let found = lines.find_map(|line| line.trim().strip_prefix(ENDPOINTS).map(str::to_owned));
    found.context("`althing dev` exited before its members served")
}
