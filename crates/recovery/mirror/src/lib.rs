//! A cluster that follows another, can take its place, and can hand it back.
//!
//! ```text
//!   the source's members:  serve ── cuts, entries, checkpoints ──┐          (or an archive)
//!                                                                ▼
//!   the mirror's leader:   driver ──▶ receive ──▶ relay log ──▶ apply ──▶ steps in each group's own log
//! ```
//!
//! Invariants:
//! - `WholeCutsOnly`: once a mirror has had a consistent state, it begins to apply a cut only when its relay log holds all of it. So it
//!   can always reach a consistent state without its source.
//! - `FrozenBeforeOpened`: in a switchover the mirror takes writes only after it has applied a cut of the frozen source, and the source
//!   takes writes again only after the mirror has given the switchover up.
//! - `NeverFollowsAStranger`: a mirror replaces its data only by that of the timeline that an operator has named.
//! - `SourceNeverWaits`: the source's logs keep entries for a mirror only up to a bound.
//!
//! Not here: how a group executes its source's entries (`state-machine`), and how a cut is taken (`backup`).
//! `docs/internals/mirror.md` describes the whole.

pub mod api;
mod apply;
mod archived;
mod compare;
mod conform;
mod driver;
mod followers;
mod groups;
mod live;
mod operator;
mod protocol;
mod receive;
mod relay;
mod role;
mod serve;
mod source;
mod status;
mod switchover;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use keyspaces::Keyspaces;
use member::{Context, Setup};
use service_kit::ApiError;
use streams::Cluster;

type Result<T, E = ApiError> = std::result::Result<T, E>;

/// Before work that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// One member's part, whatever the cluster's role.
struct Mirror {
    cluster: Arc<Cluster>,
    allows_anonymous: bool,
    followers: followers::Followers,
}

/// Serves the routes and the other members' calls. Nothing runs until the cluster has a mirror, or is one.
pub fn start(context: &Context, setup: &mut Setup, cluster: Arc<Cluster>) {
    let allows_anonymous = context.config.allows_anonymous_backups;
    let mirror = Arc::new(Mirror { cluster, allows_anonymous, followers: Default::default() });
    mirror.serve_groups();
    mirror.serve_followers();
    setup.routes.push(serve::route(&mirror));
    setup.add(operator::routes(&mirror), mirror.clone());
    context.host.spawn(serving::supervise("drives the mirror", mirror, Mirror::drive));
}

impl Mirror {
    fn keyspaces(&self) -> &Keyspaces {
        self.cluster.keyspaces()
    }

    /// For one call within the cluster.
    fn timeout(&self) -> Duration {
        keyspaces::request_timeout(self.keyspaces().config().election_timeout)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn unavailable(error: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(error)
}
