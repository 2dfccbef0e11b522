//! Checks that `cargo run`, `cargo test` and the harnesses share one development build.
//!
//! Cargo turns on the features that the selected packages ask for. Every selection includes `workspace-hack` and lies within the
//! workspace. So if these two give a library the same features, every selection does.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::command::{cargo_program, output};

const HACK: &str = "workspace-hack";

/// Packages that do not depend on [`HACK`]. Two are built only by name and with features of their own. The macro uses no library, and
/// would have all of them compiled again for the compiler.
const APART: [&str; 3] = ["proto-codegen", "stock-client", "sim-test-macro"];

/// A feature with one of these words in its name is for tests.
const TEST_WORDS: [&str; 6] = ["test", "tests", "testing", "mock", "fuzzing", "arbitrary"];

/// A package with its version, and the features that a selection gives it.
type Resolved = BTreeSet<(String, String)>;

/// Checks the manifests.
///
/// # Errors
/// Names each library that some command would compile again, and each feature for tests that the release would have.
pub fn check_features() -> anyhow::Result<()> {
    let server = resolve(&["--package", "althing", "--edges", "normal,build"])?;
    let least = resolve(&["--package", HACK, "--edges", "normal,build"])?;
    let most = resolve(&["--workspace", "--edges", "normal,build,dev"])?;
    let mut faults = feature_faults(&server, &least, &most);
    faults.extend(
        packages_without_hack()?.iter().map(|name| format!("{name} needs {HACK} as a dev-dependency")),
    );
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

/// Checks what Cargo really compiles, for which it builds every program.
///
/// # Errors
/// Names each file of the server's build that the tests or the harnesses do not reuse.
pub fn check_reuse() -> anyhow::Result<()> {
    let first = artifacts(&["build"])?;
    for command in [&["test", "--workspace", "--no-run"][..], &["build", "--workspace", "--bins"]] {
        let unused: Vec<String> = first.difference(&artifacts(command)?).cloned().collect();
        ensure!(unused.is_empty(), "`cargo {}` does not reuse\n{}", command.join(" "), unused.join("\n"));
    }
    println!("the tests and the harnesses reuse all {} files that `cargo run` compiles", first.len());
    Ok(())
}

fn feature_faults(server: &Resolved, least: &Resolved, most: &Resolved) -> Vec<String> {
    let mut faults = Vec::new();
    for resolved @ (package, features) in server {
        if !most.contains(resolved) {
            let wanted = most.iter().filter(|(other, _)| other == package).map(|(_, features)| features);
            let wanted: Vec<_> = wanted.collect();
            faults.push(format!(
                "{package} has [{features}] in the server, and {wanted:?} in the tests: unify them in {HACK}"
            ));
        } else if !features.is_empty() && !least.contains(resolved) {
            faults.push(format!("{HACK} must depend on {package} with the features [{features}]"));
        }
        if features.split([',', '-', '_']).any(|word| TEST_WORDS.contains(&word)) {
            faults.push(format!("the release would have a feature for tests: {package} [{features}]"));
        }
    }
    faults
}

fn resolve(selection: &[&str]) -> anyhow::Result<Resolved> {
    let tree = cargo(&[&["tree", "--prefix", "none", "--format", "{p}|{f}"], selection].concat())?;
    let resolved = parse_tree(&tree);
    ensure!(!resolved.is_empty(), "cargo tree listed no package");
    Ok(resolved)
}

fn parse_tree(tree: &str) -> Resolved {
    let lines = tree.lines().filter_map(|line| line.trim_end_matches(" (*)").rsplit_once('|'));
    lines.map(|(package, features)| (package.to_owned(), features.to_owned())).collect()
}

fn packages_without_hack() -> anyhow::Result<Vec<String>> {
    let metadata: Value = serde_json::from_str(&cargo(&["metadata", "--no-deps", "--format-version=1"])?)?;
    let mut names = Vec::new();
    for package in metadata["packages"].as_array().context("no packages")? {
        let name = package["name"].as_str().context("a package has no name")?;
        let has_hack = package["dependencies"].as_array().into_iter().flatten().any(|it| it["name"] == HACK);
        if !has_hack && name != HACK && !APART.contains(&name) {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

/// The files that a command compiles or finds compiled. Their names hold a hash of the features, the profile and the dependencies.
fn artifacts(command: &[&str]) -> anyhow::Result<BTreeSet<String>> {
    let mut files = BTreeSet::new();
    for line in
        cargo(&[command, &["--quiet", "--message-format", "json-render-diagnostics"]].concat())?.lines()
    {
        let message: Value = serde_json::from_str(line)?;
        let names = message["filenames"].as_array().into_iter().flatten();
        files.extend(names.filter_map(Value::as_str).map(str::to_owned));
    }
    ensure!(!files.is_empty(), "`cargo {}` listed no file", command.join(" "));
    Ok(files)
}

fn cargo(arguments: &[&str]) -> anyhow::Result<String> {
    output(Command::new(cargo_program()).args(arguments))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_features_pass_whatever_only_the_tests_use() {
        assert_eq!(
            faults("node v1|\nnix v1|net (*)", "nix v1|net", "node v1|\nnix v1|net\ninsta v1|json"),
            ""
        );
    }

    #[test]
    fn a_feature_that_only_the_tests_turn_on_is_named() {
        assert!(faults("nix v1|net", "nix v1|net", "nix v1|fs,net").contains(r#"["fs,net"] in the tests"#));
    }

    #[test]
    fn a_feature_that_one_crates_tests_would_lack_is_named() {
        assert!(faults("nix v1|fs,net", "nix v1|net", "nix v1|fs,net").contains("must depend on nix v1"));
    }

    #[test]
    fn a_feature_for_tests_may_not_be_unified_into_the_release() {
        let tree = "tokio v1|net,test-util";
        assert!(faults(tree, tree, tree).contains("a feature for tests: tokio v1"));
    }

    fn faults(server: &str, least: &str, most: &str) -> String {
        feature_faults(&parse_tree(server), &parse_tree(least), &parse_tree(most)).join("\n")
    }
}
