//! The last things that the cluster did unasked, with their reasons. They are a cluster record, so every member can list them.

use futures_util::future::BoxFuture;
use types::{WallTime, Wire};

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;

const RECORD: &str = "automation.history";

/// The whole record is written each time.
const ACTIONS_MAX: usize = 200;

/// One thing that the cluster decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastAction {
    /// When.
    pub at: WallTime,
    /// What, for people.
    pub what: String,
    /// Why.
    pub reason: String,
}

types::wire_fields! { PastAction { at, what, reason } }

impl PastAction {
    /// One that is decided now.
    pub fn now(what: impl ToString, reason: impl ToString) -> PastAction {
        PastAction { at: node::cluster_time::now(), what: what.to_string(), reason: reason.to_string() }
    }
}

impl Keyspaces {
    /// The actions that this member has applied, the oldest first. It needs no quorum.
    ///
    /// # Errors
    /// A checkpoint is replacing the state of group 0.
    pub fn past_actions(&self) -> Result<Vec<PastAction>, KeyspaceError> {
        Ok(Vec::from_bytes(self.record(RECORD)?.bytes).unwrap_or_default())
    }

    /// Adds actions that have been taken. If group 0 fails just then, only the log has them.
    pub fn record_actions(&self, actions: Vec<PastAction>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if actions.is_empty() || !self.0.default.trusts_peers() {
                return;
            }
            let append = |all: &mut Vec<PastAction>| {
                all.extend(actions.iter().cloned());
                all.drain(..all.len().saturating_sub(ACTIONS_MAX));
            };
            if let Err(error) = self.update_list(RECORD, append).await {
                tracing::warn!("an automatic action is missing from the history: {error}");
            }
        })
    }

    /// Changes a cluster record that holds a list. `change` runs again if another change came first.
    pub(crate) async fn update_list<T: Wire>(
        &self,
        name: &str,
        change: impl Fn(&mut Vec<T>),
    ) -> Result<(), KeyspaceError> {
        loop {
            let record = self.record(name)?;
            let bytes = {
                let mut list = Vec::from_bytes(record.bytes).unwrap_or_default();
                change(&mut list);
                list.to_bytes()
            };
            if self.set_record(name, record.generation, bytes).await? {
                return Ok(());
            }
        }
    }
}
