//! ZooKeeper keyspaces with real processes: crashes, users, backups, stock clients, and a comparison with ZooKeeper itself.

mod cli;
mod crashes;
mod curator;
mod differential;
pub mod ensemble;
mod features;
mod import;
pub mod java;
mod kazoo_suite;
pub mod members;
mod script;

use cluster::tools::Althing;

/// `e2e zookeeper`.
#[derive(Debug, clap::Args)]
pub struct ZookeeperOptions {
    /// What to run
    #[arg(value_enum, default_values = ["smoke"])]
    parts: Vec<Part>,
    #[command(flatten)]
    generated: crate::differential::DifferentialOptions,
    /// Run only the tests of kazoo's suite that match this pytest expression
    #[arg(long, value_name = "EXPRESSION")]
    only: Option<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Part {
    /// kazoo's sessions, locks, watches and writes while the leader and then all members are killed
    Smoke,
    /// Bad packets, moved sessions, four-letter words, the quota, backups, browsing, users and TLS
    Features,
    /// kazoo's own test suite
    Kazoo,
    /// Generated requests get the same answers from Debian's ZooKeeper and from three members
    Differential,
    /// zkCli.sh prints the same as against Debian's ZooKeeper
    Cli,
    /// Curator's mutex, read-write lock, semaphore, leader latch and cache
    Curator,
    /// A Curator lock, writers and ephemeral nodes while the leader and all members are killed, several times
    Crashes,
    /// Data directories of Debian's ZooKeeper are imported, its client moves over, and an export goes back
    Import,
    /// Settings from zoo.cfg and a JAAS file: timeouts, packets, connections, SASL and super users
    Settings,
    /// Patroni with `ttl: 120` never has two primaries when one is cut off
    Patroni,
}

/// # Errors
/// A check fails, or a program is missing.
pub fn run(althing: &Althing, options: &ZookeeperOptions) -> anyhow::Result<()> {
    options.parts.iter().try_for_each(|part| match part {
        Part::Smoke => script::run(script::kazoo("smoke.py")?, &mut members::start(althing, 3)?),
        Part::Features => features::run(althing),
        Part::Kazoo => kazoo_suite::run(althing, options.only.as_deref()),
        Part::Cli => cli::run(althing),
        Part::Curator => curator::run(althing),
        Part::Crashes => crashes::run(althing),
        Part::Settings => {
            script::run(script::kazoo_with_sasl("settings.py")?, &mut members::start(althing, 1)?)
        }
        Part::Patroni => crate::patroni::partition::run(althing),
        Part::Import => import::run(althing),
        Part::Differential => differential::run(althing, &options.generated),
    })
}
