//! `cargo xtask book`: checks the manual's links, and builds it with mdBook into `target/book/`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{self, root, target_dir};
use crate::docs::files;
use crate::links::Page;
use crate::needs;

/// Checks the links, and builds the book.
///
/// # Errors
/// As [`check`], or mdBook is missing or fails.
pub fn build() -> anyhow::Result<()> {
    check()?;
    command::run(
        Command::new(needs::program("mdbook"))
            .args(["build", "docs", "--dest-dir"])
            .arg(target_dir().join("book")),
    )
}

/// Checks the links of the manual, the benchmarks' pages and those in the repository's root.
///
/// # Errors
/// A link is broken, or the table of contents lacks a page.
pub fn check() -> anyhow::Result<()> {
    let faults = faults(&root().canonicalize()?)?;
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

fn faults(root: &Path) -> anyhow::Result<Vec<String>> {
    let (pages, docs) = (pages(root)?, root.join("docs"));
    let summary = docs.join("SUMMARY.md");
    let listed = &pages.get(&summary).context("docs/SUMMARY.md is missing")?.links;
    let mut faults = Vec::new();
    for (path, page) in &pages {
        let (name, in_book) = (path.strip_prefix(root)?.display(), path.starts_with(&docs));
        if in_book && *path != summary && !listed.iter().any(|link| docs.join(link) == *path) {
            faults.push(format!("{name} is not in docs/SUMMARY.md"));
        }
        for link in &page.links {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { path.clone() } else { path.with_file_name(file) };
            let lacks_anchor = |page: &Page| !anchor.is_empty() && !page.anchors.contains(anchor);
            let fault = match target.canonicalize() {
                Err(_) => "no such file",
                Ok(target) if in_book && (!target.starts_with(&docs) || target.is_dir()) => {
                    "not a file of the book"
                }
                Ok(target) if pages.get(&target).is_some_and(lacks_anchor) => "no such heading",
                Ok(_) => continue,
            };
            faults.push(format!("{name}: {link}: {fault}"));
        }
    }
    Ok(faults)
}

fn pages(root: &Path) -> anyhow::Result<BTreeMap<PathBuf, Page>> {
    let mut paths = [files(&root.join("docs"), "md")?, files(&root.join("bench"), "md")?].concat();
    let beside = fs::read_dir(root)?.flatten().map(|entry| entry.path());
    paths.extend(beside.filter(|path| path.extension().is_some_and(|extension| extension == "md")));
    paths.into_iter().map(|path| Ok((path.clone(), Page::parse(&fs::read_to_string(path)?)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_broken_link_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        fs::create_dir(root.join("docs")).unwrap();
        for (name, text) in [
            ("README.md", "[good](docs/a.md#title) [good](docs) [bad](docs/c.md)"),
            ("docs/SUMMARY.md", "- [A](a.md)"),
            ("docs/a.md", "# Title\n[good](#title) [bad](b.md#title) [bad](../README.md)"),
            ("docs/b.md", "# Other"),
        ] {
            fs::write(root.join(name), text).unwrap();
        }
        let expected = [
            "README.md: docs/c.md: no such file",
            "docs/a.md: b.md#title: no such heading",
            "docs/a.md: ../README.md: not a file of the book",
            "docs/b.md is not in docs/SUMMARY.md",
        ];
        assert_eq!(faults(&root).unwrap(), expected);
    }
}
