//! Confirms that the services have stopped, before a restore writes over `system`.
//!
//! **Invariant** (`PausedFirst`): no row is restored before the leader of `system` and every member that is up have dropped their work.
//! Restored rows are in doubt only from the end of the restore, so a service that still ran would act on them.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::SYSTEM;
use replica_reader::Cluster;
use rpc::{Codec, Declined, Method};
use service_kit::ApiError;
use sim_hooks::planted;
use types::NodeId;

/// A member declines until it has paused.
const HAS_PAUSED: Method<(), ()> = Method::new("restore.paused", Codec::EMPTY, Codec::EMPTY);

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const PAUSE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn serve(cluster: &Arc<Cluster>) {
    cluster.serve(&HAS_PAUSED, |cluster, ()| async move {
        cluster.host().has_paused().then_some(()).ok_or(Declined::new("its services still run"))
    });
}

/// Call it once `system` is hidden in the catalog.
pub(crate) async fn confirm(cluster: &Cluster) -> Result<(), ApiError> {
    planted!(ServicesAreNotPaused => return Ok(()));
    timing::retry_until(PAUSE_TIMEOUT, RETRY_DELAY, || ask_members(cluster), |_: &ApiError| true).await
}

async fn ask_members(cluster: &Cluster) -> Result<(), ApiError> {
    let members = cluster.host().members();
    let calls: Vec<_> =
        members.iter().map(|it| cluster.call(it.id, &HAS_PAUSED, &(), CALL_TIMEOUT)).collect();
    let answers = join_all(calls).await;
    let leader = leader_of_system(cluster)
        .ok_or_else(|| ApiError::unavailable(format_args!("{SYSTEM} has no leader")))?;
    for (member, answer) in members.iter().zip(answers) {
        let may_work =
            [leader, cluster.me()].contains(&member.id) || cluster.keyspaces().is_responsive(member.id);
        if may_work && let Err(error) = answer {
            return Err(ApiError::unavailable(format_args!(
                "the services have not paused: {}",
                types::with_sources(&error)
            )));
        }
    }
    Ok(())
}

fn leader_of_system(cluster: &Cluster) -> Option<NodeId> {
    cluster.keyspaces().locate(SYSTEM)?.shards.first()?.leader
}
