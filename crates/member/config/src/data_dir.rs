//! Chooses the data directory, so that a member never comes up empty beside data that was plainly meant.
//!
//! ```text
//!   a named directory holds Althing's data ──▶ that one, whichever setting names it
//!   the one that etcd would use holds etcd's ─▶ refused, with how to import it
//!   data lies one level above or below ──────▶ refused, with the right path
//!   otherwise ───────────────────────────────▶ the one that precedence says: a first start
//! ```

use std::fs;
use std::path::{Path, PathBuf};

use node::holds_member;
use report::escape::shell_word;

use super::settings::{Settings, Source, default_of};
use report::failure::Failure;

const DATA_DIR: &str = "data-dir";
const TOKEN: &str = "initial-cluster-token";

/// Where the data is, and what it says about the settings.
#[derive(Clone, Debug)]
pub struct DataDir {
    /// The directory.
    pub path: PathBuf,
    /// Whether a member has run there before, so that the `--initial-*` flags are history.
    pub is_used: bool,
    /// The cluster's token.
    pub token: String,
}

impl DataDir {
    /// What the settings say for a first start, without a look at the disk.
    pub fn unused(settings: &Settings) -> DataDir {
        let path = expand(settings.text(DATA_DIR), settings.text("name"));
        DataDir { path, is_used: false, token: settings.text(TOKEN).to_owned() }
    }

    /// Looks at the disk, with relative paths starting at `base`. Writes nothing.
    ///
    /// # Errors
    /// The data that was meant is etcd's, is at a neighbouring path, or may be in either of two places.
    pub fn choose(settings: &Settings, base: &Path) -> Result<DataDir, Failure> {
        let preferred = base.join(DataDir::unused(settings).path);
        let etcds = base.join(etcd_would_use(settings));
        let path = match &with_data(settings, base, &preferred)[..] {
            [] => {
                check_first_start(settings, &preferred, &etcds)?;
                return Ok(DataDir { path: preferred, ..DataDir::unused(settings) });
            }
            [only] => only.clone(),
            [first, ..] if *first == preferred && is_flag(settings, DATA_DIR) => first.clone(),
            [first, second, ..] => {
                let what = format!(
                    "the settings name both {} and {}, and each holds a member's data",
                    first.display(),
                    second.display()
                );
                return Err(Failure::new(what).next("name the current one with the flag --data-dir"));
            }
        };
        if holds_etcd(&path) {
            return Err(refuse_etcd(settings, &path));
        }
        if path != preferred {
            settings.warn(format!(
                "using {}, which holds this member's data, instead of {}",
                path.display(),
                preferred.display()
            ));
        }
        if holds_etcd(&etcds) {
            settings
                .warn(format!("{} holds the data of an etcd server, which is not served", etcds.display()));
        }
        Ok(DataDir { token: token(settings, &path), is_used: true, path })
    }
}

/// The directories that hold Althing's data, of all that the settings name now or named under earlier rules.
fn with_data(settings: &Settings, base: &Path, preferred: &Path) -> Vec<PathBuf> {
    let other_names = if is_flag(settings, "name") { Vec::new() } else { spellings(settings, "name") };
    let names = [vec![settings.text("name")], other_names].concat();
    let holders = |patterns: &[&str]| {
        let paths =
            patterns.iter().flat_map(|pattern| names.iter().map(|name| base.join(expand(pattern, name))));
        let mut found: Vec<PathBuf> = Vec::new();
        for path in
            [preferred.to_owned()].into_iter().chain(paths).filter(|path| os::watched(path, holds_member))
        {
            if !found.iter().any(|known| fs::canonicalize(known).ok() == fs::canonicalize(&path).ok()) {
                found.push(path);
            }
        }
        found
    };
    let mut patterns = [vec![settings.text(DATA_DIR)], spellings(settings, DATA_DIR)].concat();
    // An empty value never won over a flag.
    patterns.retain(|pattern| !(pattern.is_empty() && is_flag(settings, DATA_DIR)));
    let found = holders(&patterns);
    if found.is_empty() && settings.value(DATA_DIR).is_none() { holders(&["${name}.etcd"]) } else { found }
}

fn check_first_start(settings: &Settings, path: &Path, etcds: &Path) -> Result<(), Failure> {
    if let Some(found) = [path, etcds].into_iter().find(|path| holds_etcd(path)) {
        return Err(refuse_etcd(settings, found));
    }
    let name = settings.text("name");
    // Debian's unit uses /var/lib/etcd/default, Red Hat's /var/lib/etcd/default.etcd.
    let below =
        [name, "default"].map(|name| ["", ".etcd", ".althing"].map(|end| path.join(format!("{name}{end}"))));
    let above = path.parent().filter(|_| path.ends_with("member")).map(Path::to_owned);
    let mut neighbours = below.into_iter().flatten().chain(above);
    match neighbours.find(|path| holds_member(path) || holds_etcd(path)) {
        Some(found) if holds_etcd(&found) => Err(refuse_etcd(settings, &found)),
        Some(found) => {
            let what = format!(
                "{} is {}, but the member's data is in {}",
                settings.cite(DATA_DIR),
                path.display(),
                found.display()
            );
            Err(Failure::new(what).next(format_args!("--data-dir {}", shell_word(found.display()))))
        }
        None => Ok(()),
    }
}

/// With a configuration file, etcd reads neither flags nor variables.
fn etcd_would_use(settings: &Settings) -> PathBuf {
    let read = |name| {
        let mut values = settings.candidates(name).iter().filter(|value| value.is_set());
        let value = values.find(|value| settings.file.is_none() || matches!(value.source, Source::File(_)));
        value.map(|value| value.text.as_str())
    };
    expand(read(DATA_DIR).unwrap_or("${name}.etcd"), read("name").unwrap_or(default_of("name")))
}

fn holds_etcd(path: &Path) -> bool {
    ["member/wal", "member/snap"].iter().any(|part| path.join(part).exists())
}

fn refuse_etcd(settings: &Settings, path: &Path) -> Failure {
    let place = settings.file.as_ref().map_or("--data-dir".to_owned(), |file| format!("data-dir in {file}"));
    Failure::new(format_args!("{} holds the data of an etcd server, which must be imported", path.display()))
        .next(format_args!(
            "set {place} to a new directory elsewhere and start again; then: althing import {}",
            shell_word(path.join("member/snap/db").display())
        ))
}

/// The stored token, unless the settings insist on another: then the node refuses the directory as another cluster's.
fn token(settings: &Settings, path: &Path) -> String {
    let is_meant = |stored: &String| {
        settings.value(TOKEN).is_none() || spellings(settings, TOKEN).contains(&stored.as_str())
    };
    node::stored_token(path).filter(is_meant).unwrap_or_else(|| settings.text(TOKEN).to_owned())
}

/// Every value that a flag was given, in every reading.
fn spellings<'a>(settings: &'a Settings, name: &str) -> Vec<&'a str> {
    settings.candidates(name).iter().flat_map(|value| [value.text.as_str(), &value.former]).collect()
}

fn is_flag(settings: &Settings, name: &str) -> bool {
    settings.value(name).is_some_and(|value| value.source == Source::Flag)
}

/// An empty value once meant the working directory.
fn expand(pattern: &str, name: &str) -> PathBuf {
    if pattern.is_empty() { ".".into() } else { pattern.replace("${name}", name).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses among directories laid out as `althing:PATH` and `etcd:PATH`.
    fn choose(
        layout: &[&str],
        flags: &[(&'static str, &str)],
        variables: &[(&str, &str)],
        file: &str,
    ) -> String {
        let base = tempfile::tempdir().unwrap();
        for entry in layout {
            let (kind, path) = entry.split_once(':').unwrap();
            let part = if kind == "etcd" { "member/wal" } else { "member/log/log-1" };
            fs::create_dir_all(base.path().join(path).join(part)).unwrap();
        }
        let settings = Settings::of(flags, variables, file).unwrap();
        let outcome = match DataDir::choose(&settings, base.path()) {
            Ok(dir) => format!("{} {}", if dir.is_used { "restart" } else { "new" }, dir.path.display()),
            Err(failure) => failure.to_string(),
        };
        outcome.replace(&format!("{}/", base.path().display()), "")
    }

    #[test]
    fn of_several_directories_the_one_with_data_is_used() {
        let choose = |layout: &[&str]| {
            choose(layout, &[("data-dir", "flag")], &[("ETCD_DATA_DIR", "var")], "data-dir: file")
        };
        assert_eq!(choose(&[]), "new flag");
        assert_eq!(choose(&["althing:file"]), "restart file");
        assert_eq!(choose(&["althing:var"]), "restart var");
        assert_eq!(choose(&["althing:var", "althing:flag"]), "restart flag");
        assert!(choose(&["althing:var", "althing:file"]).contains("both file and var"));
    }

    #[test]
    fn two_spellings_of_one_directory_are_no_conflict() {
        assert_eq!(choose(&["althing:d"], &[], &[("ETCD_DATA_DIR", "./d/")], "data-dir: d"), "restart d");
    }

    #[test]
    fn data_that_was_placed_under_earlier_rules_is_found() {
        assert_eq!(choose(&["althing:."], &[], &[("ETCD_DATA_DIR", "")], ""), "restart .");
        assert_eq!(choose(&["althing:."], &[("data-dir", "d")], &[("ETCD_DATA_DIR", "")], ""), "new d");
        assert_eq!(choose(&[], &[], &[("ETCD_DATA_DIR", "")], ""), "new default.althing");
        assert_eq!(
            choose(&["althing:v.althing"], &[], &[("ETCD_NAME", "v")], "name: f"),
            "restart v.althing"
        );
        assert_eq!(choose(&["althing:1.1"], &[], &[], "data-dir: 1.10"), "restart 1.1");
        assert_eq!(choose(&["althing:a.etcd"], &[("name", "a")], &[], ""), "restart a.etcd");
    }

    #[test]
    fn the_data_that_etcd_would_serve_stops_a_first_start() {
        let refused = |outcome: String, path: &str| {
            assert!(outcome.starts_with(&format!("{path} holds the data of an etcd")), "{outcome}")
        };
        refused(choose(&["etcd:default.etcd"], &[], &[], ""), "default.etcd");
        refused(choose(&["etcd:f.etcd"], &[], &[("ETCD_DATA_DIR", "var")], "name: f"), "f.etcd");
        refused(choose(&["etcd:file"], &[("data-dir", "flag")], &[], "data-dir: file"), "file");
        refused(choose(&["etcd:lib/default"], &[("data-dir", "lib")], &[], ""), "lib/default");
    }

    #[test]
    fn a_directory_that_is_named_on_purpose_starts_beside_etcds() {
        assert_eq!(choose(&["etcd:default.etcd"], &[("data-dir", "d")], &[], ""), "new d");
        assert_eq!(choose(&["etcd:var"], &[], &[("ETCD_DATA_DIR", "var")], "data-dir: d"), "new d");
        assert_eq!(
            choose(&["etcd:default.etcd", "althing:default.althing"], &[], &[], ""),
            "restart default.althing"
        );
        assert_eq!(
            choose(&["althing:b.althing"], &[("name", "a")], &[("ETCD_NAME", "b")], ""),
            "new a.althing"
        );
    }

    #[test]
    fn a_path_that_is_one_level_off_is_refused_with_the_right_one() {
        assert!(choose(&["althing:d"], &[("data-dir", "d/member")], &[], "").ends_with("--data-dir d"));
        assert!(
            choose(&["althing:d/default"], &[("data-dir", "d")], &[], "").ends_with("--data-dir d/default")
        );
    }
}
