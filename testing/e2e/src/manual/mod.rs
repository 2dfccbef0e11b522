//! Runs the README, the manual's tutorial and topics, and the first example of each service's page, exactly as the Markdown has them.
//!
//! The examples use the standard ports, so they run in a network namespace of their own.

pub(crate) mod examples;
mod readme;
pub mod runbooks;
pub(crate) mod shell;
mod topics;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};

use self::examples::Example;
use self::shell::Shell;

const TUTORIAL: &str = "start.md";
const TOPICS: &str = "topics.md";
const README: &str = "../README.md";

/// Programs in `/usr/bin`, and their Debian packages.
const PROGRAMS: [(&str, &str); 6] = [
    ("curl", "curl"),
    ("dig", "bind9-dnsutils"),
    ("ip", "iproute2"),
    ("jq", "jq"),
    ("nc", "netcat-openbsd"),
    ("redis-cli", "redis-tools"),
];

/// Options of the suite.
#[derive(clap::Args)]
pub struct ManualOptions {
    /// Pages such as start.md, services/redis.md or ../README.md [default: the README, the tutorial, the topics and every service]
    pages: Vec<String>,
    /// The manual, such as share/doc/althing/docs of a package [default: the checkout's]
    #[arg(long, value_name = "DIR")]
    docs: Option<PathBuf>,
    /// This process already has its own network namespace
    #[arg(long, hide = true)]
    isolated: bool,
}

/// Runs the pages. One that fails does not stop the others.
///
/// # Errors
/// A command fails, or prints something other than its page shows.
pub fn run(althing: &Althing, options: &ManualOptions) -> anyhow::Result<()> {
    // This installs the clients, which is impossible from inside the namespace.
    let shell = shell(althing)?;
    if !options.isolated {
        return run_isolated();
    }
    let docs = options.docs.clone().unwrap_or_else(|| tools::scripts_dir().join("../../docs"));
    let read =
        |page: &str| std::fs::read_to_string(docs.join(page)).with_context(|| format!("cannot read {page}"));
    let pages =
        if options.pages.is_empty() { all_pages(&read("SUMMARY.md")?)? } else { options.pages.clone() };
    let tutorial = examples::parse(&read(TUTORIAL)?);
    let (dev, steps) = tutorial.split_first().context("the tutorial has no example")?;
    let mut failed = Vec::new();
    for page in pages {
        let examples = examples::parse(&read(&page)?);
        let outcome = match page.as_str() {
            README => readme::run(&shell, &althing.binary, &examples),
            TUTORIAL => run_with_cluster(&shell, dev, steps),
            TOPICS => topics::run(&shell, dev, &examples),
            _ => run_with_cluster(&shell, dev, examples.get(..1).unwrap_or_default()),
        };
        match outcome {
            Ok(()) => println!("manual: {page} runs as written"),
            Err(error) => {
                println!("manual: {page} FAILED: {error:#}");
                failed.push(page);
            }
        }
    }
    ensure!(failed.is_empty(), "examples failed in {}", failed.join(", "));
    Ok(())
}

/// Starts a cluster for each page, so that no example depends on another's data.
fn run_with_cluster(shell: &Shell, dev: &Example, examples: &[Example]) -> anyhow::Result<()> {
    let home = shell.new_home()?;
    let cluster = shell.start_in(&home, dev)?;
    let outcome = shell.run_in(&home, examples);
    outcome.and(shell::interrupt(cluster))
}

/// The README, the tutorial, the topics, and the services in the table of contents. Indented entries are further pages about the same service.
fn all_pages(summary: &str) -> anyhow::Result<Vec<String>> {
    let entries =
        summary.lines().filter_map(|line| line.strip_prefix("- [")?.split_once("](")?.1.strip_suffix(')'));
    let services: Vec<&str> = entries.filter(|page| page.starts_with("services/")).collect();
    ensure!(!services.is_empty(), "SUMMARY.md lists no service");
    Ok([README, TUTORIAL, TOPICS].into_iter().chain(services).map(str::to_owned).collect())
}

fn shell(althing: &Althing) -> anyhow::Result<Shell> {
    for (program, package) in PROGRAMS {
        if !Path::new("/usr/bin").join(program).is_file() {
            tools::install(&[package])?;
        }
    }
    let programs = [("althing", althing.binary.clone()), ("etcdctl", tools::etcd()?.join("etcdctl"))];
    Shell::new(&programs, &tools::python_with("python-kazoo", &["kazoo==2.11.0"])?)
}

fn run_isolated() -> anyhow::Result<()> {
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", "ip link set lo up && exec \"$@\" --isolated", "sh"])
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .status()
        .context("unshare is needed")?;
    ensure!(status.success(), "the examples ended with {status}");
    Ok(())
}
