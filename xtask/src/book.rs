//! `cargo xtask book`: checks the links of the two books in `docs/`, and builds them with mdBook.
//!
//! The users' manual goes to `target/book/`, and the contributors' book to `target/book/contributors/`. A link between the books is
//! an ordinary relative link, as a Git host needs it. It works in the built books because each redirects the other's pages.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{self, root, target_dir};
use crate::docs::files;
use crate::links::Page;
use crate::needs;

/// The folder of the contributors' book inside the built manual.
const CONTRIBUTORS_OUTPUT: &str = "contributors/";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Book {
    Manual,
    Contributors,
}

impl Book {
    /// In the order of building: mdBook empties its destination, and the manual's contains the other.
    const ALL: [Book; 2] = [Book::Manual, Book::Contributors];

    /// `page` is relative to `docs/`.
    fn of(page: &Path) -> Book {
        if page.starts_with("internals") || page.starts_with("decisions") {
            Book::Contributors
        } else {
            Book::Manual
        }
    }

    /// The folder below `docs/` that has its `SUMMARY.md` and `book.toml`.
    fn home(self) -> &'static str {
        match self {
            Book::Manual => "",
            Book::Contributors => "internals/",
        }
    }

    /// Its folder below `target/book/`.
    fn output(self) -> &'static str {
        match self {
            Book::Manual => "",
            Book::Contributors => CONTRIBUTORS_OUTPUT,
        }
    }

    fn read(self, docs: &Path, name: &str) -> anyhow::Result<String> {
        let name = format!("{}{name}", self.home());
        fs::read_to_string(docs.join(&name)).with_context(|| format!("cannot read docs/{name}"))
    }

    /// Its table of contents, with links that are relative to `docs/`.
    fn summary(self, docs: &Path) -> anyhow::Result<String> {
        let below_home = format!("]({}", self.home());
        Ok(self
            .read(docs, "SUMMARY.md")?
            .replace("](", &below_home)
            .replace(&format!("{below_home}../"), "]("))
    }

    /// Its pages, relative to `docs/`.
    fn chapters(self, docs: &Path) -> anyhow::Result<Vec<String>> {
        Ok(Page::parse(&self.summary(docs)?).links)
    }

    /// The line of `book.toml` that sends readers to a page of the other book.
    fn redirect(self, chapter: &str) -> String {
        let page = Path::new(chapter).with_extension("html");
        let to_root = "../".repeat(chapter.matches('/').count());
        let to_other = match self {
            Book::Manual => CONTRIBUTORS_OUTPUT,
            Book::Contributors => "../",
        };
        format!("\"/{0}\" = \"{to_root}{to_other}{0}\"\n", page.display())
    }

    /// mdBook wants the table of contents at the top of the sources, so it gets a copy of `docs/`.
    fn build(self, docs: &Path) -> anyhow::Result<()> {
        let mut settings = self.read(docs, "book.toml")? + "\n[output.html.redirect]\n";
        for other in Book::ALL.into_iter().filter(|other| *other != self) {
            settings.extend(other.chapters(docs)?.iter().map(|chapter| self.redirect(chapter)));
        }
        let scratch = tempfile::tempdir()?;
        let copy = scratch.path().join("docs");
        command::run(Command::new("cp").arg("-R").arg(docs).arg(&copy))?;
        fs::write(copy.join("SUMMARY.md"), self.summary(docs)?)?;
        fs::write(copy.join("book.toml"), settings)?;
        let output = target_dir().join("book").join(self.output());
        let mut mdbook = Command::new(needs::program("mdbook"));
        command::run(mdbook.arg("build").arg(copy).arg("--dest-dir").arg(&output))?;
        if self == Book::Contributors {
            // mdBook makes `index.html` a copy of the first page, whose relative links hold only in that page's folder.
            let refresh =
                format!("<meta http-equiv=\"refresh\" content=\"0; URL={}README.html\">", self.home());
            fs::write(output.join("index.html"), format!("<!DOCTYPE html>\n{refresh}\n"))?;
        }
        Ok(())
    }
}

/// Checks the links, and builds both books.
///
/// # Errors
/// As [`check`], or mdBook is missing or fails.
pub fn build() -> anyhow::Result<()> {
    check()?;
    Book::ALL.into_iter().try_for_each(|book| book.build(&root().join("docs")))
}

/// Checks the links of the books, of the pages in `bench/` and `reliability/`, and of those in the repository's root.
///
/// # Errors
/// A link is broken, or a page is not in the table of contents of its own book alone.
pub fn check() -> anyhow::Result<()> {
    let faults = faults(&root().canonicalize()?)?;
    ensure!(faults.is_empty(), "{}", faults.join("\n"));
    Ok(())
}

fn faults(root: &Path) -> anyhow::Result<Vec<String>> {
    let (pages, docs) = (pages(root)?, root.join("docs"));
    let mut faults = Vec::new();
    for (path, page) in &pages {
        let name = path.strip_prefix(root)?.display();
        for link in &page.links {
            faults.extend(
                link_fault(&pages, &docs, path, link).map(|fault| format!("{name}: {link}: {fault}")),
            );
        }
    }
    for book in Book::ALL {
        faults.extend(contents_faults(book, &pages, &docs)?);
    }
    Ok(faults)
}

/// What is wrong with a link of the page at `path`.
fn link_fault(pages: &BTreeMap<PathBuf, Page>, docs: &Path, path: &Path, link: &str) -> Option<&'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { path.to_owned() } else { path.with_file_name(file) };
    let lacks_anchor = |page: &Page| !anchor.is_empty() && !page.anchors.contains(anchor);
    match target.canonicalize() {
        Err(_) => Some("no such file"),
        Ok(target) if path.starts_with(docs) && (!target.starts_with(docs) || target.is_dir()) => {
            Some("not a file of the books")
        }
        Ok(target) if pages.get(&target).is_some_and(lacks_anchor) => Some("no such heading"),
        Ok(_) => None,
    }
}

fn contents_faults(book: Book, pages: &BTreeMap<PathBuf, Page>, docs: &Path) -> anyhow::Result<Vec<String>> {
    let (chapters, home) = (book.chapters(docs)?, book.home());
    let mut faults = Vec::new();
    for page in pages.keys().filter_map(|path| path.strip_prefix(docs).ok()) {
        let belongs = Book::of(page) == book && !page.ends_with("SUMMARY.md");
        let is_listed = chapters.iter().any(|chapter| Path::new(chapter) == page);
        if belongs != is_listed {
            let fault = if belongs { "is not" } else { "does not belong" };
            faults.push(format!("docs/{} {fault} in docs/{home}SUMMARY.md", page.display()));
        }
    }
    Ok(faults)
}

fn pages(root: &Path) -> anyhow::Result<BTreeMap<PathBuf, Page>> {
    let mut paths = Vec::new();
    for folder in ["docs", "bench", "reliability"] {
        paths.extend(files(&root.join(folder), "md")?);
    }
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
        fs::create_dir_all(root.join("docs/internals")).unwrap();
        fs::create_dir_all(root.join("docs/decisions")).unwrap();
        for (name, text) in [
            ("README.md", "[good](docs/a.md#title) [good](docs) [bad](docs/c.md)"),
            ("docs/SUMMARY.md", "- [A](a.md)\n- [D](internals/d.md)"),
            (
                "docs/a.md",
                "# Title\n[good](#title) [bad](b.md#title) [bad](../README.md) [good](internals/d.md)",
            ),
            ("docs/b.md", "# Other"),
            ("docs/internals/SUMMARY.md", "- [D](d.md)\n- [E](../decisions/e.md)"),
            ("docs/internals/d.md", "[good](../a.md#title)"),
            ("docs/decisions/e.md", ""),
            ("docs/decisions/f.md", ""),
        ] {
            fs::write(root.join(name), text).unwrap();
        }
        let expected = [
            "README.md: docs/c.md: no such file",
            "docs/a.md: b.md#title: no such heading",
            "docs/a.md: ../README.md: not a file of the books",
            "docs/b.md is not in docs/SUMMARY.md",
            "docs/internals/d.md does not belong in docs/SUMMARY.md",
            "docs/decisions/f.md is not in docs/internals/SUMMARY.md",
        ];
        assert_eq!(faults(&root).unwrap(), expected);
    }

    #[test]
    fn each_book_redirects_to_the_pages_of_the_other() {
        assert_eq!(
            Book::Manual.redirect("internals/protocols/raft.md"),
            "\"/internals/protocols/raft.html\" = \"../../contributors/internals/protocols/raft.html\"\n"
        );
        assert_eq!(Book::Contributors.redirect("start.md"), "\"/start.html\" = \"../start.html\"\n");
    }
}
