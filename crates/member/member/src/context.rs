//! What a member gives its models and services.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use config::Config;
use config::undecided::Undecided;
use forwarding::Forwarder;
use keyspaces::Keyspaces;
use service_kit::{Host, Importer};
use serving::Acceptor;
use serving::client_port::ClientPort;
use serving::login::KeyspaceGuard;
use serving::prometheus::Collectors;
use tls::Tls;
use tls::rustls::ServerConfig as ServerTls;
use tokio::sync::watch;

use crate::catalog_ports::CatalogPorts;
use crate::health::Health;
use crate::keyspace_guard::Guard;
use crate::{Frontend, Service};

/// A running member, as its models and services see it. Cheap to clone.
#[derive(Clone)]
pub struct Context {
    /// Its configuration.
    pub config: Arc<Config>,
    /// The data models, and their keyspaces and replicas.
    pub keyspaces: Keyspaces,
    /// Etcd keyspaces, users, peers and outbound connections.
    pub host: Host,
    /// Reaches the hosts of keyspaces that have no replica here.
    pub forwarder: Forwarder,
    /// Accepts connections on a port of one's own, and does the TLS handshake.
    pub acceptor: Acceptor,
    /// The metrics and health of all parts. Empty until they have all started.
    pub collectors: Collectors,
    /// The certificates of the peer port and the client port, by the port's name.
    pub certificates: Vec<(&'static str, Arc<Tls<ServerTls>>)>,
    /// Every service, started or not.
    pub services: Arc<[Arc<dyn Service>]>,
    /// By the name of the model.
    pub(crate) frontends: Arc<OnceLock<BTreeMap<&'static str, Frontend>>>,
    pub(crate) client_port: Arc<OnceLock<ClientPort>>,
    pub(crate) started_services: Arc<OnceLock<Vec<&'static str>>>,
    pub(crate) health: Arc<Health>,
    pub(crate) guard: Arc<Guard>,
    pub(crate) catalog_ports: Arc<CatalogPorts>,
    pub(crate) undecided: watch::Sender<Option<Undecided>>,
}

impl Context {
    /// Waits until every replica has caught up, except those whose group is down as a whole. `false` if the member fails first.
    pub async fn ready(&self) -> bool {
        self.keyspaces.default_store().wait_ready().await
            && self.unready().wait_for(Option::is_none).await.is_ok()
    }

    /// Follows why the member is not ready; `None` while it is.
    pub fn unready(&self) -> watch::Receiver<Option<String>> {
        self.health.unready.subscribe()
    }

    /// The client port; `None` until every model and service has started.
    pub fn client_port(&self) -> Option<&ClientPort> {
        self.client_port.get()
    }

    /// What an API on the client port must ask before it serves a keyspace. Routes need not: the client port asks for them.
    pub fn keyspace_guard(&self) -> Arc<dyn KeyspaceGuard> {
        self.guard.clone()
    }

    /// The names in `--listen` that a keyspace can have only with the given model, or not at all.
    pub fn reserved_names(&self) -> Vec<(&'static str, Option<&'static str>)> {
        let of_models = self
            .keyspaces
            .models()
            .iter()
            .filter_map(|model| Some((model.default_keyspace()?, Some(model.name()))));
        let of_services = self.services.iter().filter_map(|service| {
            let needed = service.port_needs()?;
            Some((service.name(), (needed.name == service.name()).then_some(needed.model)))
        });
        of_models.chain(of_services).collect()
    }

    /// The [`importer`](Frontend::importer) of each model, by its name. Empty until the services start.
    pub fn importers(&self) -> BTreeMap<&'static str, Option<Arc<dyn Importer>>> {
        let frontends = self.frontends.get().into_iter().flatten();
        frontends.map(|(model, frontend)| (*model, frontend.importer.clone())).collect()
    }

    pub(crate) fn frontend(&self, model: &str) -> Option<&Frontend> {
        self.frontends.get()?.get(model)
    }
}
