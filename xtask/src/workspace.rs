//! The files and crates of the checkout.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde::{Deserialize, Deserializer};

use crate::command::{cargo_program, output, root, run};

/// A member of the workspace.
#[derive(Deserialize)]
pub struct Crate {
    pub name: String,
    /// Its manifest's folder, relative to the root.
    #[serde(rename = "manifest_path", deserialize_with = "folder_of_manifest")]
    dir: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    kind: Option<String>,
}

impl Crate {
    /// Its folder, relative to the root.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}

fn folder_of_manifest<'de, D: Deserializer<'de>>(input: D) -> Result<PathBuf, D::Error> {
    let dir = PathBuf::deserialize(input)?.with_file_name("");
    Ok(dir.strip_prefix(root()).unwrap_or(&dir).to_owned())
}

/// # Errors
/// Cargo cannot read the manifests.
pub fn crates() -> anyhow::Result<Vec<Crate>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Crate>,
    }
    let json = output(Command::new(cargo_program()).args(["metadata", "--no-deps", "--format-version=1"]))?;
    Ok(serde_json::from_str::<Metadata>(&json)?.packages)
}

/// The innermost crate whose folder has this file.
pub fn owner<'a>(crates: &'a [Crate], file: &str) -> Option<&'a Crate> {
    crates.iter().filter(|it| Path::new(file).starts_with(it.dir())).max_by_key(|it| it.dir())
}

/// The crates that an edit of this file changes: its owner, or all that share it.
pub fn built_from(crates: &[Crate], file: &str) -> BTreeSet<String> {
    if let Some(owner) = owner(crates, file) {
        return BTreeSet::from([owner.name.clone()]);
    }
    if ![".rs", "Cargo.toml", "Cargo.lock", ".cargo/config.toml"].iter().any(|it| file.ends_with(it)) {
        return BTreeSet::new();
    }
    // The crates below its folder share it.
    let folder = Path::new(file.trim_start_matches(".cargo/")).with_file_name("");
    crates.iter().filter(|it| it.dir().starts_with(&folder)).map(|it| it.name.clone()).collect()
}

/// These crates, and all whose code or tests are compiled with one of them.
pub fn with_users(crates: &[Crate], mut names: BTreeSet<String>) -> BTreeSet<String> {
    let new_users = |names: &BTreeSet<String>, of_tests: bool| -> Vec<String> {
        let is_used =
            |it: &Dependency| names.contains(&it.name) && (it.kind.as_deref() == Some("dev")) == of_tests;
        let users =
            crates.iter().filter(|it| !names.contains(&it.name) && it.dependencies.iter().any(is_used));
        users.map(|it| it.name.clone()).collect()
    };
    loop {
        let users = new_users(&names, false);
        if users.is_empty() {
            names.extend(new_users(&names, true));
            return names;
        }
        names.extend(users);
    }
}

/// All regular files that Git does not ignore, relative to the root. The checkout need not be a repository.
///
/// # Errors
/// Git fails.
pub fn files() -> anyhow::Result<Vec<String>> {
    let mut git = Command::new("git");
    let empty = tempfile::tempdir()?;
    if !root().join(".git").exists() {
        run(Command::new("git").args(["init", "--quiet", "--bare"]).arg(empty.path()))?;
        git.arg("--git-dir").arg(empty.path()).args(["--work-tree", "."]);
    }
    let listed = output(git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
    let is_regular = |file: &&str| root().join(file).symlink_metadata().is_ok_and(|it| it.is_file());
    Ok(listed.split_terminator('\0').filter(is_regular).map(str::to_owned).collect())
}
