//! A cluster that follows another, can take its place, and can hand it back.
//!
//! ```text
//!   the source's members:  serve ── cuts, entries, checkpoints ──┐          (or an archive)
//!                                                                ▼
//!   the mirror's leader:   driver ──▶ receive ──▶ relay log ──▶ apply ──▶ steps in each group's own log
//! ```
//!
//! This crate calls, waits and stores. Each change of role, and each cut to apply, is decided by [`recovery_core::mirror`], which asserts
//! their invariants. The source never waits for a mirror, except for a bounded time after a member's start (`restart`).
//!
//! The driver asserts what the core cannot see. A broken invariant restarts the driver, and leaves the member running.
//! - `WholeCutsOnly`: a cut enters the relay log only after every shard's entries up to exactly that cut.
//! - `ProgressNeverRetreats`: the stored progress is within what the relay log has received.
//! - `NoItemIsSkipped`: each item of the relay log is applied before the progress passes it.
//! - `OneWriter`: after a freeze, group 0 takes no writes until the role changes.
//!
//! Not here: how a group executes its source's entries (`state-machine`), how replicas are read (`replica-reader`), and how a keyspace without
//! a log is compared (its `Model`). `docs/internals/mirror.md` describes the whole.

pub mod api;
mod apply;
mod archived;
mod compare;
mod conform;
mod discovery;
mod driver;
mod error;
mod followers;
mod groups;
mod live;
mod operator;
mod pages;
mod parts;
#[cfg(development)]
mod planted;
mod promotion;
mod protocol;
mod receive;
mod relay;
mod restart;
mod role;
mod serve;
mod source;
mod status;
mod step;
mod switchover;

use std::sync::Arc;
use std::time::Duration;

use keyspaces::{Catalog, Keyspaces};
use member::{Context, Setup};
use replica_reader::Cluster;

pub use restart::defer_writes;

type Result<T, E = error::Error> = std::result::Result<T, E>;

/// Before work that has failed is tried again.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// How much longer a write of this size may take within the cluster. The node repeats a lost write by itself, so an earlier timeout would
/// only put a second copy beside the first.
fn transit_time(bytes: usize) -> Duration {
    const BYTES_PER_SECOND_MIN: usize = 64 << 10;
    Duration::from_secs((bytes / BYTES_PER_SECOND_MIN) as u64)
}

/// One member's part, whatever the cluster's role.
struct Mirror {
    cluster: Arc<Cluster>,
    allows_anonymous: bool,
    contacts: followers::Contacts,
}

/// Serves the routes and the other members' calls. Nothing runs until the cluster has a mirror, or is one.
pub fn start(context: &Context, setup: &mut Setup, cluster: Arc<Cluster>) {
    let allows_anonymous = context.config.allows_anonymous_backups;
    let mirror = Arc::new(Mirror { cluster, allows_anonymous, contacts: followers::Contacts::new() });
    mirror.serve_groups();
    mirror.serve_notices();
    setup.routes.extend(serve::routes(&mirror));
    setup.add(operator::routes(&mirror), mirror.clone());
    if context.keyspaces.default_store().defers_writes() {
        context.host.spawn(serving::supervise("asks the mirrors", mirror.clone(), Mirror::resume_writes));
    }
    context.host.spawn(serving::supervise("drives the mirror", mirror, Mirror::drive));
}

impl Mirror {
    fn keyspaces(&self) -> &Keyspaces {
        self.cluster.keyspaces()
    }

    /// The catalog that this member has applied.
    fn catalog(&self) -> Result<Catalog> {
        Ok(self.keyspaces().stored_catalog()?.1)
    }

    /// For one call within the cluster.
    fn timeout(&self) -> Duration {
        keyspaces::request_timeout(self.keyspaces().config().election_timeout)
    }
}
