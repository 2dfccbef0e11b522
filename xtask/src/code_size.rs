//! Reports how much machine code each crate adds to the release, against `xtask/code-budgets.txt`, and checks that none of it is for tests.
//!
//! A function counts for the crate that compiled it, which for a generic or `async` function is the caller. The symbol table lists local
//! symbols under their object file, and the release has one object file for each crate. A global symbol has no file. It counts with the
//! local function before it, because the linker keeps an object's code together.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{Profile, output, root};

const BUDGETS: &str = "xtask/code-budgets.txt";

/// Rows of the budgets that are not crates: the sum, code in C or assembly, and each crate without a row.
const TOTAL: &str = "(total)";
const OTHER: &str = "(other)";
const DEFAULT: &str = "(default)";

/// Modules that only a development build has, as they appear in symbols.
const TEST_MODULES: [&str; 4] = ["::simulated::", "::fuzzing::", "::conformance::", "::testing::"];

/// Checks the release build.
///
/// # Errors
/// Names the crates that are over their budgets, or the code for tests that was found.
pub fn check() -> anyhow::Result<()> {
    let binary = Profile::Release.dir().join("althing");
    let symbols = output(Command::new("readelf").args(["--syms", "--wide", "--demangle"]).arg(&binary))?;
    let sizes = kilobytes_by_crate(&symbols)?;
    ensure!(sizes.contains_key("node"), "{} has no symbols of our crates", binary.display());
    let budgets = fs::read_to_string(root().join(BUDGETS))?;
    let over = report(&sizes, &parse_budgets(&budgets)?)?;
    ensure!(over.is_empty(), "over the budget in {BUDGETS}: {}; see decision 13", over.join(", "));
    check_no_hooks(&binary, &symbols)
}

fn kilobytes_by_crate(symbols: &str) -> anyhow::Result<BTreeMap<String, u64>> {
    // By address, because functions that were merged have several names.
    let mut functions = BTreeMap::new();
    let mut file = OTHER;
    for line in symbols.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [_, _, _, "FILE", .., name] => {
                file = name.split('.').next().filter(|_| name.contains("-cgu.")).unwrap_or(OTHER);
            }
            [_, address, size, "FUNC", binding, ..] => {
                let size = size
                    .strip_prefix("0x")
                    .map_or_else(|| size.parse(), |hex| u64::from_str_radix(hex, 16))?;
                functions.entry(address).or_insert(((binding == "LOCAL").then_some(file), size));
            }
            _ => {}
        }
    }
    let mut bytes = BTreeMap::<&str, u64>::new();
    let mut owner = OTHER;
    for (file, size) in functions.into_values() {
        owner = file.unwrap_or(owner);
        *bytes.entry(owner).or_default() += size;
        *bytes.entry(TOTAL).or_default() += size;
    }
    Ok(bytes.into_iter().map(|(name, bytes)| (name.replace('_', "-"), bytes.div_ceil(1000))).collect())
}

fn parse_budgets(text: &str) -> anyhow::Result<BTreeMap<&str, u64>> {
    let mut budgets = BTreeMap::new();
    for line in text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (name, budget) = line.split_once(' ').unwrap_or((line, ""));
        budgets.insert(
            name,
            budget.trim().parse().with_context(|| format!("{BUDGETS} has no number for {name}"))?,
        );
    }
    Ok(budgets)
}

/// Prints the largest crates first, and returns the names of those that are over their budgets.
fn report<'a>(
    sizes: &'a BTreeMap<String, u64>,
    budgets: &BTreeMap<&str, u64>,
) -> anyhow::Result<Vec<&'a str>> {
    let default = budgets.get(DEFAULT).with_context(|| format!("{BUDGETS} has no row {DEFAULT}"))?;
    let mut rows: Vec<_> = sizes.iter().collect();
    rows.sort_by_key(|(_, size)| Reverse(**size));
    let mut over = Vec::new();
    println!("{:<28} {:>7} {:>7}", "crate", "kB", "budget");
    for (name, size) in rows {
        let budget = budgets.get(name.as_str()).unwrap_or(default);
        println!("{name:<28} {size:>7} {budget:>7}{}", if size > budget { "  OVER" } else { "" });
        if size > budget {
            over.push(name.as_str());
        }
    }
    Ok(over)
}

fn check_no_hooks(binary: &Path, symbols: &str) -> anyhow::Result<()> {
    let version = output(Command::new(binary).arg("--version"))?;
    ensure!(!version.contains("development build"), "the release was compiled with cfg(development)");
    let hooks = symbols.lines().filter(|line| TEST_MODULES.iter().any(|module| line.contains(module)));
    let hooks: Vec<&str> = hooks.collect();
    ensure!(hooks.is_empty(), "the release has code for tests:\n{}", hooks.join("\n"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYMBOLS: &str = "
        1: 00       0 FILE   LOCAL  DEFAULT ABS redis_port.5f1c-cgu.0
        2: 10    3000 FUNC   LOCAL  DEFAULT  15 core::ptr::drop_in_place<T>
        3: 10    3000 FUNC   LOCAL  DEFAULT  15 core::ptr::drop_in_place<U>
        4: 20 0x186a0 FUNC   LOCAL  HIDDEN   15 redis_port::serve
        5: 30    9000 OBJECT LOCAL  DEFAULT  12 redis_port::TABLE
        6: 00       0 FILE   LOCAL  DEFAULT ABS lvm.c
        7: 40    2000 FUNC   LOCAL  DEFAULT  15 meter
        8: 00       0 FILE   LOCAL  DEFAULT ABS node.77aa-cgu.0
        9: 50    5000 FUNC   LOCAL  DEFAULT  15 node::start
       10: 18    1000 FUNC   GLOBAL DEFAULT  15 redis_port::open";

    #[test]
    fn a_function_counts_once_for_the_crate_that_compiled_it() {
        let expected = [(OTHER, 2), (TOTAL, 111), ("node", 5), ("redis-port", 104)];
        let expected = BTreeMap::from(expected.map(|(name, size)| (name.to_owned(), size)));
        assert_eq!(kilobytes_by_crate(SYMBOLS).unwrap(), expected);
    }

    #[test]
    fn a_crate_is_judged_by_its_row_or_else_by_the_default() {
        let budgets = parse_budgets("# kB\n(total) 111\n(default) 4\nredis-port   102\n").unwrap();
        assert_eq!(report(&kilobytes_by_crate(SYMBOLS).unwrap(), &budgets).unwrap(), ["redis-port", "node"]);
    }
}
