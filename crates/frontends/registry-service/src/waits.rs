//! When a request that waits for a change must end without one.
//!
//! A member learns from its life cycle that it is cut off or replaced. An agent has to ask, because a dead link is as silent as a key
//! that does not change. It then tells its own life cycle, so that its waits end in the same way.

use std::time::Duration;

use http::StatusCode;
use service_kit::{ApiError, SYSTEM};
use serving::lifecycle::CutOff;
use serving::{Freshness, Interruption};
use sim_hooks::{planted, reached};
use tokio::time::MissedTickBehavior;

use crate::feed::{self, MemberClient};
use crate::handle::Registry;
use crate::stats::InFlight;

/// What a wait promises unless its client has said `?stale`.
pub(crate) const FRESH: Freshness<'static> = Freshness::Of(SYSTEM);

/// Not 503, after which an agent would ask the next member of the same cluster, and its client would wait on.
pub(crate) const REPLACED: StatusCode = StatusCode::MISDIRECTED_REQUEST;

const PING_INTERVAL: Duration = Duration::from_secs(1);

/// An agent is cut off after so many pings in a row have failed. Each goes first to a member that has not failed yet.
const MISSED_PINGS_MAX: u32 = 3;

impl Registry {
    /// Returns when a wait that begins with this call must end.
    pub(crate) fn interrupted<'a>(
        &'a self,
        freshness: Freshness<'a>,
    ) -> impl Future<Output = Interruption> + 'a {
        planted!(CutOffQueryKeepsWaiting => let freshness = Freshness::StaleAllowed);
        let interrupted = self.shutdown.lifecycle().interrupted(freshness);
        async move {
            let _counted = (freshness == FRESH).then(|| InFlight::new(&self.fresh_waits));
            interrupted.await
        }
    }
}

/// The answer to a wait that was interrupted. It is never 500, which Consul's Go lock takes for a reason to hold on and ask again.
pub(crate) fn refusal(registry: &Registry, interruption: Interruption) -> ApiError {
    match interruption {
        Interruption::Replaced => ApiError::new(REPLACED, "replaced", interruption),
        Interruption::CutOff if registry.is_agent() => {
            ApiError::unavailable("this agent reaches no member that has a leader")
        }
        Interruption::CutOff | Interruption::Stopping => ApiError::unavailable(interruption),
    }
}

/// Finds out whether an agent is cut off, while any wait depends on it. Runs until it is dropped.
///
/// The members judge whether they have a leader, so an ordinary election fails no ping, whatever its time-out is.
pub(crate) async fn watch_members(registry: &Registry, client: &dyn MemberClient) {
    let mut ticks = tokio::time::interval(PING_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut missed: u32 = 0;
    loop {
        ticks.tick().await;
        if missed == 0 && registry.fresh_waits.get() == 0 {
            continue;
        }
        missed = match feed::ping(client).await {
            Err(error) if error.status.is_server_error() => {
                tracing::debug!(%error, "no member confirms that it has a leader");
                missed.saturating_add(1)
            }
            // Any other refusal comes from a member too.
            Ok(()) | Err(_) => 0,
        };
        reached!("an agent finds that it is cut off", if missed == MISSED_PINGS_MAX);
        let cut_off = CutOff { others: missed >= MISSED_PINGS_MAX, ..CutOff::default() };
        registry.shutdown.lifecycle().set_cut_off(cut_off);
    }
}
