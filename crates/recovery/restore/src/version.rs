//! Keeps a backup's `system` out of a cluster whose version is older than the backup's.
//!
//! An older release cannot read the services' newer rows. It would stop delivering a topic, and call a committed transaction unknown.

use api_types::backup::manifest::Manifest;
use api_types::upgrade::{self, UpgradeStatus};
use client::Client;
use keyspaces::DEFAULT;
use report::failure::Failure;

/// Refuses a cluster that must not be given the `system` of this backup.
pub(crate) async fn check_system_fits(client: &Client, manifest: &Manifest) -> Result<(), Failure> {
    let Some(needed) = manifest.cluster_version else { return Ok(()) };
    let active = client.in_keyspace(DEFAULT).api_get::<UpgradeStatus>(upgrade::PATH).await?.version;
    if active >= needed {
        return Ok(());
    }
    Err(Failure::new(format_args!(
        "the backup's keyspace system needs cluster version {needed}, and this cluster is at version {active}; nothing was restored"
    ))
    .next("upgrade every member and run `althing upgrade finalize`, or restore only the other keyspaces, with --keyspace"))
}
