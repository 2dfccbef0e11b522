//! A member's side of backups: exports without a quorum, the schedule, stopped data directories, and the repair of shards.
//!
//! ```text
//!   streams: cuts and exports ──▶ backups ──┬──▶ routes ──▶ althing snapshot save
//!                 └──▶ repair               └──▶ schedule ──▶ a directory, or S3
//!   data directories ──▶ stopped ──▶ althing snapshot save --data-dir
//! ```
//!
//! **Invariant** (`GapsAreNamed`): a file either has every write that was acknowledged before it was begun, or names its gaps. The files of
//! one backup are from one [`Cut`](replica_reader::Cut), or name that as a gap.
//!
//! Not here: the models' formats (their [`Exporter`](keyspaces::export::Exporter)), and verifying and restoring files (`backup-files`, `restore`).

mod any_model;
mod backups;
mod credentials;
mod directory;
mod drill;
mod file;
mod pause;
mod planted;
mod repair;
mod routes;
mod saved;
mod schedule;
mod stopped;

use std::sync::Arc;

use destination::Destination;
use member::{Context, Setup};
use replica_reader::Cluster;
use report::failure::Failure;

use credentials::CredentialsWatch;
use directory::DirectoryWatch;
pub use file::{keyspace_file, with_checksum};
pub use stopped::StoppedMembers;

/// Serves the routes and the other members' calls, and takes backups if `--backup-to` asks for them.
///
/// # Errors
/// The settings for S3 are not usable.
pub fn start(context: &Context, setup: &mut Setup) -> Result<Arc<Cluster>, Failure> {
    let cluster = Cluster::start(context.host.clone(), context.keyspaces.clone());
    let backups = backups::Backups::start(cluster.clone());
    pause::serve(&cluster);
    drill::start(&cluster, context.config.backup.is_some(), setup);
    setup.routes.push(repair::route(&cluster));
    setup.add(routes::routes(&backups, context.config.allows_anonymous_backups), backups.clone());
    setup.routes.extend(any_model::routes(context, cluster.clone()));
    saved::start(context, setup);
    let run = schedule::Run::start(&cluster);
    if let Some(settings) = &context.config.backup {
        let destination = Destination::open_through(&settings.destination, cluster.host().outbound())?;
        if destination::is_remote(&settings.destination) {
            setup.collectors.push(CredentialsWatch::start(&cluster, destination.clone()));
        } else {
            setup.collectors.push(DirectoryWatch::start(&cluster, settings.destination.clone().into()));
        }
        setup.collectors.push(schedule::start(backups, run, destination, settings));
    }
    Ok(cluster)
}
