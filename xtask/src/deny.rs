//! `cargo deny`, on what we depend on.

use std::process::Command;

use crate::{command, needs};

/// # Errors
/// A licence, a source or a duplicate is against `deny.toml`.
pub fn policy() -> anyhow::Result<()> {
    check(&["bans", "licenses", "sources"])
}

/// # Errors
/// A library has a known vulnerability.
pub fn advisories() -> anyhow::Result<()> {
    check(&["advisories"])
}

fn check(topics: &[&str]) -> anyhow::Result<()> {
    command::run(Command::new(needs::program("cargo-deny")).arg("check").args(topics))
}
