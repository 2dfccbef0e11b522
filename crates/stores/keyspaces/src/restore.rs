//! The steps by which a restore takes the place of a keyspace in a running cluster.

use api_types::fork::{Fork, ForkCause};
use futures_util::future::BoxFuture;
use keyspace_catalog::{SYSTEM, Update};

use crate::cluster::{Keyspaces, unavailable};
use crate::error::KeyspaceError;
use crate::fork;
use crate::model::RESTORING_OPTION;

impl Keyspaces {
    /// Hides `system` from the services, until [`finish_restore`](Keyspaces::finish_restore). They notice that a little later.
    ///
    /// # Errors
    /// It does not exist, or group 0 is not available.
    pub fn begin_restore(&self) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            let options = [(RESTORING_OPTION.to_owned(), Some(true.to_string()))].into();
            let update = Update { options, ..Update::default() };
            loop {
                let (generation, seen) = self.observe(&|_, _| false).await?;
                if self.replace_catalog(generation, &seen.update(SYSTEM, &update)?).await? {
                    return Ok(());
                }
            }
        })
    }

    /// Records the fork in `system`, and lets the services use that keyspace again. Open work is in doubt, unless it `is_resumed`.
    ///
    /// # Errors
    /// It does not exist, or group 0 is not available.
    pub fn finish_restore(&self, is_resumed: bool) -> BoxFuture<'_, Result<(), KeyspaceError>> {
        Box::pin(async move {
            if let Some(store) = self.open(SYSTEM).await?.groups[0].kv() {
                let fork = Fork { is_resumed, ..fork::new(ForkCause::Restore) };
                let event = fork::event(&fork, self.0.default.version());
                store
                    .propose(event, self.timeout())
                    .await
                    .map_err(unavailable)?
                    .result
                    .map_err(unavailable)?;
            }
            self.update_catalog(|catalog, _| catalog.without_option(SYSTEM, RESTORING_OPTION)).await.map(drop)
        })
    }
}
