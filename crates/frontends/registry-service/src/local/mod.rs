//! The instances and checks of an agent's or a member's own node. They need no quorum, and the catalog is kept in step with them.
//!
//! ```text
//!   /v1/agent/, files, probes, timers ──▶ Local ──sync──▶ the catalog
//!                                           └──definitions, results of TTL checks──▶ DataDir
//! ```
//!
//! Invariants:
//! - SavedFirst  A definition is in the data directory before it is acknowledged or visible.
//! - KeepsResult A result belongs to the check's id, so an edit of the check keeps it.
//! - Unchecked   After a start, a check is critical until it has run or been reported, with two exceptions. The result of a TTL check
//!   lasts for its TTL, unless the machine has rebooted. The result of a probe lasts if the node has counted as alive all along.

mod data_dir;
mod rows;
pub(crate) mod sync;
mod ttl_results;

use std::sync::Arc;

use registry_catalog::Node;
use service_kit::ApiError;
use tokio::sync::{Mutex, watch};

use crate::consul::Definitions;
use crate::local_callers::KnownCallers;
use crate::names::Names;
use crate::state::State;
pub use data_dir::DataDir;
use rows::Rows;
use ttl_results::TtlResults;

/// Reads an agent's configuration files, or says what is wrong with them. It may block.
pub type ReadDefinitions = Arc<dyn Fn() -> Result<Definitions, String> + Send + Sync>;

pub(crate) struct Local {
    /// As the flags describe it.
    pub node: Node,
    /// Always `Some`. Its revisions count this process's changes, and are unrelated to the cluster's.
    pub states: watch::Sender<Option<Arc<State>>>,
    pub progress: watch::Sender<sync::Progress>,
    pub callers: KnownCallers,
    writer: Arc<Mutex<(Rows, Option<DataDir>)>>,
    /// With the state that their files held at the start.
    ttl_results: Option<(TtlResults, Arc<State>)>,
    /// Locked for a whole reload, so that an older reading cannot overwrite a newer one.
    read_definitions: Mutex<ReadDefinitions>,
}

impl Local {
    /// Also returns the names that the agent last heard from a member.
    pub fn new(
        node: Node,
        mut data_dir: Option<DataDir>,
        read_definitions: ReadDefinitions,
    ) -> (Local, Names) {
        let saved = data_dir.as_ref().map(|dir| dir.saved().clone()).unwrap_or_default();
        let mut rows = Rows::restore(&node, saved);
        let (ttl_results, found) = data_dir.as_mut().and_then(|dir| dir.ttl_results.take()).unzip();
        for result in found.iter().flatten() {
            rows.restore_result(result);
        }
        let state = Arc::new(rows.state.clone());
        let names = rows.names.clone();
        let local = Local {
            node,
            states: watch::Sender::new(Some(state.clone())),
            progress: watch::Sender::default(),
            callers: KnownCallers::default(),
            writer: Arc::new(Mutex::new((rows, data_dir))),
            ttl_results: ttl_results.map(|results| (results, state)),
            read_definitions: Mutex::new(read_definitions),
        };
        (local, names)
    }

    pub fn state(&self) -> Arc<State> {
        self.states.borrow().clone().unwrap_or_default()
    }

    /// Applies all of `edit`, or nothing.
    pub async fn change<T>(
        &self,
        edit: impl FnOnce(&mut Rows) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let mut writer = self.writer.clone().lock_owned().await;
        let mut rows = writer.0.clone();
        let result = edit(&mut rows)?;
        let states = self.states.clone();
        // This finishes even if the caller goes away, so that memory and disk agree.
        let commit = move || {
            let (current, data_dir) = &mut *writer;
            if let Some(data_dir) = data_dir.as_mut().filter(|_| rows.differs_from(current)) {
                data_dir.save(rows.to_saved())?;
            }
            states.send_replace(Some(Arc::new(rows.state.clone())));
            *current = rows;
            Ok::<(), std::io::Error>(())
        };
        serving::spawn_blocking(commit).await.map_err(ApiError::internal)?.map_err(ApiError::internal)?;
        Ok(result)
    }

    /// Writes the results of TTL checks to the data directory, until it is dropped.
    pub async fn keep_results(&self) {
        match &self.ttl_results {
            Some((results, restored)) => results.follow(restored.clone(), &self.states).await,
            None => std::future::pending().await,
        }
    }

    /// Waits until a restart would find the current results, unless the disk is slow.
    pub async fn wait_for_results(&self) {
        if let Some((results, _)) = &self.ttl_results {
            results.wait(self.state().revision()).await;
        }
    }

    pub async fn reload(&self) -> Result<(), ApiError> {
        let reader = self.read_definitions.lock().await;
        let read = reader.clone();
        let definitions = serving::spawn_blocking(move || read()).await.map_err(ApiError::internal)?;
        let definitions = definitions.map_err(ApiError::internal)?;
        self.change(|rows| rows.set_definitions(&definitions)).await
    }
}
