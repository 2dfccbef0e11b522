//! The tasks that are one program with a build before it.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;

use crate::command::{Profile, root, run};
use crate::debian;

/// The suites of `e2e` that need no arguments, in the order in which `cargo xtask e2e` runs them.
const E2E_SUITES: [&str; 13] = [
    "released",
    "etcdctl",
    "differential",
    "settings",
    "certificates",
    "import",
    "clients",
    "kubernetes",
    "patroni",
    "alerts",
    "bad-input",
    "members",
    "plug",
];

/// `althing sim` without the rest of the binary, and the bug bank. The bugs are compiled into both, and only the bank plants them.
pub struct Simulator {
    /// Takes the arguments of `althing sim`.
    pub sim: PathBuf,
    /// `crates/simulation/sim-consensus/examples/bugbank.rs`.
    pub bugbank: PathBuf,
    /// `crates/simulation/sim-consensus/examples/known_seeds.rs`.
    pub known_seeds: PathBuf,
}

impl Simulator {
    /// # Errors
    /// The build fails.
    pub fn build() -> anyhow::Result<Simulator> {
        Profile::Simulator.build(&[
            "--example",
            "sim",
            "--example",
            "bugbank",
            "--example",
            "known_seeds",
        ])?;
        let examples = Profile::Simulator.dir().join("examples");
        Ok(Simulator {
            sim: examples.join("sim"),
            bugbank: examples.join("bugbank"),
            known_seeds: examples.join("known_seeds"),
        })
    }
}

/// `althing sim`, or after `cluster` the simulation of the whole server.
///
/// # Errors
/// A promise was broken, or the build fails.
pub fn sim(arguments: &[String]) -> anyhow::Result<()> {
    match arguments.split_first() {
        Some((first, rest)) if first == "cluster" => run(Command::new(sim_cluster()?).args(rest)),
        _ => run(Command::new(Simulator::build()?.sim).args(arguments)),
    }
}

/// Builds `sim-cluster`, and returns where it is.
///
/// # Errors
/// The build fails.
pub fn sim_cluster() -> anyhow::Result<PathBuf> {
    // With the features that the libraries have in the gate's seeds.
    Profile::Tuning.build(&["--workspace", "--bin", "sim-cluster"])?;
    Ok(Profile::Tuning.dir().join("sim-cluster"))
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

/// Builds all of `althing`, and `e2e`, which tries it. Returns where `althing` is.
///
/// # Errors
/// The build fails.
pub fn whole() -> anyhow::Result<PathBuf> {
    Profile::Server.build(&["--bin", "althing", "--bin", "e2e"])?;
    Ok(Profile::Server.dir().join("althing"))
}

/// One suite of `e2e`, or all of them; flags alone, as `--consensus NAME`, are for each.
///
/// # Errors
/// A claim does not hold, or the build fails.
pub fn e2e(arguments: &[String]) -> anyhow::Result<()> {
    whole()?;
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match arguments.first() {
        Some(first) if !first.starts_with('-') => suite(Profile::Server, &arguments),
        _ => E2E_SUITES
            .iter()
            .try_for_each(|name| suite(Profile::Server, &[&[*name], &arguments[..]].concat())),
    }
}

/// One suite of `e2e` with its flags, by the programs that have been built with `profile`.
///
/// # Errors
/// A claim does not hold.
pub fn suite(profile: Profile, arguments: &[&str]) -> anyhow::Result<()> {
    run(Command::new(profile.dir().join("e2e")).args(arguments))
}

/// Real clusters under faults, in network namespaces.
///
/// # Errors
/// A promise was broken, the run could not take place, or the build fails.
pub fn nemesis(arguments: &[String]) -> anyhow::Result<()> {
    Profile::Release.build(&["--package", "althing", "--package", "nemesis"])?;
    run(Command::new(Profile::Release.dir().join("nemesis")).args(arguments))
}

/// A comparison of whole clusters.
///
/// # Errors
/// A cluster does not start, a request fails, or the build fails.
pub fn bench(what: &str, arguments: &[String]) -> anyhow::Result<()> {
    Profile::Release.build(&["--package", "althing", "--package", "bench"])?;
    if what == "peers" {
        stock_client()?;
        install_peers()?;
    }
    run(bench_command(&Profile::Release.dir().join("bench"))?.arg(what).args(arguments))
}

/// Builds the etcd client of `bench peers`, and returns where it is.
///
/// # Errors
/// The build fails.
pub fn stock_client() -> anyhow::Result<PathBuf> {
    debian::provide_protoc()?;
    Profile::Release.build(&["--package", "stock-client", "--features", "etcd-client"])?;
    Ok(Profile::Release.dir().join("stock-client"))
}

/// Installs those peers and clients that `bench peers` does not fetch itself.
///
/// # Errors
/// apt fails.
pub fn install_peers() -> anyhow::Result<()> {
    debian::install(&["memcached", "libmemcached-tools", "nginx-light", "nghttp2-client", "strace"])
}

/// A command for this `bench`, with its data on disk: where temporary files often are, in memory, a durable write costs nothing.
///
/// # Errors
/// The directory cannot be made.
pub fn bench_command(bench: &Path) -> anyhow::Result<Command> {
    let data = Profile::Release.dir().join("bench-data");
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
    let simulator = Simulator::build()?;
    if arguments == ["seeds"] {
        return run(Command::new(simulator.known_seeds).arg("--update"));
    }
    let mut bugbank = Command::new(simulator.bugbank);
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
