//! The fingerprint of the code that a row guards. A result counts only while that fingerprint stays the same.

use std::collections::BTreeSet;
use std::io::{Seek, Write};
use std::process::Command;

use anyhow::{Context, ensure};
use sha2::{Digest, Sha256};

use super::row::{Guard, Row};
use crate::command::output;
use crate::workspace;

/// Enough to make an accidental match unlikely, and few enough to read in a diff.
const FINGERPRINT_BYTES: usize = 8;

/// The regular files of the checkout, or of a commit.
pub struct Code(Vec<File>);

struct File {
    /// Relative to the root.
    path: String,
    /// Git's hash of the content, so that a commit and a checkout of it compare equal.
    blob: String,
    crates: BTreeSet<String>,
}

impl Code {
    /// The working tree, with its uncommitted changes.
    ///
    /// # Errors
    /// Git or Cargo fails.
    pub fn checked_out() -> anyhow::Result<Code> {
        let paths = workspace::files()?;
        let mut list = tempfile::tempfile()?;
        paths.iter().try_for_each(|path| writeln!(list, "{path}"))?;
        list.rewind()?;
        let hashes = output(Command::new("git").args(["hash-object", "--stdin-paths"]).stdin(list))?;
        ensure!(hashes.lines().count() == paths.len(), "git has not hashed each of {} files", paths.len());
        Code::of(paths.into_iter().zip(hashes.lines().map(str::to_owned)).collect())
    }

    /// # Errors
    /// The repository lacks the commit.
    pub fn at(commit: &str) -> anyhow::Result<Code> {
        let listed = output(Command::new("git").args(["ls-tree", "-r", "-z", commit]))?;
        let mut files = Vec::new();
        // A regular file's mode begins with 100. The working tree's list has no links either.
        for line in listed.split_terminator('\0').filter(|line| line.starts_with("100")) {
            let (fields, path) = line.split_once('\t').context("git ls-tree printed no path")?;
            let (_, blob) = fields.rsplit_once(' ').context("git ls-tree printed no hash")?;
            files.push((path.to_owned(), blob.to_owned()));
        }
        Code::of(files)
    }

    /// What is tested if the programs were built from `built`, and the scripts and pages that they read are those of `self`.
    pub fn with_programs_of(self, built: Code) -> Code {
        let is_compiled = |file: &File| {
            file.path.starts_with("crates/")
                || [".rs", ".toml", ".lock"].iter().any(|it| file.path.ends_with(it))
        };
        let mut files: Vec<File> = built.0.into_iter().filter(is_compiled).collect();
        files.extend(self.0.into_iter().filter(|file| !is_compiled(file)));
        files.sort_by(|a, b| a.path.cmp(&b.path));
        Code(files)
    }

    /// From paths and the hashes of their contents.
    pub(super) fn of(mut files: Vec<(String, String)>) -> anyhow::Result<Code> {
        let workspace = workspace::crates()?;
        files.sort();
        let file = |(path, blob): (String, String)| {
            let crates = workspace::built_from(&workspace, &path);
            File { path, blob, crates }
        };
        Ok(Code(files.into_iter().map(file).collect()))
    }

    /// A hash of the names and contents of all files that `row` guards.
    pub fn fingerprint(&self, row: &Row) -> String {
        let names = row.all_guards();
        let guards: Vec<Guard<'_>> = names.iter().map(|name| Guard::parse(name)).collect();
        let mut hash = Sha256::new();
        for file in &self.0 {
            if guards.iter().any(|guard| guard.covers(&file.path, &file.crates)) {
                hash.update(format!("{}\0{}\0", file.path, file.blob));
            }
        }
        hash.finalize().iter().take(FINGERPRINT_BYTES).map(|byte| format!("{byte:02x}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::row::full;

    #[test]
    fn given_programs_test_the_sources_of_their_commit_with_the_scripts_of_the_checkout() {
        let row = full("new", 1).guards("raft ops/helm");
        let code = |source: &str, script: &str| {
            let files = [("crates/consensus/raft/src/lib.rs", source), ("ops/helm/values.yaml", script)];
            Code::of(files.map(|(path, blob)| (path.to_owned(), blob.to_owned())).into()).unwrap()
        };
        let tested = code("new", "new").with_programs_of(code("old", "old"));
        assert_eq!(tested.fingerprint(&row), code("old", "new").fingerprint(&row));
    }

    #[test]
    fn a_fingerprint_changes_with_the_guarded_code_and_with_nothing_else() {
        let row = full("new", 1).runs("$e2e lock-queues").guards("raft ops/helm");
        let fingerprint = |edited: &str| {
            let mut files = vec![("crates/consensus/raft/src/election.rs".to_owned(), "a".to_owned())];
            files.retain(|(path, _)| path != edited);
            files.push((edited.to_owned(), "b".to_owned()));
            Code::of(files).unwrap().fingerprint(&row)
        };
        let unchanged = fingerprint("README.md");
        for unguarded in ["crates/consensus/zab/src/lib.rs", "ops/helm-notes.txt", "reliability/results.json"]
        {
            assert_eq!(fingerprint(unguarded), unchanged, "{unguarded}");
        }
        for guarded in [
            "crates/consensus/raft/src/election.rs",
            "crates/consensus/raft/src/new.rs",
            "ops/helm/values.yaml",
            "testing/e2e/src/lock_queues.rs",
            "Cargo.lock",
        ] {
            assert_ne!(fingerprint(guarded), unchanged, "{guarded}");
        }
    }
}
