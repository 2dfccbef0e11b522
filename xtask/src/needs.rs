//! What a check needs of the machine, and how it is installed.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fmt};

use anyhow::{Context, ensure};

use crate::command::{cargo, output, root, run, succeeds};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    Root,
    X86_64,
    /// A Debian package.
    Package(&'static str),
    /// A program from any source, and the Debian package that has it.
    Tool(&'static str, &'static str),
    /// A program from any source, and its specification on conda-forge. [`program`] finds it.
    Conda(&'static str, &'static str),
    /// For suites that install programs from conda-forge themselves.
    Micromamba,
    /// With the well-known types.
    Protoc,
    /// ruff and mypy, which [`python_linter`] finds.
    PythonLinters,
    CargoDeny,
    /// The workspace's `rust-version` in [`oldest_rust_dir`], with the standard libraries of the other platforms.
    OldestRust,
    /// The database of known vulnerabilities, a Git repository that not every machine can reach.
    Advisories,
}

pub const AARCH64_LINUX: &str = "aarch64-unknown-linux-gnu";
pub const AARCH64_MACOS: &str = "aarch64-apple-darwin";
const OLDEST_RUST: &str = env!("CARGO_PKG_RUST_VERSION");

pub const CURL: Need = Need::Tool("curl", "curl");
pub const CXX: Need = Need::Tool("c++", "g++");
pub const GO: Need = Need::Tool("go", "golang-go");
pub const IP: Need = Need::Tool("ip", "iproute2");
pub const MDBOOK: Need = Need::Conda("mdbook", "mdbook=0.5");
pub const MEMCCAPABLE: Need = Need::Tool("memccapable", "libmemcached-tools");
pub const NGINX: Need = Need::Tool("nginx", "nginx-light");
pub const NPM: Need = Need::Tool("npm", "npm");
pub const OPENSSL: Need = Need::Tool("openssl", "openssl");
pub const SHELLCHECK: Need = Need::Tool("shellcheck", "shellcheck");
const STRACE: Need = Need::Tool("strace", "strace");
const VENV: Need = Need::Package("python3-venv");

/// What any suite of `e2e` may use.
pub const OF_SUITES: &[Need] =
    &[CURL, IP, OPENSSL, STRACE, VENV, Need::Tool("dig", "bind9-dnsutils"), Need::Tool("xz", "xz-utils")];

/// The peers and clients that `bench peers` does not fetch itself.
pub const OF_PEERS: &[Need] =
    &[Need::Package("memcached"), Need::Package("nghttp2-client"), MEMCCAPABLE, NGINX, STRACE];

/// Installs what is missing.
///
/// # Errors
/// Names what the machine lacks and cannot get.
pub fn provide(needs: &[Need]) -> anyhow::Result<()> {
    for need in [Need::Root, Need::X86_64, Need::Micromamba].iter().filter(|need| needs.contains(need)) {
        ensure!(need.is_met(), "needs {need}");
    }
    install_packages(needs)?;
    for need in needs.iter().filter(|need| !need.is_met()) {
        need.install().with_context(|| format!("needs {need}"))?;
        ensure!(need.is_met(), "needs {need}");
    }
    Ok(())
}

/// A program on `PATH`, or else where it is installed from conda-forge.
pub fn program(name: &str) -> PathBuf {
    on_path(name).unwrap_or_else(|| tools_dir().join(name).join("bin").join(name))
}

pub fn python_linter(name: &str) -> PathBuf {
    linters_dir().join("bin").join(name)
}

pub fn oldest_rust_dir() -> PathBuf {
    tools_dir().join(format!("rust-{OLDEST_RUST}"))
}

/// The suites install their programs here too.
pub fn tools_dir() -> PathBuf {
    root().join("target/tools")
}

impl Need {
    fn is_met(self) -> bool {
        match self {
            Need::Root => output(Command::new("id").arg("-u")).is_ok_and(|id| id.trim() == "0"),
            Need::X86_64 => cfg!(target_arch = "x86_64"),
            Need::Package(package) => is_installed(package),
            Need::Tool(name, _) => on_path(name).is_some(),
            Need::Conda(name, _) => program(name).is_file(),
            Need::Micromamba => on_path("micromamba").is_some(),
            // Debian keeps the well-known types in a package that it only recommends.
            Need::Protoc => {
                on_path("protoc").is_some()
                    && (!is_installed("protobuf-compiler") || is_installed("libprotobuf-dev"))
            }
            Need::PythonLinters => ["ruff", "mypy"]
                .iter()
                .all(|name| succeeds(Command::new(python_linter(name)).arg("--version"))),
            Need::CargoDeny => program("cargo-deny").is_file(),
            Need::OldestRust => {
                let has_library = |target: &str| oldest_rust_dir().join("lib/rustlib").join(target).is_dir();
                oldest_rust_dir().join("bin/rustc").is_file()
                    && has_library(AARCH64_LINUX)
                    && has_library(AARCH64_MACOS)
            }
            Need::Advisories => succeeds(Command::new(program("cargo-deny")).args(["fetch", "db"])),
        }
    }

    fn packages(self) -> Vec<&'static str> {
        match self {
            Need::Package(package) | Need::Tool(_, package) => vec![package],
            Need::Protoc => vec!["protobuf-compiler", "libprotobuf-dev"],
            _ => Vec::new(),
        }
    }

    /// Installs what does not come from Debian.
    fn install(self) -> anyhow::Result<()> {
        match self {
            Need::Conda(name, specification) => install_from_conda(&tools_dir().join(name), &[specification]),
            Need::OldestRust => install_from_conda(
                &oldest_rust_dir(),
                &[
                    &format!("rust={OLDEST_RUST}"),
                    &format!("rust-std-{AARCH64_LINUX}={OLDEST_RUST}"),
                    &format!("rust-std-{AARCH64_MACOS}={OLDEST_RUST}"),
                ],
            ),
            Need::PythonLinters => {
                let create =
                    || run(Command::new("python3").args(["-m", "venv", "--clear"]).arg(linters_dir()));
                create().or_else(|_| provide(&[VENV]).and_then(|()| create()))?;
                // mypy reads SQLAlchemy's types.
                run(Command::new(python_linter("pip")).args([
                    "install",
                    "--quiet",
                    "ruff",
                    "mypy",
                    "sqlalchemy",
                ]))
            }
            Need::CargoDeny => Need::Conda("cargo-deny", "cargo-deny=0.19").install().or_else(|_| {
                // It runs for seconds; optimised, it would be built for minutes.
                let prefix = tools_dir().join("cargo-deny");
                cargo(&[
                    "install",
                    "cargo-deny@^0.19",
                    "--locked",
                    "--debug",
                    "--root",
                    &prefix.to_string_lossy(),
                ])
            }),
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Need::Root => "root",
            Need::X86_64 => "x86-64",
            Need::Package(name) | Need::Tool(name, _) | Need::Conda(name, _) => name,
            Need::Micromamba => "micromamba",
            Need::Protoc => "protoc",
            Need::PythonLinters => "ruff and mypy",
            Need::CargoDeny => "cargo-deny",
            Need::OldestRust => concat!("Rust ", env!("CARGO_PKG_RUST_VERSION"), " from conda-forge"),
            Need::Advisories => "access to RustSec's database",
        })
    }
}

fn install_packages(needs: &[Need]) -> anyhow::Result<()> {
    let missing = needs.iter().filter(|need| !need.packages().is_empty() && !need.is_met());
    let packages: Vec<&str> = missing.flat_map(|need| need.packages()).collect();
    if packages.is_empty() {
        return Ok(());
    }
    let install = || {
        ensure!(Need::Root.is_met(), "only root can install that");
        // apt fails if it runs twice at once. The suites take the same lock.
        fs::create_dir_all(tools_dir())?;
        let lock = File::create(tools_dir().join("apt.lock"))?;
        lock.lock()?;
        run(Command::new("apt-get").args(["update", "-qq"]))?;
        run(Command::new("apt-get")
            .args(["install", "-y", "-qq"])
            .args(&packages)
            .env("DEBIAN_FRONTEND", "noninteractive"))
    };
    install().with_context(|| format!("needs Debian's {}", packages.join(" ")))
}

fn install_from_conda(prefix: &Path, specifications: &[&str]) -> anyhow::Result<()> {
    let create = ["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"];
    run(Command::new("micromamba").args(create).arg(prefix).args(specifications))
}

fn is_installed(package: &str) -> bool {
    let status =
        Command::new("dpkg-query").args(["--show", "--showformat=${db:Status-Status}", package]).output();
    status.is_ok_and(|status| status.stdout.starts_with(b"installed"))
}

fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?).map(|dir| dir.join(name)).find(|path| path.is_file())
}

fn linters_dir() -> PathBuf {
    tools_dir().join("python-linters")
}
