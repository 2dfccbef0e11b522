//! What a service implements.

use std::sync::Arc;

use config::ports::BoundPort;
use report::failure::Failure;
use service_kit::Route;
use service_kit::fork::OpenWork;
use service_kit::work::WorkSource;
use serving::Tasks;
use serving::client_port::KeyspaceApi;
use serving::prometheus::Collector;

use crate::Context;

/// Routes on the client port, background work, or a port of its own. One value serves one member.
pub trait Service: Send + Sync + 'static {
    /// Its name in the status, and in `--listen` if it has a port.
    fn name(&self) -> &'static str;

    /// For a service with a port of its own, the keyspace to create. Such a service starts only if `--listen` names it.
    fn port_needs(&self) -> Option<NeededKeyspace> {
        None
    }

    /// Starts its background work, and adds its routes and metrics. Called once, after every model's front-end has started.
    ///
    /// # Errors
    /// It cannot start, and so neither can the member.
    fn start(&self, context: &Context, setup: &mut Setup, port: Option<BoundPort>) -> Result<(), Failure>;

    /// The work that it holds back after a restore, a forced promotion or a repair. `None` only if it stores nothing that makes it tell
    /// another system of an outcome. Called once, after [`start`](Service::start).
    fn on_fork(&self) -> Option<Arc<dyn OpenWork>>;
}

/// A keyspace that is created if it is missing.
#[derive(Clone, Copy, Debug)]
pub struct NeededKeyspace {
    /// Its name.
    pub name: &'static str,
    /// Its model.
    pub model: &'static str,
}

/// What models and services add to a member while it starts.
#[derive(Default)]
pub struct Setup {
    /// For the client port, in any order.
    pub routes: Vec<Route>,
    /// What answers the client port's requests that have no route. The front-end of the keyspace `default` sets it.
    pub keyspace_api: Option<Arc<dyn KeyspaceApi>>,
    /// For `/metrics`.
    pub collectors: Vec<Arc<dyn Collector>>,
    /// The parts of the listing of open work. Each has one of the `routes`.
    pub work_sources: Vec<WorkSource>,
    /// Waited for when the member stops.
    pub tasks: Tasks,
    /// What serves without the replicas. It is told to stop after them.
    pub last_tasks: Tasks,
}

impl Setup {
    /// Adds an API and its series.
    pub fn add(&mut self, routes: Vec<Route>, collector: Arc<dyn Collector>) {
        self.routes.extend(routes);
        self.collectors.push(collector);
    }
}
