//! `cargo deny`, on what the server and the Rust client library depend on.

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
    let deny = || Command::new(needs::program("cargo-deny"));
    command::run(deny().arg("check").args(topics))?;
    // This workspace finds the same `deny.toml` above it, and uses only some of the licences there.
    command::run(
        deny()
            .args(["--manifest-path=clients/rust/Cargo.toml", "--workspace", "--all-features", "check"])
            .args(["--allow=license-not-encountered", "--allow=license-exception-not-encountered"])
            .args(topics),
    )
}
