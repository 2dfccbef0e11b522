//! Raises group 0 to a version at which it may serve. Until then no port or service of this member serves a client.
//!
//! | the log is below version 7, and | it is raised to | by |
//! |---|---|---|
//! | this release created every member's directory | the newest version | all members, as the bootstrap needs them all anyway |
//! | an older release created one | version 7, the last release's | a quorum |
//!
//! The other groups follow group 0 (`upgrade`). A log at version 7 is raised only by an operator, so the last release can take over again.

use std::time::Duration;

use node::{Version, VersionAnswer};
use sim_hooks::{knob, planted};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;

knob! {
    /// How far below the newest version a new cluster is born. A simulated cluster can then be finalized, like one of the last release.
    const VERSIONS_BEHIND: u32 = 0, simulated: 1..=1;
}

/// Between two attempts. It is short, because clients wait meanwhile.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Returns once group 0 is at a version that is served.
pub(crate) async fn run(keyspaces: Keyspaces) {
    let default = keyspaces.default_store();
    while default.trusts_peers() && default.version() < Version::OLDEST_SERVED {
        // Without a leader every attempt would count as a failed request.
        if default.leader().is_some()
            && let Err(error) = raise(&keyspaces).await
        {
            tracing::debug!("the cluster is not at a version that is served yet: {error}");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    keyspaces.0.wake_reconciler.notify_one();
}

async fn raise(keyspaces: &Keyspaces) -> Result<(), KeyspaceError> {
    let default = keyspaces.default_store();
    // After a restart the log may have a raise that this replica has not applied yet.
    keyspaces.barrier().await?;
    if default.version() >= Version::OLDEST_SERVED {
        return Ok(());
    }
    let version = match is_new(keyspaces).await? {
        true => {
            let newest = Version(Version::SUPPORTED.0 - VERSIONS_BEHIND.get() as u8);
            keyspaces.bind_members(newest).await?;
            newest
        }
        // Every member that takes part is bound to it, by its own start or by the greeting of a peer.
        false => Version::OLDEST_SERVED,
    };
    default.raise_version(version, keyspaces.timeout()).await.map_err(unavailable)
}

/// Whether this release created the directory of every member.
///
/// # Errors
/// That depends on a member that does not answer.
async fn is_new(keyspaces: &Keyspaces) -> Result<bool, KeyspaceError> {
    planted!(NewClusterIsBornOld => return Ok(false));
    if !keyspaces.0.config.port.version.report().is_founder {
        return Ok(false);
    }
    let answers = keyspaces.ask_versions(&keyspaces.current_members().await?, Version::UNBOUND).await;
    let is_founder =
        |answer: &VersionAnswer| answer.supported >= Version::SUPPORTED && answer.report.is_founder;
    if !answers.iter().flatten().all(is_founder) {
        return Ok(false);
    }
    match answers.into_iter().find_map(Result::err) {
        Some(error) => Err(unavailable(error)),
        None => Ok(true),
    }
}
