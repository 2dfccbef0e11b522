//! A member's side of backups: exports without a quorum, the schedule, stopped data directories, and the repair of shards.
//!
//! ```text
//!   cut ──▶ captures ──▶ moment ──┐
//!   running replicas ──replicas──▶ live ──┬──▶ routes ──▶ althing snapshot save
//!                         │               └──▶ schedule ──▶ a directory, or S3
//!                         └──▶ repair
//!   data directories ──▶ stopped ──▶ althing snapshot save --data-dir
//! ```
//!
//! **Invariant:** a file either has every write that was acknowledged before it was begun, or names its gaps. The files of
//! one backup are from one [`Cut`], or name that as a gap.
//!
//! Not here: the models' formats (their [`Exporter`](keyspaces::export::Exporter)), and verifying and restoring files (`migrate`).

mod captures;
mod cut;
mod file;
mod live;
mod moment;
mod repair;
mod replicas;
mod routes;
mod schedule;
mod stopped;
mod transfer;

use std::sync::Arc;

use member::{Context, Setup};
use report::failure::Failure;

pub use captures::Count;
pub use cut::{Cut, Point};
pub use file::with_checksum;
pub use live::Cluster;
pub use schedule::{open_destination, open_location};
pub use stopped::StoppedMembers;

/// Serves the routes and the other members' calls, and takes backups if `--backup-to` asks for them.
///
/// # Errors
/// The settings for S3 are not usable.
pub fn start(context: &Context, setup: &mut Setup) -> Result<Arc<Cluster>, Failure> {
    let cluster = live::Cluster::start(context);
    setup.routes.push(repair::start(&cluster.replicas));
    setup.add(routes::routes(&cluster, context.config.allows_anonymous_backups), cluster.clone());
    if let Some(settings) = &context.config.backup {
        setup.collectors.push(schedule::start(cluster.clone(), settings)?);
    }
    Ok(cluster)
}
