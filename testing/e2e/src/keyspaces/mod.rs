//! Keyspaces on real processes, with `etcdctl` and the `althing` commands as clients.

mod backups;
mod dev;
mod faults;
mod lifecycle;
mod members;
mod recovery;
mod users;

use cluster::tools::Althing;

/// Which part runs.
#[derive(clap::Args)]
pub struct KeyspacesOptions {
    #[command(subcommand)]
    part: Option<Part>,
}

#[derive(clap::Subcommand)]
enum Part {
    /// The backup routes that serve every model.
    Backups,
    /// `althing dev` with a second keyspace: keys, revisions and leases are separate.
    Dev,
    /// Three keyspaces under load while leaders and all members are killed, and members are replaced.
    Faults,
    /// Damaged files of a keyspace, and `repair-quorum`.
    Recovery,
}

/// Runs one part; without one, the short suite: refusals, restarts, users and deletion.
///
/// # Errors
/// A claim does not hold.
pub fn run(althing: &Althing, options: &KeyspacesOptions) -> anyhow::Result<()> {
    match &options.part {
        None => lifecycle::run(althing),
        Some(Part::Backups) => backups::run(althing),
        Some(Part::Dev) => dev::run(althing),
        Some(Part::Faults) => faults::run(althing),
        Some(Part::Recovery) => recovery::run(althing),
    }
}
