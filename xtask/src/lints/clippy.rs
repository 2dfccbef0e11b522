//! Runs clippy on every target of the workspace.
//!
//! `cargo clippy` type-checks all crates and libraries again, apart from their build. To save that time, `.ci/run` compiles our crates
//! with `clippy-driver`. Cargo keeps each crate's warnings, and repeats them whenever it finds the crate compiled.

use std::collections::BTreeSet;
use std::env;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::command::{cargo, cargo_program, prepare};

/// The features of the programs that `cargo test` leaves out.
const TOOL_FEATURES: &str = "--features=stock-client/etcd-client,proto-codegen/generate";
const FUZZER_FEATURES: &str = "--features=fuzz/libfuzzer";

/// Together, these compile every target. With all features in one command, Cargo would compile most of the server again.
const BUILDS: [&[&str]; 4] = [
    &["build", "--lib", "--bins", "--tests", "--examples"],
    &["build", "--bin=stock-client", "--test=generated", TOOL_FEATURES],
    &["test", "--no-run", "--bin=stock-client", TOOL_FEATURES],
    &["test", "--no-run", "--bin=libfuzzer", FUZZER_FEATURES],
];

/// # Errors
/// Clippy or the compiler warns.
pub fn check() -> anyhow::Result<()> {
    // Cargo keeps what a wrapper compiles apart from what plain rustc compiles, so no crate is reused without being linted.
    if env::var_os("RUSTC_WORKSPACE_WRAPPER").is_some_and(|wrapper| wrapper == "clippy-driver") {
        BUILDS.into_iter().try_for_each(build_without_warnings)
    } else {
        cargo(&["clippy", "--workspace", "--all-targets", TOOL_FEATURES, FUZZER_FEATURES, "--", "-Dwarnings"])
    }
}

fn build_without_warnings(arguments: &[&str]) -> anyhow::Result<()> {
    let mut cargo = Command::new(cargo_program());
    cargo.args(arguments).args(["--workspace", "--message-format=json"]).stderr(Stdio::inherit());
    let output = prepare(&mut cargo).output().context("cannot start cargo")?;
    let diagnostics = diagnostics(&output.stdout)?;
    diagnostics.iter().for_each(|text| eprint!("{text}"));
    ensure!(output.status.success(), "cargo {} ended with {}", arguments.join(" "), output.status);
    ensure!(diagnostics.is_empty(), "warnings from clippy: {}", diagnostics.len());
    Ok(())
}

/// The warnings and errors among Cargo's messages. A library and its unit tests report the same ones.
fn diagnostics(messages: &[u8]) -> anyhow::Result<BTreeSet<String>> {
    let mut diagnostics = BTreeSet::new();
    for message in serde_json::Deserializer::from_slice(messages).into_iter::<Value>() {
        let message = message.context("cannot read Cargo's messages")?;
        if message["reason"] == "compiler-message" {
            let text = message["message"]["rendered"].as_str().context("a diagnostic has no text")?;
            diagnostics.insert(text.to_owned());
        }
    }
    Ok(diagnostics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_build_that_succeeds_reports_each_warning_once() {
        let messages = br#"
            {"reason": "compiler-message", "message": {"rendered": "warning: used `unwrap()`"}}
            {"reason": "compiler-artifact", "fresh": true}
            {"reason": "compiler-message", "message": {"rendered": "warning: used `unwrap()`"}}
            {"reason": "build-finished", "success": true}"#;
        assert_eq!(Vec::from_iter(diagnostics(messages).unwrap()), ["warning: used `unwrap()`"]);
    }
}
