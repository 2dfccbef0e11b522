//! `cargo xtask coverage`: which lines of the server's crates the seeds of `sim-cluster` run.
//!
//! Only those crates and their dependents are compiled again. Tests are not compiled, so their lines do not count.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};

use crate::command::{Profile, output, root, run, target_dir};
use crate::layers::SERVER;
use crate::llvm;

const PERCENT_MIN: f64 = 50.0;

/// Instrumented but not counted: they instantiate generic functions of the server.
const PROGRAMS: [&str; 4] = ["command-line", "gateway-process", "member-process", "sim-cluster"];

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Lines {
    run: u32,
    all: u32,
}

/// Runs `sim-cluster` with these arguments, and prints a table by crate.
///
/// # Errors
/// LLVM's tools are missing, a seed fails, or the total is below the floor.
pub fn measure(arguments: &[String]) -> anyhow::Result<()> {
    let (mut merge, mut export) =
        (Command::new(llvm::tool("llvm-profdata")?), Command::new(llvm::tool("llvm-cov")?));
    let dir = target_dir().join("coverage");
    let (program, counters) = (build(&dir)?, tempfile::tempdir()?);
    let seeds = run(Command::new(&program)
        .args(arguments)
        .env("LLVM_PROFILE_FILE", counters.path().join("%m.profraw")));

    let (profile, report) = (dir.join("seeds.profdata"), dir.join("lcov.info"));
    run(merge.args(["merge", "--sparse", "--output"]).arg(&profile).arg(counters.path()))?;
    let lcov = output(
        export
            .args(["export", "--format=lcov", "--skip-functions", "--instr-profile"])
            .args([profile, program]),
    )?;
    fs::write(&report, &lcov)?;

    let mut total = Lines::default();
    for (name, lines) in count(&lcov, &root().join("crates")) {
        lines.print(&name);
        total = Lines { run: total.run + lines.run, all: total.all + lines.all };
    }
    total.print("total");
    println!("each line's count is in {}", report.display());
    seeds?;
    ensure!(total.percent() >= PERCENT_MIN, "the seeds ran less than {PERCENT_MIN} % of the lines");
    Ok(())
}

impl Lines {
    fn percent(self) -> f64 {
        100.0 * f64::from(self.run) / f64::from(self.all)
    }

    fn print(self, name: &str) {
        println!("{name:<24} {:>6} of {:>6} lines {:>6.1} %", self.run, self.all, self.percent());
    }
}

fn build(dir: &Path) -> anyhow::Result<PathBuf> {
    let mut packages = Vec::from(PROGRAMS.map(String::from));
    for folder in SERVER {
        let entries = fs::read_dir(root().join("crates").join(folder)).context(folder)?.flatten();
        packages
            .extend(entries.filter(|it| it.path().is_dir()).map(|it| it.file_name().display().to_string()));
    }
    // Cargo keeps what this kind of wrapper compiles apart from the development build, and shares the libraries.
    run(Profile::Development
        .command(&["sim-cluster"])
        .env("COVERAGE_PACKAGES", packages.join(" "))
        .env("RUSTC_WORKSPACE_WRAPPER", root().join("xtask/instrument.sh"))
        .env("CARGO_BUILD_BUILD_DIR", target_dir())
        .env("CARGO_TARGET_DIR", dir))?;
    Ok(dir.join("debug/sim-cluster"))
}

/// By crate, as `runtime/node`. Generated code lies outside `crates`.
fn count(lcov: &str, crates: &Path) -> BTreeMap<String, Lines> {
    let (mut counts, mut name) = (BTreeMap::<String, Lines>::new(), None);
    for line in lcov.lines() {
        if let Some(file) = line.strip_prefix("SF:") {
            let file = Path::new(file)
                .strip_prefix(crates)
                .ok()
                .filter(|file| SERVER.iter().any(|folder| file.starts_with(folder)));
            name = file.map(|file| PathBuf::from_iter(file.iter().take(2)).display().to_string());
        } else if let Some(name) = name.as_ref().filter(|_| line.starts_with("DA:")) {
            let lines = counts.entry(name.clone()).or_default();
            lines.all += 1;
            lines.run += u32::from(!line.ends_with(",0"));
        }
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lines_of_the_server_count() {
        let lcov = "SF:/c/runtime/node/src/a.rs\nDA:1,10\nDA:2,0\nLF:2\nSF:/c/cli/althing/src/a.rs\nDA:1,1\n\
                    SF:/target/generated.rs\nDA:1,1\nSF:/c/runtime/node/src/b/c.rs\nDA:7,0\n";
        assert_eq!(
            count(lcov, Path::new("/c")),
            [("runtime/node".to_owned(), Lines { run: 1, all: 3 })].into()
        );
    }
}
