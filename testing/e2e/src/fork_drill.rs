//! Forced promotions, a restore and starts from copied disks, while customers order on real databases. `clients/forks` has the drills.

use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use tls::testing::Authority;

use crate::transactions::databases::{self, Engine};
use crate::transactions::for_scripts;

const PACKAGES: [&str; 3] = ["sqlalchemy", "psycopg[binary]", "pymysql"];
const LIBRARY: &str = "clients/python/src";
/// Release 0.6.0, whose library takes "not found" for "aborted".
const RELEASED_COMMIT: &str = "ff719971";
/// Release 0.8.0, whose members and libraries work beside this one.
const LAST_RELEASE_COMMIT: &str = "5a18c4f8";

/// `e2e fork-drill`.
#[derive(clap::Args)]
pub struct ForkDrillOptions {
    /// Where half of the customers find the Python package; by default, they get that of 0.6.0 from git
    #[arg(long, value_name = "DIR")]
    other_library: Option<PathBuf>,
    /// How many forced promotions come before the restore
    #[arg(long, value_name = "N", default_value_t = 3)]
    promotions: u32,
}

/// # Errors
/// A runbook's step fails, or an audit finds a fault.
pub fn run(althing: &Althing, options: &ForkDrillOptions) -> anyhow::Result<()> {
    let python = tools::python_with("fork-drill", &PACKAGES)?;
    let repository = tools::scripts_dir().join("../..");
    let scratch = tempfile::tempdir()?;
    let other_library = match &options.other_library {
        Some(directory) => directory.clone(),
        None => unpack_library(&repository, RELEASED_COMMIT, scratch.path())?,
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let (postgres, mariadb) = runtime.block_on(databases::start_both(&Authority::new(), Engine::Mariadb))?;
    let status = Command::new(python)
        .arg("-uB")
        .arg(tools::scripts_dir().join("clients/forks/main.py"))
        .arg(&althing.binary)
        .arg(options.promotions.to_string())
        .args([repository.join(LIBRARY), other_library])
        .env("URL_PG", postgres.url(postgres.port))
        .env("URL_MARIA", mariadb.url(mariadb.port))
        .status()?;
    ensure!(status.success(), "the drill ended with {status}");
    Ok(())
}

/// `e2e once-drill`.
#[derive(clap::Args)]
pub struct OnceDrillOptions {
    /// Only these steps: ahead, behind, old-disks, pg, promotion, maria or days-later
    only: Vec<String>,
    /// Instead, begin with this binary of the last release and with its library, roll back once, and upgrade
    #[arg(long, value_name = "BINARY", conflicts_with = "only")]
    released: Option<PathBuf>,
}

/// # Errors
/// A request stays unanswered, or an audit finds a fault.
pub fn run_once(althing: &Althing, options: &OnceDrillOptions) -> anyhow::Result<()> {
    let python = tools::python_with("fork-drill", &PACKAGES)?;
    let repository = tools::scripts_dir().join("../..");
    let scratch = tempfile::tempdir()?;
    let library = match options.released {
        Some(_) => unpack_library(&repository, LAST_RELEASE_COMMIT, scratch.path())?,
        None => repository.join(LIBRARY),
    };
    let runtime = tokio::runtime::Runtime::new()?;
    let (mut postgres, mut mariadb) =
        runtime.block_on(databases::start_both(&Authority::new(), Engine::Mariadb))?;
    let mut drill = Command::new(python)
        .arg("-uB")
        .arg(tools::scripts_dir().join("clients/forks/once.py"))
        .arg(&althing.binary)
        .args(&options.only)
        .args(options.released.iter().map(|binary| format!("--released={}", binary.display())))
        .env("PYTHONPATH", library)
        .env("URL_PG", postgres.url(postgres.port))
        .env("URL_MARIA", mariadb.url(mariadb.port))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut confirmations = drill.stdin.take().context("it has no input")?;
    for line in BufReader::new(drill.stdout.take().context("it has no output")?).lines() {
        let line = line?;
        let Some(command) = line.strip_prefix("> ") else {
            println!("{line}");
            continue;
        };
        runtime.block_on(for_scripts::obey(command, &mut postgres, &mut mariadb))?;
        writeln!(confirmations)?;
    }
    let status = drill.wait()?;
    ensure!(status.success(), "the drill ended with {status}");
    Ok(())
}

fn unpack_library(repository: &Path, commit: &str, scratch: &Path) -> anyhow::Result<PathBuf> {
    let archive = scratch.join("library.tar");
    let mut git = Command::new("git");
    git.current_dir(repository).args(["archive", "--output"]).arg(&archive).args([commit, LIBRARY]);
    tools::run(&mut git)
        .context("the released commit is needed: in a shallow clone, run `git fetch --unshallow`")?;
    tools::run(Command::new("tar").current_dir(scratch).arg("-xf").arg(&archive))?;
    Ok(scratch.join(LIBRARY))
}
