//! How the clients of a data model are served.

use std::sync::Arc;

use keyspaces::Model;
use service_kit::Importer;
use serving::{Listener, Tasks};

use crate::{Context, Setup};

/// Starts a front-end's background work, and adds its routes and metrics. Called once, before any service starts.
pub type StartFrontend = Box<dyn FnOnce(&Context, &mut Setup) -> Frontend>;

/// Serves the listeners of a keyspace's own port until the tasks stop. The keyspace, given by name, may not exist yet.
pub type ServePort = Box<dyn Fn(&Context, &str, Vec<Listener>, &mut Tasks) + Send + Sync>;

/// A data model, and the front-end through which clients use its keyspaces.
pub struct ServedModel {
    /// The model.
    pub model: Arc<dyn Model>,
    /// Starts the front-end.
    pub start_frontend: StartFrontend,
}

/// A front-end that has started.
pub struct Frontend {
    /// Called for each port, in `--listen` or in the catalog, whose keyspace has the model.
    pub serve_port: ServePort,
    /// Loads a backup into one of its keyspaces. `None` if a client does that by the model's own API.
    pub importer: Option<Arc<dyn Importer>>,
}

impl ServedModel {
    /// Joins a model to its front-end.
    pub fn new(
        model: impl Model,
        start_frontend: impl FnOnce(&Context, &mut Setup) -> Frontend + 'static,
    ) -> ServedModel {
        ServedModel { model: Arc::new(model), start_frontend: Box::new(start_frontend) }
    }
}
