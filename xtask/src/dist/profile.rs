//! A merged profile, and the checks that it is neither empty nor stale. The compiler accepts both kinds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::output;

/// The share of all counts that may belong to functions which have changed since the training.
const DISCARDED_PERCENT_MAX: f64 = 0.5;

/// The instrumented functions, by symbol, each with the count of its most frequent block.
pub struct Profile(BTreeMap<String, u64>);

impl Profile {
    /// # Errors
    /// `llvm-profdata` cannot read the file.
    pub fn read(profdata: &Path, file: &Path) -> anyhow::Result<Profile> {
        Profile::parse(&output(
            Command::new(profdata).args(["show", "--all-functions", "--counts"]).arg(file),
        )?)
    }

    /// # Errors
    /// Names the crates that never ran.
    pub fn check_covers(&self, crates: &[&str]) -> anyhow::Result<()> {
        let ran = self.0.iter().filter(|(_, count)| **count > 0).map(|(symbol, _)| symbol.as_str());
        let missing: Vec<&str> =
            crates.iter().copied().filter(|name| !ran.clone().any(of_crate(name))).collect();
        ensure!(missing.is_empty(), "the profile is empty for {}", missing.join(", "));
        println!("{} of {} functions ran in the training", ran.count(), self.0.len());
        Ok(())
    }

    /// The compiler only warns when it drops the counts of a function whose control flow has changed.
    ///
    /// # Errors
    /// The build's `messages` name too much of the profile.
    pub fn check_accepted(&self, messages: &str) -> anyhow::Result<()> {
        let warnings = messages.lines().filter(|line| line.contains("hash mismatch"));
        let changed: BTreeSet<&str> = warnings.flat_map(str::split_whitespace).map(bare_symbol).collect();
        let discarded: f64 = changed.iter().filter_map(|name| self.0.get(*name)).map(|it| *it as f64).sum();
        let percent = 100.0 * discarded / self.0.values().map(|it| *it as f64).sum::<f64>();
        ensure!(
            percent <= DISCARDED_PERCENT_MAX,
            "the profile is stale: {percent:.1} % of it is of functions that changed between the two builds"
        );
        Ok(())
    }

    /// The compiler says nothing when it finds no counts under a function's name. `listed` is what `nm` prints for the build.
    ///
    /// # Errors
    /// The profile has none of the build's symbols, or none of those of one of `crates`.
    pub fn check_names(&self, crates: &[&str], listed: &str) -> anyhow::Result<()> {
        let symbols: BTreeSet<&str> =
            listed.lines().filter_map(|line| line.rsplit(' ').next()).map(bare_symbol).collect();
        let (known, unknown): (Vec<&str>, Vec<&str>) =
            symbols.into_iter().partition(|it| self.0.contains_key(*it));
        ensure!(!known.is_empty(), "the profile is stale: the two builds have no symbol in common");
        // A small crate may be inlined completely, and then has neither kind.
        let has = |symbols: &[&str], name: &str| symbols.iter().copied().any(of_crate(name));
        let renamed: Vec<&str> =
            crates.iter().copied().filter(|name| has(&unknown, name) && !has(&known, name)).collect();
        ensure!(
            renamed.is_empty(),
            "the profile is stale: the two builds have different symbols for {}",
            renamed.join(", ")
        );
        Ok(())
    }

    fn parse(shown: &str) -> anyhow::Result<Profile> {
        let (mut functions, mut symbol) = (BTreeMap::new(), "");
        for line in shown.lines().map(str::trim) {
            if let Some(name) = line.strip_suffix(':') {
                symbol = bare_symbol(name);
            } else if let Some(counts) = line.strip_prefix("Block counts: ") {
                for count in counts.split(['[', ']', ',', ' ']).filter(|it| !it.is_empty()) {
                    let count: u64 =
                        count.parse().with_context(|| format!("llvm-profdata printed {line:?}"))?;
                    let highest = functions.entry(symbol.to_owned()).or_default();
                    *highest = count.max(*highest);
                }
            }
        }
        Ok(Profile(functions))
    }
}

/// Tells whether a symbol is of this crate.
fn of_crate(name: &str) -> impl Fn(&str) -> bool {
    // How a path begins: in the legacy mangling, in its names for trait methods, and in the mangling v0.
    let marks =
        [format!("_ZN{}{name}", name.len()), format!("_$LT${name}.."), format!("_{}{name}", name.len())];
    move |symbol| marks.iter().any(|mark| symbol.contains(mark))
}

/// A profile puts the codegen unit before a private function's symbol, and link-time optimisation may append a number.
/// On macOS, `nm` prints one more underscore before every symbol.
fn bare_symbol(name: &str) -> &str {
    let name = name.split_once(';').map_or(name, |(_, symbol)| symbol);
    let name = name.strip_prefix('_').filter(|rest| rest.starts_with('_')).unwrap_or(name);
    name.split_once(".llvm.").map_or(name, |(symbol, _)| symbol)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOWN: &str = "Counters:
  raft.5f1c-cgu.0;_ZN4raft6append17h01E:
    Hash: 0x02f6
    Counters: 3
    Block counts: [0, 90000, 7]
  _ZN3zab3new17h02E:
    Block counts: [3]
  _ZN3vsr3new17h03E:
    Block counts: [0, 0]
  _RNvCs1a_4pbft6commit:
    Block counts: [500]
Total functions: 4";

    #[test]
    fn a_crate_that_never_ran_is_named() {
        let error = profile().check_covers(&["raft", "zab", "vsr", "pbft", "node"]).unwrap_err();
        assert_eq!(error.to_string(), "the profile is empty for vsr, node");
        assert!(profile().check_covers(&["raft", "pbft"]).is_ok());
        assert!(Profile::parse("").unwrap().check_covers(&["raft"]).is_err());
    }

    #[test]
    fn a_change_to_a_hot_function_makes_the_profile_stale() {
        let check = |symbol| {
            profile().check_accepted(&format!(
                "warning: function control flow change detected (hash mismatch) {symbol} Hash = 7"
            ))
        };
        assert!(check("_ZN4raft6append17h01E").is_err());
        assert!(check("_ZN3zab3new17h02E").is_ok());
    }

    #[test]
    fn other_symbols_make_the_profile_stale() {
        assert!(profile().check_names(&["raft", "zab"], "0010 t _ZN4raft6append17h01E.llvm.42\n").is_ok());
        assert!(
            profile()
                .check_names(&["raft"], "0010 t _ZN4raft6append17h99E\n0020 t _ZN3zab3new17h02E")
                .is_err()
        );
        assert!(profile().check_names(&["raft"], "").is_err());
    }

    #[test]
    fn the_symbols_of_macos_are_recognised() {
        let listed = "0010 t __ZN4raft6append17h01E\n0020 T __RNvCs1a_4pbft6commit\n";
        assert!(profile().check_names(&["raft", "pbft"], listed).is_ok());
    }

    fn profile() -> Profile {
        Profile::parse(SHOWN).unwrap()
    }
}
