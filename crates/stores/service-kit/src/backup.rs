//! Whether members import a model's keyspaces.

use std::sync::Arc;

use crate::Importer;

/// How the keyspaces of a model are restored.
#[derive(Clone)]
pub enum BackupMethod {
    /// The member imports a byte stream, so a client need not know the model.
    Streams(Arc<dyn Importer>),
    /// A client drives the import by the model's own API.
    ByClient,
}
