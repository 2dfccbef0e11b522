//! The licence notices of all that the binary links in or embeds.
//!
//! cargo-deny lists the crates and their licences. That includes build dependencies, since one of them has Lua's source. Every
//! licence file of a crate is then copied from any depth, because C libraries such as AWS-LC and mimalloc have files of their own.
//! The web bundles end with the notices of their packages, and the compiler brings those of Rust's standard library.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use serde::Deserialize;

use super::install;
use crate::command::{cargo_program, output, root};
use crate::needs::{self, Need};

/// Where they are installed, below the prefix.
pub const PLACE: &str = "share/doc/althing/licenses";

const LIBRARIES: &str = "libraries.txt";
const STANDARD_LIBRARY: &str = "rust-standard-library.html";

const PREAMBLE: &str = "Althing is built with these libraries. The source code of each crate is in Cargo's public registry,\n\
                        under the name and version given here.\n";

const BUNDLES: [&str; 2] =
    ["crates/frontends/dashboard/assets/app.min.js", "crates/cli/lab/assets/app.min.js"];

/// The C libraries, each with words that only its own notice has.
const C_LIBRARIES: [(&str, &str); 3] =
    [("Lua", "Lua.org, PUC-Rio"), ("AWS-LC", "AWS-LC is a fork of BoringSSL"), ("mimalloc", "Daan Leijen")];

/// The one licence among ours that asks for no notice.
const WITHOUT_NOTICE: &str = "0BSD";

/// A crate or an npm package.
struct Library {
    name: String,
    /// Lines with its licence, its authors and its repository.
    facts: String,
    /// Its notices, by file name.
    texts: BTreeMap<String, String>,
}

/// A crate in the output of `cargo metadata`.
#[derive(Deserialize)]
struct Crate {
    name: String,
    version: String,
    license: Option<String>,
    authors: Vec<String>,
    repository: Option<String>,
    manifest_path: PathBuf,
    /// `None` for the crates of this repository.
    source: Option<String>,
}

/// Writes the notices for this machine's platform into `dir`, and checks them.
///
/// # Errors
/// cargo-deny cannot be installed, or a library has no notice.
pub fn write(dir: &Path) -> anyhow::Result<()> {
    needs::provide(&[Need::CargoDeny])?;
    let of_rust = Path::new(&rustc_print("sysroot")?).join("share/doc/rust");
    let standard_library =
        read(&of_rust.join("COPYRIGHT-library.html")).context("the notices need a toolchain from rustup")?;
    let mut libraries = crates(&of_rust.join("licenses"))?;
    for bundle in BUNDLES {
        libraries.extend(bundled(&read(&root().join(bundle))?));
    }
    libraries.sort_by(|a, b| a.name.cmp(&b.name));
    libraries.dedup_by(|a, b| a.name == b.name);
    install(&dir.join(STANDARD_LIBRARY), standard_library, 0o644)?;
    install(&dir.join(LIBRARIES), render(&libraries), 0o644)?;
    check(dir)
}

/// Compares the notices in `dir` with Cargo's and npm's own lists, which did not produce them.
///
/// # Errors
/// Names the libraries without a notice.
pub fn check(dir: &Path) -> anyhow::Result<()> {
    let standard_library = read(&dir.join(STANDARD_LIBRARY))?;
    ensure!(standard_library.contains("Rust Standard Library"), "no notice for Rust's standard library");
    let tree = "tree --locked --package=althing --edges=normal,build --prefix=none --color=never";
    let tree = output(Command::new(cargo_program()).args(tree.split(' ')))?;
    let manifest: serde_json::Value = serde_json::from_str(&read(&root().join("web/package.json"))?)?;
    let of_npm = manifest["dependencies"].as_object().context("web/package.json has no dependencies")?;
    // Our own crates are followed by their path.
    let of_cargo =
        tree.lines().filter(|line| !line.contains(" (/")).filter_map(|line| line.split(" (").next());
    let names: Vec<&str> = of_cargo.chain(of_npm.keys().map(String::as_str)).collect();
    let missing = missing(&read(&dir.join(LIBRARIES))?, &names);
    ensure!(missing.is_empty(), "no licence notice for {}", missing.join(", "));
    Ok(())
}

fn missing<'a>(notices: &str, names: &[&'a str]) -> Vec<&'a str> {
    let mut missing = names.to_vec();
    missing.sort_unstable();
    missing.dedup();
    missing.retain(|name| !notices.contains(&heading(name)));
    missing.extend(C_LIBRARIES.iter().filter(|(_, words)| !notices.contains(words)).map(|(name, _)| *name));
    missing
}

/// The crates of the binary. One of this repository counts only if it has a notice, for code that it took over.
fn crates(standard_texts: &Path) -> anyhow::Result<Vec<Library>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Crate>,
    }
    #[derive(Deserialize)]
    struct Listed {
        licenses: Vec<String>,
    }
    let metadata =
        output(Command::new(cargo_program()).args(["metadata", "--locked", "--format-version=1"]))?;
    let all = serde_json::from_str::<Metadata>(&metadata)?.packages;
    let listed = output(
        Command::new(needs::program("cargo-deny"))
            .args(["--locked", "--exclude-dev", "--manifest-path=crates/cli/althing/Cargo.toml"])
            .args(["--target", &rustc_print("host-tuple")?])
            .args(["list", "--format=json", "--layout=crate"]),
    )?;
    let mut libraries = Vec::new();
    for (id, Listed { licenses }) in serde_json::from_str::<BTreeMap<String, Listed>>(&listed)? {
        let found = all.iter().find(|it| id.starts_with(&format!("{} {} ", it.name, it.version)));
        let found = found.with_context(|| format!("cargo-deny lists {id}, which Cargo does not know"))?;
        let dir = found.manifest_path.parent().context("a manifest lies in a folder")?;
        let mut texts = notices_below(dir, dir)?;
        if found.source.is_some() {
            add_standard_texts(&mut texts, &licenses, standard_texts)
                .with_context(|| format!("{} has no licence file", found.name))?;
        } else if texts.is_empty() {
            continue;
        }
        libraries.push(Library {
            name: format!("{} v{}", found.name, found.version),
            facts: found.facts(),
            texts,
        });
    }
    Ok(libraries)
}

impl Crate {
    fn facts(&self) -> String {
        let authors = Some(self.authors.join(", ")).filter(|authors| !authors.is_empty());
        let facts = [("Licence", &self.license), ("Authors", &authors), ("Repository", &self.repository)];
        facts.iter().filter_map(|(label, value)| Some(format!("{label}: {}\n", value.as_ref()?))).collect()
    }
}

/// The licence files in `dir` and below it, by their paths from `top`.
fn notices_below(top: &Path, dir: &Path) -> anyhow::Result<BTreeMap<String, String>> {
    let mut texts = BTreeMap::new();
    for entry in fs::read_dir(dir).with_context(|| format!("cannot read {}", dir.display()))? {
        let path = entry?.path();
        let name = path.strip_prefix(top)?.to_string_lossy().into_owned();
        if path.is_dir() {
            texts.extend(notices_below(top, &path)?);
        } else if is_notice(&name.to_lowercase()) {
            texts.insert(name, read(&path)?);
        }
    }
    Ok(texts)
}

fn is_notice(path: &str) -> bool {
    ["license", "licence", "copying", "copyright", "notice"].iter().any(|word| path.contains(word))
        && !path.ends_with(".rs")
}

/// Some crates are published without the file of their licence. They get its standard text.
fn add_standard_texts(
    texts: &mut BTreeMap<String, String>,
    licences: &[String],
    standard_texts: &Path,
) -> anyhow::Result<()> {
    if texts.keys().any(|path| !path.contains('/')) {
        return Ok(());
    }
    ensure!(!licences.is_empty(), "it names no licence");
    for licence in licences.iter().filter(|licence| *licence != WITHOUT_NOTICE) {
        let text = read(&standard_texts.join(format!("{licence}.txt")))?;
        texts.insert(format!("the standard text of {licence}"), text);
    }
    Ok(())
}

/// Reads the comments that `web/build.js` appends to a bundle.
fn bundled(bundle: &str) -> Vec<Library> {
    let library = |comment: &str| {
        let (name, text) = comment.split_once("\n*/")?.0.split_once("\n\n")?;
        let texts = BTreeMap::from([("LICENSE".to_owned(), text.to_owned())]);
        Some(Library { name: name.to_owned(), facts: "An npm package in the web pages.\n".to_owned(), texts })
    };
    bundle.split("\n/*! ").skip(1).filter_map(library).collect()
}

/// A text that several libraries share is printed once.
fn render(libraries: &[Library]) -> String {
    let mut notices = PREAMBLE.to_owned();
    let mut printed = BTreeMap::new();
    for Library { name, facts, texts } in libraries {
        notices += &heading(name);
        notices += facts;
        for (file, text) in texts {
            if let Some(first) = printed.get(text) {
                notices += &format!("\n---- {file}: the same as {first}\n");
            } else {
                notices += &format!("\n---- {file}\n\n{}\n", text.trim_end());
                printed.insert(text, format!("{file} under {name}"));
            }
        }
    }
    notices
}

fn heading(name: &str) -> String {
    format!("\n\n======== {name} ========\n\n")
}

fn rustc_print(what: &str) -> anyhow::Result<String> {
    Ok(output(Command::new("rustc").args(["--print", what]))?.trim_end().to_owned())
}

fn read(path: &Path) -> anyhow::Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_without_a_notice_is_named() {
        let notices =
            render(&bundled("code\n/*! a v1.0.10\n\nLua.org, PUC-Rio\n*/\n\n/*! b\n\nDaan Leijen\n*/\n"));
        assert_eq!(missing(&notices, &["a v1.0.10", "a v1.0.1", "c", "b", "c"]), ["a v1.0.1", "c", "AWS-LC"]);
    }

    #[test]
    fn a_shared_text_is_printed_once() {
        let notices = render(&bundled("\n/*! a\n\nterms\n*/\n\n/*! b\n\nterms\n*/\n"));
        assert_eq!(notices.matches("terms").count(), 1);
        assert!(notices.ends_with("LICENSE: the same as LICENSE under a\n"), "{notices}");
    }

    #[test]
    fn the_notice_of_bundled_code_is_found_and_does_not_stand_for_the_crates_own() {
        let dir = tempfile::tempdir().unwrap();
        for file in ["vendor/zlib/COPYING", "src/notices.rs", "MIT.txt"] {
            install(&dir.path().join(file), file, 0o644).unwrap();
        }
        let mut texts = notices_below(dir.path(), dir.path()).unwrap();
        assert!(add_standard_texts(&mut texts, &[], dir.path()).is_err());
        assert!(add_standard_texts(&mut texts, &["Zlib".to_owned()], dir.path()).is_err());
        add_standard_texts(&mut texts, &["MIT".to_owned()], dir.path()).unwrap();
        assert_eq!(texts.into_values().collect::<Vec<_>>(), ["MIT.txt", "vendor/zlib/COPYING"]);
    }
}
