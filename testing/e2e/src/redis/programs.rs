//! Redis' own programs and source, from Debian and conda-forge.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use cluster::free_ports;
use cluster::process::Process;
use cluster::tools::{install, run, tools_dir};

use super::members::wait_until_serving;

/// No release of Debian has Redis 7.4. Trixie has the next one, 8.0, whose suite also runs against 7.4.
const SOURCES: &str = "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main";

/// The path of `redis-cli`, `redis-benchmark` or `redis-check-rdb`, which are installed on first use.
///
/// # Errors
/// The package cannot be had.
pub fn tool(name: &str) -> anyhow::Result<PathBuf> {
    let path = Path::new("/usr/bin").join(name);
    if !path.is_file() {
        install(&["redis-tools"])?;
    }
    Ok(path)
}

/// Redis itself. Debian's server package only adds a link to a program of the tools, and a service, which is not wanted.
///
/// # Errors
/// The package cannot be had.
pub fn server() -> anyhow::Result<PathBuf> {
    let link = tools_dir()?.join("redis-server");
    if !link.is_file() {
        std::os::unix::fs::symlink(tool("redis-check-rdb")?, &link)?;
    }
    Ok(link)
}

/// The directory of Valkey's programs, from conda-forge.
///
/// # Errors
/// The package cannot be had.
pub fn valkey() -> anyhow::Result<PathBuf> {
    cluster::tools::conda_programs("valkey9", &["valkey-server=9.1"])
}

/// The server of the version that a keyspace reports, from conda-forge.
pub(crate) fn redis_7_4() -> anyhow::Result<PathBuf> {
    Ok(cluster::tools::conda_programs("redis74", &["redis-server=7.4"])?.join("redis-server"))
}

/// A server, running. Dropping it kills it.
pub struct Redis {
    /// Its process.
    pub process: Process,
    /// Its port on the loopback interface.
    pub port: u16,
    _dir: tempfile::TempDir,
}

impl Redis {
    /// # Errors
    /// It does not start.
    pub fn start(flags: &[&str]) -> anyhow::Result<Redis> {
        Redis::start_program(&server()?, flags)
    }

    /// The same with another server, such as Valkey.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_program(program: &Path, flags: &[&str]) -> anyhow::Result<Redis> {
        let (dir, (port, _)) = (tempfile::tempdir()?, free_ports(1)?[0]);
        let mut command = Command::new(program);
        command
            .current_dir(dir.path())
            .args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""])
            .args(flags);
        let redis = Redis { process: Process::start(command.stdout(Stdio::null()))?, port, _dir: dir };
        wait_until_serving(&[port])?;
        Ok(redis)
    }
}

/// The source of Redis, for its test suite.
pub(super) fn source() -> anyhow::Result<PathBuf> {
    let dir = tools_dir()?.join("redis-suite");
    let source = dir.join("source");
    if !source.join("runtest").is_file() {
        fs::create_dir_all(dir.join("lists/partial"))?;
        fs::write(dir.join("sources.list"), SOURCES)?;
        let options = [
            format!("Dir::Etc::SourceList={}/sources.list", dir.display()),
            "Dir::Etc::SourceParts=-".to_owned(),
            format!("Dir::State::Lists={}/lists", dir.display()),
            format!("Dir::Cache={}", dir.display()),
        ];
        for arguments in [&["update"][..], &["source", "--download-only", "--tar-only", "redis"]] {
            let options = options.iter().flat_map(|option| ["--option", option]);
            run(Command::new("apt-get").current_dir(&dir).args(options).args(arguments))
                .context("cannot fetch Debian's source package redis")?;
        }
        fs::create_dir_all(&source)?;
        let extract = "tar --extract --strip-components 1 --directory source --file redis_8.0*.orig.tar.gz";
        run(Command::new("bash").current_dir(&dir).args(["-c", extract]))?;
    }
    if !Path::new("/usr/bin/tclsh").is_file() {
        install(&["tcl"])?;
    }
    Ok(source)
}
