//! Runs the manual's runbooks. This installs the programs that they need, and `testing/e2e/runbooks` does the rest.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

use crate::registry::setup::conda_program;

const UPGRADING: &str = "operating/upgrading.md";
const APPLICATIONS: &str = "migrating/applications.md";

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

/// What the recipes of [`APPLICATIONS`] need besides.
const RECIPE_PACKAGES: [(&str, &str); 4] = [
    ("/usr/bin/php", "php-cli"),
    ("/usr/bin/sidekiq", "ruby-sidekiq"),
    ("/usr/sbin/haproxy", "haproxy"),
    ("/usr/share/doc/php-redis", "php-redis"),
];
const RECIPE_NODE_PACKAGES: [&str; 3] = ["bullmq@6.9", "ioredis@6.2", "redis@6.4"];
const RECIPE_PYTHON_PACKAGES: [&str; 4] = ["redis==8.2.1", "celery==5.7.*", "packaging", "pymemcache==4.0.0"];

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
    let runs = |name: &str| {
        !is_shuffled && (options.pages.is_empty() || options.pages.iter().any(|page| page.starts_with(name)))
    };
    ensure!(!runs(UPGRADING) || options.released.is_some(), "{UPGRADING} needs --released");
    install(&PACKAGES)?;
    if is_shuffled {
        install(&SHUFFLED_PACKAGES)?;
    }
    let etcd = tools::etcd()?;
    let mut programs = vec![
        ("althing", althing.binary.clone()),
        ("consul", conda_program("consul")?),
        ("etcd", etcd.join("etcd")),
        ("etcdctl", etcd.join("etcdctl")),
        ("etcdutl", etcd.join("etcdutl")),
    ];
    if runs(APPLICATIONS) {
        programs.extend(programs_of_recipes()?);
    }
    let status = Command::new("/usr/bin/python3")
        .arg("-B")
        .arg(tools::scripts_dir().join(if is_shuffled { "runbooks/shuffled.py" } else { "runbooks/main.py" }))
        .args(programs.iter().map(|(name, file)| format!("--program={name}={}", file.display())))
        .args(options.released.iter().map(|file| format!("--program=released={}", file.display())))
        .args(options.update.then_some("--update"))
        .args(&options.pages)
        .args(options.shuffled.iter().map(u64::to_string))
        .status()
        .context("cannot start python3")?;
    ensure!(status.success(), "the runbooks ended with {status}");
    Ok(())
}

/// The machines hide `/usr/local/bin` and the home directories, so they get Node.js and the libraries as programs.
fn programs_of_recipes() -> anyhow::Result<[(&'static str, PathBuf); 4]> {
    install(&RECIPE_PACKAGES)?;
    let node = tools::run(Command::new("node").args(["--print", "process.execPath"]))?;
    let python = tools::system_python_with("python-recipes", &RECIPE_PYTHON_PACKAGES)?;
    let environment = python.ancestors().nth(2).context("an interpreter lies in its environment's `bin`")?;
    Ok([
        ("node", node.trim_end().into()),
        ("node_modules", tools::node_modules_with(&RECIPE_NODE_PACKAGES)?.join("node_modules")),
        ("recipe-python", environment.to_owned()),
        ("recipes", tools::scripts_dir().join("clients/recipes")),
    ])
}

fn install(packages: &[(&str, &str)]) -> anyhow::Result<()> {
    for (file, package) in packages {
        if !Path::new(file).exists() {
            tools::install(&[package])?;
        }
    }
    Ok(())
}
