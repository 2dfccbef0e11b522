//! A process of an engine, with its log and its HTTP port.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use cluster::process::Process;
use cluster::tools;
use serde_json::Value;

use crate::zookeeper::java::FRUGAL_FLAGS;

/// How long an engine may take to start or to fail over.
const TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const LOG_TAIL_LINES: usize = 40;

/// Dropping it ends the process with SIGKILL.
pub(super) struct Service {
    name: String,
    process: Process,
    log: PathBuf,
    http_port: u16,
}

impl Service {
    /// Starts `command` in `dir`, where its log is too.
    pub fn start(name: &str, dir: &Path, http_port: u16, command: &mut Command) -> anyhow::Result<Service> {
        let path = dir.join(format!("{name}.log"));
        let log = File::create(&path)?;
        let process = Process::start(command.current_dir(dir).stdout(log.try_clone()?).stderr(log))?;
        Ok(Service { name: name.to_owned(), process, log: path, http_port })
    }

    /// Returns the body of a successful response.
    pub fn curl(&self, path: &str, flags: &[&str]) -> anyhow::Result<String> {
        tools::run(
            Command::new("curl")
                .args(["--silent", "--show-error", "--fail-with-body", "--noproxy", "*", "--max-time", "60"])
                .args(flags)
                .arg(format!("http://127.0.0.1:{}{path}", self.http_port)),
        )
    }

    /// Waits until the JSON at `path` satisfies `holds`, and returns it.
    pub fn wait_for(
        &mut self,
        what: &str,
        path: &str,
        holds: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<Value> {
        self.retry(what, |service| {
            let answer = serde_json::from_str(&service.curl(path, &[])?)?;
            ensure!(holds(&answer), "{path} is {answer}");
            Ok(answer)
        })
    }

    /// Repeats `attempt` until it succeeds. A failure has the end of the log.
    pub fn retry<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&Service) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) if self.process.has_ended()? || Instant::now() > deadline => {
                    bail!("{} never {what}: {error:#}\n{}", self.name, self.log_tail())
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn log_tail(&self) -> String {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
    }
}

/// Returns a directory of the Python package `requirement`, which is installed as `name` on first use.
pub(super) fn package_dir(name: &str, requirement: &str, dir: &str) -> anyhow::Result<PathBuf> {
    let python = tools::python_with(name, &[requirement])?;
    let script = "import sysconfig; print(sysconfig.get_path('purelib'))";
    let packages = tools::run(Command::new(python).args(["-c", script]))?;
    Path::new(packages.trim()).join(dir).canonicalize().with_context(|| format!("{requirement} has no {dir}"))
}

/// A JVM with all jars of `jars`, and its temporary files in `dir`.
pub(super) fn java(jars: &Path, dir: &Path) -> Command {
    let mut command = Command::new("java");
    command
        .args(FRUGAL_FLAGS)
        .arg(format!("-Djava.io.tmpdir={}", dir.display()))
        .arg("-cp")
        .arg(jars.join("*"));
    command
}
