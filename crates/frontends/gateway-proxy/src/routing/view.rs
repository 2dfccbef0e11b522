//! The gateway's copy of the routes and the catalog. A change of an instance touches only that instance in its service's pools;
//! a change of a route rebuilds only that route and the index of hosts.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{Event, EventKind, KeyValue};
use gateway_control::wire::{ACME_PREFIX, Feed, Row};
use gateway_control::{Certificates, ROUTES_PREFIX as PREFIX, Snapshot};
use gateway_routes::Route;
use registry_catalog::{Catalog, Service};

use super::active::ActiveRoute;
use super::former::FormerRoutes;
use super::table::{Placement, SharedTable, Table};
use crate::upstream::{BackendCache, ProbeSettings, Prober, Upstream};
use crate::util::now;

pub(crate) struct View {
    zone: Option<String>,
    placement: Placement,
    shared: SharedTable,
    certificates: Arc<Certificates>,
    catalog: Catalog,
    /// By route name, the JSON of the version in force.
    specs: Arc<BTreeMap<String, String>>,
    routes: BTreeMap<String, Arc<ActiveRoute>>,
    by_service: HashMap<String, Vec<Arc<Upstream>>>,
    former: FormerRoutes,
    pub(super) backends: BackendCache,
    prober: Arc<Prober>,
}

impl View {
    pub(crate) fn new(
        zone: Option<String>,
        placement: Placement,
        shared: SharedTable,
        certificates: Arc<Certificates>,
        workers: usize,
        prober: Arc<Prober>,
    ) -> View {
        View {
            zone,
            placement,
            shared,
            certificates,
            catalog: Catalog::default(),
            specs: Arc::default(),
            routes: BTreeMap::new(),
            by_service: HashMap::new(),
            former: FormerRoutes::default(),
            backends: BackendCache::new(workers),
            prober,
        }
    }

    pub(super) fn apply(&mut self, feed: Feed) {
        let (acme_rows, rows): (Vec<Row>, Vec<Row>) =
            feed.rows.into_iter().partition(|row| row.key.starts_with(ACME_PREFIX));
        self.certificates.apply(feed.reset, acme_rows);
        let (route_rows, catalog_rows): (Vec<Row>, Vec<Row>) =
            rows.into_iter().partition(|row| row.key.starts_with(PREFIX));
        let before = self.catalog.clone();
        let events = catalog_rows.into_iter().map(event);
        if feed.reset {
            self.catalog = Catalog::load(feed.revision, &events.map(|event| event.kv).collect::<Vec<_>>());
        } else {
            self.catalog.apply(feed.revision, &events.collect::<Vec<_>>());
        }
        let mut changes = BTreeMap::new();
        if feed.reset {
            changes.extend(self.specs.keys().map(|name| (name.clone(), None)));
        }
        changes.extend(route_rows.into_iter().map(|row| (row.key[PREFIX.len()..].to_owned(), row.value)));
        // New routes are published before old pools lose backends, in case one batch moves a route and empties its old service.
        let old_pools = (feed.reset || !changes.is_empty()).then(|| self.change_routes(changes));
        self.update_pools(&before, old_pools);
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        Snapshot { catalog: self.catalog.clone(), specs: self.specs.clone(), acme: self.certificates.acme() }
    }

    /// Returns the pools from before the change.
    fn change_routes(
        &mut self,
        changes: BTreeMap<String, Option<String>>,
    ) -> HashMap<String, Vec<Arc<Upstream>>> {
        for (name, json) in changes {
            match json {
                Some(json) if self.specs.get(&name) == Some(&json) => {}
                Some(json) => self.put_route(name, json),
                None => {
                    self.replace_route(&name, None);
                    Arc::make_mut(&mut self.specs).remove(&name);
                }
            }
        }
        let digest =
            self.specs.values().fold(0, |sum: u64, json| sum.wrapping_add(balancing::hash(json.as_bytes())));
        self.shared.store(Some(Arc::new(Table::new(
            self.routes.clone(),
            self.former.clone(),
            digest,
            &self.placement,
        ))));
        let old_pools = std::mem::take(&mut self.by_service);
        for upstream in self.routes.values().flat_map(|route| route.upstreams()) {
            self.by_service.entry(upstream.service.clone()).or_default().push(upstream.clone());
        }
        old_pools
    }

    /// A route that this gateway cannot read, perhaps from a newer release, leaves its old version in force.
    fn put_route(&mut self, name: String, json: String) {
        let spec = serde_json::from_str(&json).map_err(|error| error.to_string());
        let settings = match spec.and_then(|spec| Route::parse(&spec).map_err(|error| error.to_string())) {
            Ok(settings) => settings,
            Err(error) => return tracing::error!(route = name, error, "ignoring an invalid route"),
        };
        Arc::make_mut(&mut self.specs).insert(name.clone(), json);
        let bound = &settings.matching.gateways;
        if !(bound.is_empty() || self.placement.gateway.as_ref().is_some_and(|own| bound.contains(own))) {
            self.replace_route(&name, None);
            return;
        }
        let route =
            ActiveRoute::new(settings, self.routes.get(&name).map(Arc::as_ref), &self.prober, |upstream| {
                upstream.add_fixed(&mut self.backends);
                if let Some(service) = self.catalog.service(&upstream.service) {
                    upstream.update(&Service::default(), service, self.zone.as_deref(), &mut self.backends);
                }
            });
        self.replace_route(&name, Some(Arc::new(route)));
    }

    fn replace_route(&mut self, name: &str, new: Option<Arc<ActiveRoute>>) {
        let new_pools = || new.iter().flat_map(|new| new.upstreams());
        if let Some(old) = self.routes.remove(name) {
            self.former.note_change(now(), &old.settings, new.as_ref().map(|new| &new.settings));
            for pool in old.upstreams().filter(|old| !new_pools().any(|new| Arc::ptr_eq(old, new))) {
                pool.set_probe_settings(None);
            }
        }
        if let Some(new) = new {
            for pool in new.upstreams() {
                pool.set_probe_settings(Some(ProbeSettings::of(&new.settings)));
            }
            self.routes.insert(name.to_owned(), new);
        }
    }

    /// Brings the pools that were filled from `before` up to date. Those made since are current already.
    fn update_pools(&mut self, before: &Catalog, old_pools: Option<HashMap<String, Vec<Arc<Upstream>>>>) {
        let (pools, empty) = (old_pools.as_ref().unwrap_or(&self.by_service), Service::default());
        for name in self.catalog.services_changed_since(before) {
            let (old, new) =
                (before.service(name).unwrap_or(&empty), self.catalog.service(name).unwrap_or(&empty));
            for upstream in pools.get(name).into_iter().flatten() {
                upstream.update(old, new, self.zone.as_deref(), &mut self.backends);
            }
        }
    }
}

fn event(row: Row) -> Event {
    let kind = if row.value.is_some() { EventKind::Put } else { EventKind::Delete };
    let kv = KeyValue {
        key: row.key.into(),
        value: row.value.map(Bytes::from).unwrap_or_default(),
        ..KeyValue::default()
    };
    Event { kind, kv, prev_kv: None }
}
