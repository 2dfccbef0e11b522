//! The steps by which a restore takes the place of a keyspace in a running cluster.

use futures_util::future::BoxFuture;
use keyspace_catalog::{SYSTEM, Update};

use crate::cluster::Keyspaces;
use crate::error::KeyspaceError;
use crate::model::RESTORING_OPTION;

impl Keyspaces {
    /// Hides `system` from the services, until [`finish_restore`](Keyspaces::finish_restore).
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
}
