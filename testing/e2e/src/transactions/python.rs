//! The suites that are written in Python. They use the package as users get it: built as a wheel, and installed outside the checkout.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::tools;
use cluster::wait::until_ok_async;
use tempfile::TempDir;

use super::bank::{BETWEEN_FAULTS, VICTIMS, is_quiet, strike};
use super::rig::Rig;

const PACKAGES: [&str; 16] = [
    "alembic",
    "sqlalchemy[asyncio]",
    "django",
    "djangorestframework",
    "django-ninja",
    "fastapi",
    "httpx",
    "python-multipart",
    "psycopg[binary]",
    "psycopg2-binary",
    "asyncpg",
    "pymysql",
    "aiomysql",
    "cryptography",
    "pytest",
    "flit_core",
];
const APPLICATIONS: usize = 2;
const COMMITS_BETWEEN_FAULTS: usize = 10;

pub struct Installed {
    python: PathBuf,
    dir: TempDir,
}

pub fn clients(rig: &Rig, arguments: &[String]) -> anyhow::Result<()> {
    if !Path::new("/usr/sbin/pgbouncer").is_file() {
        tools::install(&["pgbouncer"])?;
    }
    let installed = Installed::new()?;
    succeed(
        installed
            .python(rig)
            .args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"])
            .arg(scripts())
            .args(arguments),
    )
}

/// Generates Go, Java and TypeScript clients from a member's OpenAPI document, and runs a program with each.
pub fn generated(rig: &Rig) -> anyhow::Result<()> {
    // Only what is missing: Debian's npm conflicts with other builds of Node.js.
    for (program, package) in [("go", "golang-go"), ("javac", "default-jdk-headless"), ("npm", "npm")] {
        if Command::new(program).arg("-help").output().is_err() {
            tools::install(&[package])?;
        }
    }
    if !std::fs::exists("/usr/share/java/jakarta-annotation-api.jar")? {
        tools::install(&["libjakarta-annotation-api-java"])?;
    }
    let (python, dir) =
        (tools::python_with("openapi-generator", &["openapi-generator-cli==7.26.0"])?, tempfile::tempdir()?);
    succeed(with_rig(Command::new(python).current_dir(&dir).arg(scripts().join("generated/run.py")), rig))
}

pub async fn bank(rig: &mut Rig, duration: Duration) -> anyhow::Result<()> {
    let installed = Installed::new()?;
    let [mut open, mut work, mut audit] = ["open", "work", "audit"].map(|step| {
        let mut command = installed.python(rig);
        command.arg(scripts().join("bank.py")).arg(step);
        command
    });
    succeed(&mut open)?;
    let mut applications =
        (0..APPLICATIONS).map(|_| Process::start(&mut work)).collect::<Result<Vec<_>, _>>()?;
    let (started, mut faults) = (Instant::now(), 0);
    while started.elapsed() < duration || faults < VICTIMS.len() {
        let_bank_work(&installed).await?;
        let (victim, application) =
            (VICTIMS[faults % VICTIMS.len()], &mut applications[faults % APPLICATIONS]);
        println!("{:>4} s  killing: an application, and {victim:?}", started.elapsed().as_secs());
        ensure!(!application.has_ended()?, "an application has failed");
        *application = Process::start(&mut work)?;
        strike(rig, victim).await?;
        faults += 1;
    }
    let_bank_work(&installed).await?;
    drop(applications);
    let last_fault = Instant::now();
    until_ok_async("nothing is prepared or open", async || is_quiet(rig).await).await?;
    println!(
        "{faults} rounds of faults; nothing was prepared {:.1?} after the applications' end",
        last_fault.elapsed()
    );
    succeed(&mut audit)
}

/// Waits until transfers commit, so that no fault meets an idle bank.
async fn let_bank_work(installed: &Installed) -> anyhow::Result<()> {
    let book = installed.dir.path().join("book");
    let committed = || std::fs::read_to_string(&book).unwrap_or_default().matches("committed").count();
    let before = committed();
    tokio::time::sleep(BETWEEN_FAULTS).await;
    until_ok_async("transfers commit", async || {
        ensure!(committed() >= before + COMMITS_BETWEEN_FAULTS, "too few do");
        Ok(())
    })
    .await
}

impl Installed {
    pub fn new() -> anyhow::Result<Installed> {
        let (python, dir) = (tools::python_with("transactions", &PACKAGES)?, tempfile::tempdir()?);
        let pip = |arguments: &[&str]| {
            tools::run(Command::new(&python).current_dir(&dir).args(["-m", "pip"]).args(arguments))
        };
        let source = tools::scripts_dir().join("../../clients/python");
        pip(&[
            "wheel",
            "--no-index",
            "--no-build-isolation",
            source.to_str().context("the path is not UTF-8")?,
        ])?;
        pip(&["install", "--no-index", "--find-links=.", "--target=site", "althing"])?;
        Ok(Installed { python, dir })
    }

    /// Where the programs run.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub fn python(&self, rig: &Rig) -> Command {
        let mut command = Command::new(&self.python);
        with_rig(&mut command, rig).current_dir(&self.dir).env("PYTHONPATH", self.dir.path().join("site"));
        command
    }
}

/// Tells a program where the cluster and the databases are.
pub fn with_rig<'c>(command: &'c mut Command, rig: &Rig) -> &'c mut Command {
    command
        .env("ALTHING", rig.members.cluster.program())
        .env("ALTHING_ENDPOINTS", rig.members.cluster.endpoints())
        .env("DATABASE_CA", rig.authority.certificate_file())
        .env("URL_PG", rig.postgres.url(rig.postgres.port))
        .env("URL_MARIA", rig.mariadb.url(rig.mariadb.port))
}

pub fn scripts() -> PathBuf {
    tools::scripts_dir().join("clients/transactions")
}

pub fn succeed(command: &mut Command) -> anyhow::Result<()> {
    let status = command.status()?;
    ensure!(status.success(), "{} ended with {status}", command.get_program().display());
    Ok(())
}
