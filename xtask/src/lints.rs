//! The linters that need a list of files or crates. A new script is found by its extension or its first line.

pub mod clippy;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::command::{cargo, cargo_program, output, root, run};
use crate::needs::{self, python_linter};
use crate::workspace;

/// Scripts of the first release, which had no linters for them.
const EXEMPT: [&str; 4] = [
    "bench/flamegraphs.sh",
    "testing/e2e/clients/go_clientv3.go",
    "testing/e2e/clients/python_aetcd.py",
    "testing/e2e/clients/python_etcd3.py",
];

/// Most scripts here import stock clients that mypy does not have. It checks those with the line [`TYPED`], and what they import.
const STOCK_CLIENTS: &str = "testing/e2e/clients";
const TYPED: &str = "# mypy: disallow-untyped-defs";

/// The folders of the pure crates.
pub const CORES: &str = "crates/base crates/consensus crates/algorithms crates/machines crates/simulation";

/// Runs ruff, and mypy once for each folder, since scripts of different folders share names.
///
/// # Errors
/// One finds a fault.
pub fn python() -> anyhow::Result<()> {
    let files = scripts("py", &["python3"])?;
    run(Command::new(python_linter("ruff")).args(["check", "--no-cache"]).args(&files))?;
    let mut folders: BTreeMap<&Path, Vec<&Path>> = BTreeMap::new();
    for file in files.iter().filter(|file| file.ends_with(".py")).map(Path::new) {
        if !file.starts_with(STOCK_CLIENTS) || fs::read_to_string(root().join(file))?.contains(TYPED) {
            folders.entry(file.parent().expect("a file lies in a folder")).or_default().push(file);
        }
    }
    for (folder, files) in folders {
        let mut mypy = Command::new(python_linter("mypy"));
        mypy.args(["--strict", "--cache-dir"]).arg(needs::tools_dir().join("mypy-cache"));
        let mut projects = folder.ancestors().map(|dir| root().join(dir).join("pyproject.toml"));
        if let Some(project) = projects.find(|file| file.is_file()) {
            mypy.arg("--config-file").arg(project);
        }
        run(mypy.args(files))?;
    }
    Ok(())
}

/// # Errors
/// shellcheck finds a fault.
pub fn shell() -> anyhow::Result<()> {
    run(Command::new("shellcheck").args(scripts("sh", &["sh", "bash"])?))
}

/// Runs gofmt, and `go vet` in each module.
///
/// # Errors
/// One finds a fault.
pub fn go() -> anyhow::Result<()> {
    let unformatted = output(Command::new("gofmt").arg("-l").args(scripts("go", &[])?))?;
    ensure!(unformatted.is_empty(), "gofmt would change:\n{unformatted}");
    let files = workspace::files()?;
    let mut modules = files.iter().filter_map(|file| file.strip_suffix("/go.mod"));
    modules.try_for_each(|module| run(Command::new("go").arg("vet").current_dir(root().join(module))))
}

/// Runs clippy on the shipped form of the crates that have most of the planted bugs. They need few libraries.
///
/// # Errors
/// It warns.
pub fn shipped_cores() -> anyhow::Result<()> {
    let crates = workspace::crates()?;
    let is_pure = |dir: &Path| CORES.split(' ').any(|folder| dir.starts_with(folder));
    let tree = ["tree", "--edges=normal", "--prefix=none", "--format={p}"];
    let shipped = output(Command::new(cargo_program()).args(tree))?;
    let is_shipped = |name: &str| shipped.lines().any(|line| line.split(' ').next() == Some(name));
    let mut arguments = vec!["clippy", "--release", "--package", "sim-hooks"];
    for core in crates.iter().filter(|it| is_pure(it.dir()) && is_shipped(&it.name)) {
        arguments.extend(["--package", &core.name]);
    }
    arguments.extend(["--", "--deny", "warnings"]);
    cargo(&arguments)
}

fn scripts(extension: &str, interpreters: &[&str]) -> anyhow::Result<Vec<String>> {
    let mut scripts = Vec::new();
    for file in workspace::files()?.into_iter().filter(|file| !EXEMPT.contains(&file.as_str())) {
        let is_script = match Path::new(&file).extension() {
            Some(found) => found == extension,
            None => {
                let mut line = Vec::new();
                BufReader::new(File::open(root().join(&file))?).read_until(b'\n', &mut line)?;
                let line = String::from_utf8_lossy(&line);
                line.starts_with("#!/")
                    && line.split(['/', ' ', '\n']).any(|word| interpreters.contains(&word))
            }
        };
        if is_script {
            scripts.push(file);
        }
    }
    ensure!(!scripts.is_empty(), "the checkout has no .{extension} file");
    Ok(scripts)
}
