//! The in-memory view of all rows, updated one revision at a time.
//!
//! Invariants:
//!   Incremental     a change touches only the instances that it affects
//!   NoMissedChange  an index is never below the revision of the last change that it covers, on any member
//!   QuietHeartbeat  rewriting a row with the same content moves no index and changes no `Service`

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_machine::{Event, EventKind, KeyValue, Revision};
use imbl::ordmap::DiffItem;
use imbl::{OrdMap, OrdSet};

use crate::aliases::Aliases;
use crate::{Check, Endpoint, Instance, Key, Node, Row, RowKey, Service, Stored};

/// All nodes, instances and checks at one revision. Cloning it is cheap.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    revision: Revision,
    indexes: Indexes,
    nodes: OrdMap<String, Stored<Node>>,
    instances: OrdMap<Key, Stored<Instance>>,
    checks: OrdMap<Key, Stored<Check>>,
    /// Pairs of an instance and the id of one of its checks. A node's own checks are under the empty instance id.
    checks_by_instance: OrdSet<(Key, String)>,
    /// By lower-case name. No service here is empty.
    services: OrdMap<String, Service>,
    aliases: Aliases,
}

/// For each table, a revision at or after its last change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Indexes {
    /// Of the nodes.
    pub nodes: Revision,
    /// Of the instances.
    pub instances: Revision,
    /// Of the checks.
    pub checks: Revision,
    /// Of the set of services that have lost their last instance.
    pub removed_services: Revision,
}

/// The instances whose endpoints must be rebuilt.
type Affected = BTreeSet<Key>;

impl Catalog {
    /// Builds the view from all pairs under [`crate::PREFIX`], read at `revision`.
    ///
    /// Every index starts at `revision`, because the pairs do not show when something was last deleted (NoMissedChange).
    pub fn load(revision: Revision, pairs: &[KeyValue]) -> Catalog {
        let indexes =
            Indexes { nodes: revision, instances: revision, checks: revision, removed_services: revision };
        let mut catalog = Catalog { revision, indexes, ..Catalog::default() };
        let mut affected = Affected::new();
        for pair in pairs {
            catalog.put(pair, &mut affected);
        }
        catalog.rebuild_endpoints(affected);
        catalog
    }

    /// Applies the events under [`crate::PREFIX`] up to `revision`, in order. Other keys are ignored.
    pub fn apply(&mut self, revision: Revision, events: &[Event]) {
        self.revision = self.revision.max(revision);
        let mut affected = Affected::new();
        for event in events {
            match event.kind {
                EventKind::Put => self.put(&event.kv, &mut affected),
                EventKind::Delete => self.delete(&event.kv.key, &mut affected),
            }
        }
        self.rebuild_endpoints(affected);
    }

    /// The revision that the view reflects.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// When each table last changed.
    pub fn indexes(&self) -> Indexes {
        self.indexes
    }

    /// A service that has instances. Names ignore ASCII case.
    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.get(&name.to_ascii_lowercase())
    }

    /// A revision at or after the last change of a service, even of one without instances.
    pub fn service_index(&self, name: &str) -> Revision {
        self.service(name).map_or(self.indexes.removed_services, Service::index)
    }

    /// The services that have instances, by lower-case name.
    pub fn services(&self) -> impl ExactSizeIterator<Item = (&String, &Service)> {
        self.services.iter()
    }

    /// The lower-case names of the services that were added, changed or removed since an earlier version.
    pub fn services_changed_since<'a>(&'a self, earlier: &'a Catalog) -> impl Iterator<Item = &'a String> {
        earlier.services.diff(&self.services).map(changed_key)
    }

    /// The checks whose rows were written or deleted since an earlier version.
    pub fn checks_changed_since<'a>(&'a self, earlier: &'a Catalog) -> impl Iterator<Item = &'a Key> {
        earlier.checks.diff(&self.checks).map(changed_key)
    }

    /// One node.
    pub fn node(&self, name: &str) -> Option<&Stored<Node>> {
        self.nodes.get(name)
    }

    /// The node with this id, in any case.
    pub fn node_with_id(&self, id: &str) -> Option<&Stored<Node>> {
        self.node(self.aliases.node_with_id(id)?)
    }

    /// The stored [name](RowKey::name) that equals this key's but for its case. An exact match comes first.
    pub fn spelling(&self, key: &RowKey) -> Option<&str> {
        let exact = |key: &RowKey| match key {
            RowKey::Node(name) => self.node(name).map(|node| node.name.as_str()),
            RowKey::Instance(key) => self.instance(key).map(|instance| instance.id.as_str()),
            RowKey::Check(key) => self.check(key).map(|check| check.id.as_str()),
        };
        let folded = key.folded();
        exact(key).or_else(|| exact(&folded)).or_else(|| self.aliases.spelling(&folded))
    }

    /// All nodes, by name.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &Stored<Node>> {
        self.nodes.values()
    }

    /// One instance.
    pub fn instance(&self, key: &Key) -> Option<&Stored<Instance>> {
        self.instances.get(key)
    }

    /// One instance with its node and checks.
    pub fn endpoint(&self, key: &Key) -> Option<&Arc<Endpoint>> {
        self.service(&self.instance(key)?.service)?.endpoint(key)
    }

    /// The instances on a node, by id.
    pub fn instances_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Stored<Instance>> {
        on_node(&self.instances, node)
    }

    /// One check.
    pub fn check(&self, key: &Key) -> Option<&Stored<Check>> {
        self.checks.get(key)
    }

    /// All checks, by node and id.
    pub fn checks(&self) -> impl ExactSizeIterator<Item = &Stored<Check>> {
        self.checks.values()
    }

    /// The checks of a node and of its instances, by id.
    pub fn checks_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Stored<Check>> {
        on_node(&self.checks, node)
    }

    /// An instance's own checks, or with an empty id the node's.
    pub fn checks_of<'a>(&'a self, instance: &'a Key) -> impl Iterator<Item = &'a Stored<Check>> {
        self.checks_by_instance
            .range((instance.clone(), String::new())..)
            .take_while(move |(owner, _)| owner == instance)
            .filter_map(|(owner, id)| self.checks.get(&Key::new(&owner.node, id)))
    }

    /// All rows, in the form that [`Catalog::load`] takes: for a cache on disk or a copy in another process.
    pub fn pairs(&self) -> impl Iterator<Item = KeyValue> {
        let nodes = self.nodes.values().map(|node| node.to_pair(Row::Node));
        let instances = self.instances.values().map(|instance| instance.to_pair(Row::Instance));
        let checks = self.checks.values().map(|check| check.to_pair(Row::Check));
        nodes.chain(instances).chain(checks)
    }
}

impl Catalog {
    fn put(&mut self, pair: &KeyValue, affected: &mut Affected) {
        match Row::decode(pair) {
            Ok(Row::Node(node)) => self.set_node(node.name.clone(), Some(Stored::new(node, pair)), affected),
            Ok(Row::Instance(instance)) => {
                self.set_instance(instance.key(), Some(Stored::new(instance, pair)), affected);
            }
            Ok(Row::Check(check)) => self.set_check(check.key(), Some(Stored::new(check, pair)), affected),
            Err(error) if pair.key.starts_with(crate::PREFIX.as_bytes()) => {
                tracing::warn!(key = ?pair.key, %error, "ignoring an invalid row of the service catalog");
                self.delete(&pair.key, affected);
            }
            Err(_) => {}
        }
    }

    fn delete(&mut self, key: &[u8], affected: &mut Affected) {
        match RowKey::decode(key) {
            Some(RowKey::Node(name)) => self.set_node(name, None, affected),
            Some(RowKey::Instance(key)) => self.set_instance(key, None, affected),
            Some(RowKey::Check(key)) => self.set_check(key, None, affected),
            None => {}
        }
    }

    fn set_node(&mut self, name: String, new: Option<Stored<Node>>, affected: &mut Affected) {
        let old = replace(&mut self.nodes, &name, &new);
        if !has_changed(&old, &new) {
            return;
        }
        self.indexes.nodes = self.revision;
        affected.extend(self.instances_on(&name).map(|instance| instance.key()));
        self.aliases.set_row(&RowKey::Node(name), new.is_some());
        if let Some(old) = &old {
            self.aliases.set_node_id(old, false);
        }
        if let Some(new) = &new {
            self.aliases.set_node_id(new, true);
        }
    }

    fn set_instance(&mut self, key: Key, new: Option<Stored<Instance>>, affected: &mut Affected) {
        let old = replace(&mut self.instances, &key, &new);
        if !has_changed(&old, &new) {
            return;
        }
        self.indexes.instances = self.revision;
        self.aliases.set_row(&RowKey::Instance(key.clone()), new.is_some());
        if let Some(old) = old {
            self.remove_endpoint(&old.service, &key);
        }
        affected.insert(key);
    }

    fn set_check(&mut self, key: Key, new: Option<Stored<Check>>, affected: &mut Affected) {
        let old = replace(&mut self.checks, &key, &new);
        if !has_changed(&old, &new) {
            return;
        }
        self.indexes.checks = self.revision;
        self.aliases.set_row(&RowKey::Check(key.clone()), new.is_some());
        let owner = |check: &Check| Key::new(&check.node, &check.instance);
        if let Some(old) = &old {
            self.checks_by_instance.remove(&(owner(old), key.id.clone()));
        }
        if let Some(new) = &new {
            self.checks_by_instance.insert((owner(new), key.id.clone()));
        }
        for check in old.iter().chain(&new) {
            if check.instance.is_empty() {
                affected.extend(self.instances_on(&check.node).map(|instance| instance.key()));
            } else {
                affected.insert(owner(check));
            }
        }
    }

    fn rebuild_endpoints(&mut self, affected: Affected) {
        for key in affected {
            let Some(instance) = self.instances.get(&key).cloned() else { continue };
            let Some(node) = self.nodes.get(&key.node).cloned() else {
                self.remove_endpoint(&instance.service, &key);
                continue;
            };
            let whole_node = Key::new(&key.node, "");
            let checks = self.checks_of(&whole_node).chain(self.checks_of(&key)).cloned().collect();
            let service = self.services.entry(instance.service.to_ascii_lowercase()).or_default();
            service.index = self.revision;
            service.endpoints.insert(key, Arc::new(Endpoint { instance, node, checks }));
        }
    }

    fn remove_endpoint(&mut self, service_name: &str, key: &Key) {
        let name = service_name.to_ascii_lowercase();
        let Some(service) = self.services.get_mut(&name) else { return };
        service.index = self.revision;
        service.endpoints.remove(key);
        if service.endpoints.is_empty() {
            self.services.remove(&name);
            self.indexes.removed_services = self.revision;
        }
    }
}

/// Sets or removes a row, and returns the old one.
fn replace<K: Ord + Clone, V: Clone>(table: &mut OrdMap<K, V>, key: &K, new: &Option<V>) -> Option<V> {
    match new {
        Some(new) => table.insert(key.clone(), new.clone()),
        None => table.remove(key),
    }
}

fn has_changed<T: Eq>(old: &Option<Stored<T>>, new: &Option<Stored<T>>) -> bool {
    old.as_deref() != new.as_deref()
}

fn on_node<'a, V>(table: &'a OrdMap<Key, V>, node: &'a str) -> impl Iterator<Item = &'a V> {
    table.range(Key::new(node, "")..).take_while(move |(key, _)| key.node == node).map(|(_, row)| row)
}

fn changed_key<'a, K, V>(item: DiffItem<'a, 'a, K, V>) -> &'a K {
    match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    }
}
