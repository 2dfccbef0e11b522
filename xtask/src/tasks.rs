//! The tasks that are one program with a build before it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::builds::{
    BENCH, BUGBANK, DIST, E2E, NEMESIS, Program, RELEASE, SIM, SIM_CLUSTER, TUNED_BENCH, TUNED_KNOWN_SEEDS,
};
use crate::command::{Profile, cargo, root, run, target_dir};
use crate::needs::{self, Need};

const HELP: [&str; 2] = ["--help", "-h"];

/// The benchmarks that generate load in their own process, which must be optimised. The others start clients.
const LOADING_IN_PROCESS: [&str; 2] = ["peers", "transactions"];

/// `althing sim`, or after `cluster` the simulation of the whole server.
///
/// # Errors
/// A promise was broken, or the build fails.
pub fn sim(arguments: &[String]) -> anyhow::Result<()> {
    match arguments.split_first() {
        Some((first, rest)) if first == "cluster" => run(Command::new(SIM_CLUSTER.built()?).args(rest)),
        _ => run(Command::new(SIM.built()?).args(arguments)),
    }
}

/// `althing sim --seed N --trace FILE`, from the line that a failure printed.
///
/// # Errors
/// As for `sim`.
pub fn replay(line: &[String]) -> anyhow::Result<()> {
    sim(&replay_arguments(line))
}

fn replay_arguments(line: &[String]) -> Vec<String> {
    // The line may come as one quoted word.
    let words: Vec<String> =
        line.iter().flat_map(|word| word.split_whitespace()).map(str::to_owned).collect();
    let after_sim = words.iter().position(|word| word == "sim").map_or(0, |at| at + 1);
    let mut arguments = match &words[after_sim..] {
        [seed] if seed.parse::<u64>().is_ok() => vec!["--seed".to_owned(), seed.clone()],
        words => words.to_vec(),
    };
    if !arguments.iter().any(|word| word == "--trace") {
        arguments.extend(["--trace".to_owned(), "replay.labtrace".to_owned()]);
    }
    arguments
}

/// One suite of `e2e`.
///
/// # Errors
/// A claim does not hold, or the build fails.
pub fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    run(Command::new(E2E.built()?).args(arguments))
}

/// Real clusters under faults, in network namespaces.
///
/// # Errors
/// A promise was broken, the run could not take place, or the build fails.
pub fn nemesis(arguments: &[String]) -> anyhow::Result<()> {
    let server = server_flag(RELEASE, arguments, &["--list", "--plan", "--check"])?;
    run(Command::new(NEMESIS.built()?).args(arguments).args(server))
}

/// A comparison of whole clusters.
///
/// # Errors
/// A cluster does not start, a request fails, or the build fails.
pub fn bench(arguments: &[String]) -> anyhow::Result<()> {
    let is_one_of = |names: &[&str]| names.contains(&arguments[0].as_str()) && !has_any(arguments, &HELP);
    let bench = if is_one_of(&LOADING_IN_PROCESS) { TUNED_BENCH } else { BENCH }.built()?;
    if is_one_of(&["peers"]) {
        needs::provide(needs::OF_PEERS)?;
        stock_client()?;
    }
    // Budgets of instructions need a build that is the same each time, and no two trainings are.
    let server = if is_one_of(&["instructions"]) { RELEASE } else { DIST };
    run(bench_command(&bench)?.args(arguments).args(server_flag(server, arguments, &["page"])?))
}

/// Builds the server, and returns the flag that names it. There is none if the arguments name another binary, or have one of
/// the words with which a harness starts no server.
fn server_flag(server: Program, arguments: &[String], serverless: &[&str]) -> anyhow::Result<Option<String>> {
    if has_any(arguments, &[&["--althing"], &HELP[..], serverless].concat()) {
        return Ok(None);
    }
    let path = server.built()?;
    // Relative, because the ledger keeps the arguments of a failed run.
    Ok(Some(format!("--althing={}", path.strip_prefix(root()).unwrap_or(&path).display())))
}

fn has_any(arguments: &[String], words: &[&str]) -> bool {
    arguments.iter().filter_map(|argument| argument.split('=').next()).any(|word| words.contains(&word))
}

/// Builds the etcd client of `bench peers` with optimisation, and returns where it is: beside the optimised `bench`.
///
/// # Errors
/// The build fails.
pub fn stock_client() -> anyhow::Result<PathBuf> {
    needs::provide(&[Need::Protoc])?;
    cargo(&["build", "--profile", "tuning", "--package", "stock-client", "--features", "etcd-client"])?;
    Ok(Profile::Tuning.dir().join("stock-client"))
}

/// A command for this `bench`, with its data on disk: where temporary files often are, in memory, a durable write costs nothing.
///
/// # Errors
/// The directory cannot be made.
pub fn bench_command(bench: &Path) -> anyhow::Result<Command> {
    let data = target_dir().join("bench-data");
    std::fs::create_dir_all(&data)?;
    let mut command = Command::new(bench);
    command.env("TMPDIR", data);
    Ok(command)
}

/// The bug bank. `update` before the other arguments writes the table into `reliability/bug-bank.md`; `seeds` replaces the
/// known seeds that no longer catch their bug.
///
/// # Errors
/// A planted bug is not caught, or the build fails.
pub fn bugbank(arguments: &[String]) -> anyhow::Result<()> {
    if arguments == ["seeds"] {
        return run(Command::new(TUNED_KNOWN_SEEDS.built()?).arg("--update"));
    }
    let mut bugbank = Command::new(BUGBANK.built()?);
    let Some(("update", arguments)) = arguments.split_first().map(|(first, rest)| (first.as_str(), rest))
    else {
        return run(bugbank.args(arguments));
    };
    let output = bugbank.args(arguments).current_dir(root()).stderr(Stdio::inherit()).output()?;
    let file = root().join("reliability/bug-bank.md");
    let page = std::fs::read_to_string(&file)?;
    let is_whole = arguments.len() < 3;
    std::fs::write(&file, with_table(&page, &String::from_utf8(output.stdout)?, is_whole)?)?;
    anyhow::ensure!(output.status.success(), "not every bug was caught; see {}", file.display());
    Ok(())
}

/// The page with the rows of `table` in the place of those of the same bugs, or of all if the table `is_whole`.
fn with_table(page: &str, table: &str, is_whole: bool) -> anyhow::Result<String> {
    let header = table.lines().next().context("the bug bank printed nothing")?;
    let (before, rest) = page.split_once(header).context("the page has no table of bugs")?;
    let (old, after) = rest.split_once("\n\n").context("the table of bugs does not end")?;
    // The name is what stands before the first colon.
    let name = |row: &str| row.split(':').next().map(str::to_owned);
    let mut rows: Vec<String> = old.lines().skip(2).filter(|_| !is_whole).map(str::to_owned).collect();
    for new in table.lines().skip(2) {
        match rows.iter_mut().find(|row| name(row) == name(new)) {
            Some(row) => *row = new.to_owned(),
            None => rows.push(new.to_owned()),
        }
    }
    let rule = table.lines().nth(1).context("the bug bank printed no rule")?;
    Ok(format!("{before}{header}\n{rule}\n{}\n\n{after}", rows.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arguments(line: &[&str]) -> String {
        replay_arguments(&line.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>()).join(" ")
    }

    #[test]
    fn rows_of_the_bug_bank_take_the_place_of_older_ones() {
        let page = "text\n\n| row | bug |\n|---|---|\n| R1 | A: old | 1 |\n| R2 | B: old | 2 |\n\nmore\n";
        let table = "| row | bug |\n|---|---|\n| R2 | B: new | 3 |\n| R3 | C: new | 4 |\n";
        let part = with_table(page, table, false).expect("a page with a table");
        assert!(
            part.contains("| R1 | A: old | 1 |\n| R2 | B: new | 3 |\n| R3 | C: new | 4 |\n\nmore"),
            "{part}"
        );
        let whole = with_table(page, table, true).expect("a page with a table");
        assert!(whole.contains("|---|---|\n| R2 | B: new | 3 |\n| R3 | C: new | 4 |\n\nmore"), "{whole}");
    }

    #[test]
    fn a_seed_or_the_whole_line_can_be_replayed() {
        assert_eq!(arguments(&["7"]), "--seed 7 --trace replay.labtrace");
        let whole = "--protocol raft --seed 7 --trace replay.labtrace";
        assert_eq!(arguments(&["althing", "sim", "--protocol", "raft", "--seed", "7"]), whole);
        assert_eq!(arguments(&["althing sim --protocol raft --seed 7"]), whole);
    }
}
