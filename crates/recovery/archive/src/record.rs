//! The cluster's [`Ancestry`], which it keeps as JSON in a cluster record of group 0.

use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::{Feature, Keyspaces};
use recovery_core::archive::Ancestry;
use tokio::time::Instant;
use types::with_sources;

use crate::Error;

const NAME: &str = "archive";

/// A new cluster raises its version within this time, unless a member is too old.
const VERSION_DELAY: Duration = Duration::from_secs(15);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The record, as it was read.
#[derive(Default)]
pub(crate) struct Record {
    pub(crate) ancestry: Ancestry,
    generation: u64,
}

/// Whether the cluster's version has such records.
pub(crate) fn is_available(keyspaces: &Keyspaces) -> bool {
    keyspaces.has(Feature::Ancestry) && keyspaces.default_store().version().has(Feature::Ancestry)
}

impl Record {
    pub(crate) fn read(keyspaces: &Keyspaces) -> Result<Record, Error> {
        let stored = keyspaces.record(NAME)?;
        let ancestry =
            if stored.bytes.is_empty() { Ancestry::Unknown } else { serde_json::from_slice(&stored.bytes)? };
        Ok(Record { ancestry, generation: stored.generation })
    }

    /// Fails if it has changed since it was read, which only another leader does.
    pub(crate) async fn replace(&self, keyspaces: &Keyspaces, ancestry: &Ancestry) -> Result<(), Error> {
        let is_set =
            keyspaces.set_record(NAME, self.generation, serde_json::to_vec(ancestry)?.into()).await?;
        if is_set { Ok(()) } else { Err(Error::Deposed) }
    }
}

/// Records what a new cluster is being restored from, so that its first timeline has a parent. A cluster that cannot have an archive
/// of this version records nothing.
pub fn record_restore<'a>(keyspaces: &'a Keyspaces, ancestry: &'a Ancestry) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let deadline = Instant::now() + VERSION_DELAY;
        while keyspaces.default_store().trusts_peers() {
            if is_available(keyspaces) {
                let recorded = async { Record::read(keyspaces)?.replace(keyspaces, ancestry).await };
                match recorded.await {
                    Ok(()) => return,
                    Err(error) => {
                        tracing::warn!(
                            "cannot record the source of the restore yet: {}",
                            with_sources(&error)
                        )
                    }
                }
            } else if Instant::now() >= deadline {
                return;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    })
}
