//! Proves the comparison with nginx: it must find each bug that can be planted in the gateway's guards and headers.

use std::process::Command;

use anyhow::ensure;

use crate::builds::PLANTED_SERVER;
use crate::command;

const BUGS: [&str; 7] = [
    "rewrite-decodes-twice",
    "host-may-be-empty",
    "ipv4-site-takes-ipv6",
    "refused-name-is-inherited",
    "line-feed-passes-dollar",
    "underscore-header-is-missed",
    "odd-header-names-pass",
];

/// It admits nothing, so only the whole comparison finds it.
const SPELLING_BUG: &str = "header-names-lose-case";

/// The script prints this before the arguments that repeat a finding. A crash does not.
const FINDING: &str = "; repeat it with ";

/// # Errors
/// A bug is not found, or what was found also happens without it.
pub fn check() -> anyhow::Result<()> {
    let mut missed = Vec::new();
    for bug in BUGS.into_iter().chain([SPELLING_BUG]) {
        println!("── {bug}");
        let mut planted = search(bug);
        planted.env("ALTHING_PLANT", bug);
        let output = command::tee(planted)?.output;
        match output.lines().find_map(|line| line.split_once(FINDING)) {
            Some((_, again)) => command::run(search(bug).args(again.split(' ')))?,
            None => missed.push(bug),
        }
    }
    ensure!(missed.is_empty(), "the search did not find {}", missed.join(", "));
    Ok(())
}

fn search(bug: &str) -> Command {
    let mut python = Command::new("python3");
    python
        .args(["-B", "testing/e2e/clients/gateway/nginx_fuzz.py"])
        .args((bug != SPELLING_BUG).then_some("--guards-only"))
        .arg(PLANTED_SERVER.path());
    python
}
