//! The protocol state of one stream: what the client has asked for, and what it has been sent.
//!
//! A response is sent only if the requested names or their resources have changed. Responses with clusters or listeners are
//! complete, because omission deletes; the others hold only what has changed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use etcd_machine::Revision;
use registry_catalog::Catalog;

use super::messages::{Any, DiscoveryRequest, DiscoveryResponse, Node, type_url};
use super::resources::{self, ALL_SERVICES, Kind};
use crate::names::Names;

/// The key in a proxy's node metadata that asks for a listener on an address.
const LISTEN_KEY: &str = "althing.listen";
const WILDCARD: &str = "*";

#[derive(Default)]
pub(super) struct Session {
    pub client_id: String,
    listen: Option<SocketAddr>,
    subscriptions: BTreeMap<Kind, Subscription>,
    responses_sent: u64,
}

#[derive(Default)]
struct Subscription {
    names: BTreeSet<String>,
    /// After this, an empty list means no resources, and no longer all.
    has_named_any: bool,
    /// What the client has, and the index that each was built at; `None` before the first response.
    sent: Option<BTreeMap<String, (Revision, Any)>>,
    last_nonce: String,
}

impl Session {
    /// Takes in a subscription, an acknowledgement or a rejection.
    ///
    /// # Errors
    /// The node's metadata is invalid.
    pub fn handle(&mut self, request: DiscoveryRequest) -> Result<(), String> {
        if let Some(node) = request.node {
            self.identify(node)?;
        }
        let Some(kind) = Kind::ALL.into_iter().find(|kind| type_url(kind.type_name()) == request.type_url)
        else {
            return Ok(());
        };
        let subscription = self.subscriptions.entry(kind).or_default();
        // A request that crossed a newer response is repeated when the client acknowledges that one.
        if subscription.sent.is_some()
            && !request.response_nonce.is_empty()
            && request.response_nonce != subscription.last_nonce
        {
            return Ok(());
        }
        subscription.names = request.resource_names.into_iter().collect();
        subscription.has_named_any |= !subscription.names.is_empty();
        Ok(())
    }

    /// The names of the resources of one kind that must be built for the next [`response`](Session::response).
    pub fn outdated(&self, kind: Kind, catalog: &Catalog, site: &Names) -> BTreeSet<String> {
        let Some(subscription) = self.subscriptions.get(&kind) else { return BTreeSet::new() };
        let built_at = |name: &str| Some(subscription.sent.as_ref()?.get(name)?.0);
        let mut names = subscription.wanted(kind, catalog, site, self.listen);
        names.retain(|name| built_at(name) != Some(index_of(kind, name, catalog)));
        names
    }

    /// The response that brings the client up to date in one kind, if any. Call it for each of [`Kind::ALL`] in turn.
    /// It builds the outdated resources that are not among those `shared` with other streams.
    pub fn response(
        &mut self,
        kind: Kind,
        catalog: &Catalog,
        site: &Names,
        shared: BTreeMap<String, Any>,
    ) -> Option<DiscoveryResponse> {
        let subscription = self.subscriptions.get_mut(&kind)?;
        let resources = subscription.refresh(kind, catalog, site, self.listen, shared)?;
        self.responses_sent += 1;
        let nonce = self.responses_sent.to_string();
        subscription.last_nonce.clone_from(&nonce);
        // Envoy does not use a changed cluster before it has received its endpoints again.
        if let (Kind::Cluster, Some(endpoints)) = (kind, self.subscriptions.get_mut(&Kind::Endpoints)) {
            endpoints.sent.iter_mut().for_each(BTreeMap::clear);
        }
        Some(DiscoveryResponse {
            version_info: catalog.revision().to_string(),
            resources,
            type_url: type_url(kind.type_name()),
            nonce,
        })
    }

    fn identify(&mut self, node: Node) -> Result<(), String> {
        self.client_id = node.id;
        if let Some(value) = node.metadata.unwrap_or_default().fields.get(LISTEN_KEY) {
            let text = &value.string_value;
            self.listen = Some(
                text.parse().map_err(|_| format!("node.metadata.{LISTEN_KEY}: {text:?} is not IP:PORT"))?,
            );
        }
        Ok(())
    }
}

impl Subscription {
    /// The resources to send, if a response is due.
    fn refresh(
        &mut self,
        kind: Kind,
        catalog: &Catalog,
        site: &Names,
        listen: Option<SocketAddr>,
        mut shared: BTreeMap<String, Any>,
    ) -> Option<Vec<Any>> {
        let is_first = self.sent.is_none();
        let mut previous = self.sent.take().unwrap_or_default();
        let mut current = BTreeMap::new();
        let mut changed = Vec::new();
        for name in self.wanted(kind, catalog, site, listen) {
            let index = index_of(kind, &name, catalog);
            let resource = match previous.remove(&name) {
                Some((built_at, resource)) if built_at == index => resource,
                old => {
                    let resource = shared
                        .remove(&name)
                        .unwrap_or_else(|| resources::build(kind, &name, catalog, site, listen));
                    if old.is_none_or(|(_, old)| old != resource) {
                        changed.push(resource.clone());
                    }
                    resource
                }
            };
            current.insert(name, (index, resource));
        }
        let current = self.sent.insert(current);
        match kind {
            Kind::Cluster | Kind::Listener => (is_first || !changed.is_empty() || !previous.is_empty())
                .then(|| current.values().map(|(_, resource)| resource.clone()).collect()),
            Kind::Endpoints | Kind::Routes => (!changed.is_empty()).then_some(changed),
        }
    }

    fn wanted(
        &self,
        kind: Kind,
        catalog: &Catalog,
        site: &Names,
        listen: Option<SocketAddr>,
    ) -> BTreeSet<String> {
        let mut names = self.names.clone();
        if names.remove(WILDCARD) || !self.has_named_any {
            match kind {
                Kind::Cluster => names.extend(resources::proxied_services(catalog, site).cloned()),
                Kind::Listener => names.extend(listen.map(|_| ALL_SERVICES.to_owned())),
                Kind::Endpoints | Kind::Routes => {}
            }
        }
        names
    }
}

/// A number that changes whenever the resource may have.
fn index_of(kind: Kind, name: &str, catalog: &Catalog) -> Revision {
    match kind {
        Kind::Cluster | Kind::Endpoints => catalog.service_index(name),
        Kind::Routes => catalog.indexes().instances.max(catalog.indexes().nodes),
        Kind::Listener => 0,
    }
}

#[cfg(test)]
mod tests {
    use etcd_machine::{Event, EventKind, KeyValue};
    use registry_catalog::{Instance, Row};

    use super::*;

    #[test]
    fn only_changed_resources_are_sent() {
        let mut catalog = catalog_with(&["db", "web"]);
        let mut session = Session::default();
        session.handle(request(Kind::Endpoints, &["db", "web"], "")).unwrap();
        assert_eq!(summary(&mut session, &catalog), [(Kind::Endpoints, 2)]);
        session.handle(request(Kind::Endpoints, &["db", "web"], "1")).unwrap();
        assert_eq!(summary(&mut session, &catalog), []);

        register(&mut catalog, "other", 1);
        assert_eq!(summary(&mut session, &catalog), []);
        register(&mut catalog, "web", 2);
        assert_eq!(
            session.outdated(Kind::Endpoints, &catalog, &Names::default()),
            BTreeSet::from(["web".to_owned()])
        );
        assert_eq!(summary(&mut session, &catalog), [(Kind::Endpoints, 1)]);
    }

    #[test]
    fn a_new_service_resends_all_clusters_and_then_their_endpoints() {
        let mut catalog = catalog_with(&["web", "consul", "web.service.consul", "*"]);
        let mut session = Session::default();
        session.handle(request(Kind::Cluster, &[], "")).unwrap();
        session.handle(request(Kind::Endpoints, &["web"], "")).unwrap();
        assert_eq!(summary(&mut session, &catalog), [(Kind::Cluster, 1), (Kind::Endpoints, 1)]);

        register(&mut catalog, "db", 1);
        assert_eq!(summary(&mut session, &catalog), [(Kind::Cluster, 2), (Kind::Endpoints, 1)]);
    }

    #[test]
    fn a_request_with_a_stale_nonce_is_ignored() {
        let catalog = catalog_with(&["db", "web"]);
        let mut session = Session::default();
        session.handle(request(Kind::Listener, &["web"], "")).unwrap();
        summary(&mut session, &catalog);
        session.handle(request(Kind::Listener, &["db", "web"], "0")).unwrap();
        assert_eq!(summary(&mut session, &catalog), []);
        session.handle(request(Kind::Listener, &["db", "web"], "1")).unwrap();
        assert_eq!(summary(&mut session, &catalog), [(Kind::Listener, 2)]);
    }

    fn request(kind: Kind, names: &[&str], nonce: &str) -> DiscoveryRequest {
        DiscoveryRequest {
            type_url: type_url(kind.type_name()),
            resource_names: names.iter().map(ToString::to_string).collect(),
            response_nonce: nonce.to_owned(),
            ..DiscoveryRequest::default()
        }
    }

    /// The type and the number of resources of each due response.
    fn summary(session: &mut Session, catalog: &Catalog) -> Vec<(Kind, usize)> {
        let count = |kind| {
            Some((kind, session.response(kind, catalog, &Names::default(), BTreeMap::new())?.resources.len()))
        };
        Kind::ALL.into_iter().filter_map(count).collect()
    }

    fn catalog_with(services: &[&str]) -> Catalog {
        let mut catalog = Catalog::default();
        let node =
            registry_catalog::Node { name: "n".into(), address: "127.0.0.1".into(), ..Default::default() };
        put(&mut catalog, &Row::Node(node));
        for service in services {
            register(&mut catalog, service, 1);
        }
        catalog
    }

    fn register(catalog: &mut Catalog, service: &str, port: u16) {
        let id = format!("{service}:{port}");
        put(
            catalog,
            &Row::Instance(Instance {
                node: "n".into(),
                id,
                service: service.into(),
                port,
                ..Instance::default()
            }),
        );
    }

    fn put(catalog: &mut Catalog, row: &Row) {
        let kv = KeyValue { key: row.key().encode(), value: row.encode(), ..KeyValue::default() };
        catalog.apply(catalog.revision() + 1, &[Event { kind: EventKind::Put, kv, prev_kv: None }]);
    }
}
