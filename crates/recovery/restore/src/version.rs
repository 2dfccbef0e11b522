//! Keeps a backup's `system` out of a cluster whose version is older than the backup's.
//!
//! An older release cannot read the services' newer rows. It would stop delivering a topic, and call a committed transaction unknown.

use std::time::Duration;

use api_types::backup::manifest::Manifest;
use api_types::upgrade::{self, UpgradeStatus};
use client::Client;
use client::api::ApiFailure;
use http::StatusCode;
use keyspaces::DEFAULT;
use report::failure::Failure;
use state_machine::Version;

/// A new cluster raises its version within this time after its start.
const RAISE_TIME_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

enum CheckError {
    TooOld {
        active: u8,
    },
    /// The cluster could not be asked.
    Unknown(Failure),
}

/// Refuses a cluster that must not be given the `system` of this backup.
pub(crate) async fn check_system_fits(client: &Client, manifest: &Manifest) -> Result<(), Failure> {
    let Some(needed) = manifest.cluster_version else { return Ok(()) };
    let cluster = client.in_keyspace(DEFAULT);
    let check = || async {
        match active_version(&cluster).await.map_err(CheckError::Unknown)? {
            active if active < needed => Err(CheckError::TooOld { active }),
            _ => Ok(()),
        }
    };
    let may_pass = |error: &CheckError| matches!(error, CheckError::TooOld { .. });
    timing::retry_until(RAISE_TIME_MAX, POLL_INTERVAL, check, may_pass).await.map_err(|error| match error {
        CheckError::Unknown(failure) => failure,
        CheckError::TooOld { active } => Failure::new(format_args!(
            "the backup's keyspace system needs cluster version {needed}, and this cluster is at version {active}; nothing was restored"
        ))
        .next("upgrade every member and run `althing upgrade finalize`, or restore only the other keyspaces, with --keyspace"),
    })
}

async fn active_version(cluster: &Client) -> Result<u8, Failure> {
    match cluster.api_get::<UpgradeStatus>(upgrade::PATH).await {
        // Releases up to 0.2.0 lack the route.
        Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(Version::BASE.0),
        answer => Ok(answer?.version),
    }
}
