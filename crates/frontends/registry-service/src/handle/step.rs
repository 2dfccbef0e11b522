//! A change of the registry as one step ([`service_kit::run_step`]) on this process's copy of the rows.

use bytes::Bytes;
use etcd_machine::Revision;
use futures_util::future::BoxFuture;
use service_kit::{ApiError, Planner, run_step};

use super::Registry;
use crate::state::{Transaction, WriteSet};

type Plan<'a> = dyn FnMut(&mut Transaction<'_>) -> Result<(), ApiError> + Send + 'a;

/// A loose guard sends the value twice, so a larger value gets one only after a conflict.
const LOOSE_VALUE_BYTES_MAX: usize = 4096;

struct Change<'a, 'p> {
    registry: &'a Registry,
    plan: &'a mut Plan<'p>,
    writes: Option<WriteSet>,
    /// Of the commit, or else of the state that was planned on.
    revision: Revision,
    /// The longest value that the next attempt guards loosely.
    loose_bytes_max: usize,
}

/// Returns the revision of the commit. This is the part of an update that is compiled once for all plans.
pub(super) async fn run(registry: &Registry, plan: &mut Plan<'_>) -> Result<Revision, ApiError> {
    // An agent's plans compare whole instances with the catalog, which their guards do not cover.
    let is_fresh = registry.is_agent();
    if is_fresh {
        registry.latest().await?
    } else {
        registry.local().await?
    };
    let mut change =
        Change { registry, plan, writes: None, revision: 0, loose_bytes_max: LOOSE_VALUE_BYTES_MAX };
    run_step(&mut change, is_fresh).await?;
    Ok(change.revision)
}

impl Planner for Change<'_, '_> {
    type Error = ApiError;

    fn plan(&mut self) -> Result<Option<Bytes>, ApiError> {
        let state = self.registry.loaded().expect("a step begins with a loaded copy");
        let mut txn = Transaction::new(&state);
        (self.plan)(&mut txn)?;
        self.revision = state.revision();
        self.writes = txn.finish();
        Ok(self.writes.as_ref().map(WriteSet::first_row))
    }

    fn catch_up(&mut self) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move { self.registry.latest().await.map(drop) })
    }

    fn commit(&mut self) -> BoxFuture<'_, Result<bool, ApiError>> {
        Box::pin(async move {
            let registry = self.registry;
            let mut writes = self.writes.take().expect("a write was planned");
            // A row that an earlier release has written fails every loose guard, so an exact one comes next.
            self.loose_bytes_max = if writes.loosen(self.loose_bytes_max) { 0 } else { usize::MAX };
            if let Some(revision) = registry.backend.commit(writes).await? {
                self.revision = revision;
                registry.reach(revision).await.ok();
                return Ok(true);
            }
            registry.stats.write_conflicts.add(1);
            registry.reach(registry.backend.version_after_conflict().await?).await?;
            Ok(false)
        })
    }
}
