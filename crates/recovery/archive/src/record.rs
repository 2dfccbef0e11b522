//! The cluster's [`Ancestry`], which it keeps as JSON in a cluster record of group 0.

use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::Keyspaces;
use recovery_core::archive::Ancestry;
use types::with_sources;

use crate::Error;

const NAME: &str = "archive";

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The record, as it was read.
#[derive(Default)]
pub(crate) struct Record {
    pub(crate) ancestry: Ancestry,
    generation: u64,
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

/// Records what a new cluster is being restored from, so that its first timeline has a parent. A PBFT cluster has no archive, and
/// records nothing.
pub fn record_restore<'a>(keyspaces: &'a Keyspaces, ancestry: &'a Ancestry) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        while keyspaces.default_store().trusts_peers() {
            let recorded = async { Record::read(keyspaces)?.replace(keyspaces, ancestry).await };
            match recorded.await {
                Ok(()) => return,
                Err(error) => {
                    tracing::warn!("cannot record the source of the restore yet: {}", with_sources(&error))
                }
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    })
}
