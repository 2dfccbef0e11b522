//! Runs the manual's runbooks. This installs the programs that they need, and `testing/e2e/runbooks` does the rest.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

use crate::registry::setup::conda_program;

const UPGRADING: &str = "operating/upgrading.md";

/// Files that the pages need, and their Debian packages.
const PACKAGES: [(&str, &str); 13] = [
    ("/usr/bin/curl", "curl"),
    ("/usr/bin/dig", "bind9-dnsutils"),
    ("/usr/bin/ip", "iproute2"),
    ("/usr/bin/jq", "jq"),
    ("/usr/bin/memcached", "memcached"),
    ("/usr/bin/nc", "netcat-openbsd"),
    ("/usr/bin/openssl", "openssl"),
    ("/usr/bin/python3", "python3"),
    ("/usr/bin/redis-server", "redis-server"),
    ("/usr/lib/python3/dist-packages/kazoo/client.py", "python3-kazoo"),
    ("/usr/lib/python3/dist-packages/pymemcache/__init__.py", "python3-pymemcache"),
    ("/usr/sbin/nginx", "nginx-light"),
    ("/usr/share/zookeeper/bin/zkServer.sh", "zookeeper"),
];

/// What `--shuffled` needs besides.
const SHUFFLED_PACKAGES: [(&str, &str); 2] =
    [("/usr/bin/faketime", "faketime"), ("/usr/sbin/sshd", "openssh-server")];

/// Options of the suite.
#[derive(clap::Args)]
pub struct RunbooksOptions {
    /// Pages such as operating/members.md, or one scene such as operating/recovery.md#mirror [default: all]
    pages: Vec<String>,
    /// The released althing binary that the page on upgrading starts from; `cargo xtask check manual` builds it
    #[arg(long, value_name = "FILE")]
    released: Option<PathBuf>,
    /// Write each output that differs into its page
    #[arg(long)]
    update: bool,
    /// Instead, take one cluster through the runbooks in the order that a seed chooses; comma-separated
    #[arg(long, value_name = "SEEDS", value_delimiter = ',', conflicts_with_all = ["pages", "released", "update"])]
    shuffled: Vec<u64>,
}

/// Runs the pages. One that fails does not stop the others.
///
/// # Errors
/// A command fails, or prints something other than its page shows.
pub fn run(althing: &Althing, options: &RunbooksOptions) -> anyhow::Result<()> {
    let is_shuffled = !options.shuffled.is_empty();
    let upgrades = options.pages.is_empty() || options.pages.iter().any(|page| page.starts_with(UPGRADING));
    ensure!(is_shuffled || !upgrades || options.released.is_some(), "{UPGRADING} needs --released");
    for (file, package) in PACKAGES.into_iter().chain(SHUFFLED_PACKAGES.into_iter().filter(|_| is_shuffled)) {
        if !Path::new(file).is_file() {
            tools::install(&[package])?;
        }
    }
    let etcd = tools::etcd()?;
    let programs = [
        ("althing", althing.binary.clone()),
        ("consul", conda_program("consul")?),
        ("etcd", etcd.join("etcd")),
        ("etcdctl", etcd.join("etcdctl")),
        ("etcdutl", etcd.join("etcdutl")),
    ];
    let status = Command::new("/usr/bin/python3")
        .arg("-B")
        .arg(tools::scripts_dir().join(if is_shuffled { "runbooks/shuffled.py" } else { "runbooks/main.py" }))
        .args(programs.map(|(name, file)| format!("--program={name}={}", file.display())))
        .args(options.released.iter().map(|file| format!("--program=released={}", file.display())))
        .args(options.update.then_some("--update"))
        .args(&options.pages)
        .args(options.shuffled.iter().map(u64::to_string))
        .status()
        .context("cannot start python3")?;
    ensure!(status.success(), "the runbooks ended with {status}");
    Ok(())
}
