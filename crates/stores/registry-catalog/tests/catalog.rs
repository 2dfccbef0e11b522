//! The invariants of the view, and the storage format.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use etcd_machine::{Event, EventKind, KeyValue};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use registry_catalog::{Catalog, Check, CheckKind, EndpointChange, Instance, Key, Node, Row, Status};

/// A store's rows, and the view that follows them.
#[derive(Default)]
struct Follower {
    rows: BTreeMap<Bytes, KeyValue>,
    catalog: Catalog,
}

impl Follower {
    fn change(&mut self, row: &Row, kind: EventKind) {
        let revision = self.catalog.revision() + 1;
        let kv = pair(row, revision);
        match kind {
            EventKind::Put => self.rows.insert(kv.key.clone(), kv.clone()),
            EventKind::Delete => self.rows.remove(&kv.key),
        };
        self.catalog.apply(revision, &[Event { kind, kv, prev_kv: None }]);
    }
}

#[test]
fn following_changes_equals_loading_and_moves_the_index_of_every_changed_service() {
    for seed in 0..20 {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut follower = Follower::default();
        for _ in 0..100 {
            let before = follower.catalog.clone();
            let kind = if rng.random_bool(0.7) { EventKind::Put } else { EventKind::Delete };
            follower.change(&random_row(&mut rng), kind);

            let after = &follower.catalog;
            let loaded = Catalog::load(after.revision(), &Vec::from_iter(follower.rows.values().cloned()));
            for name in ["a", "b"] {
                assert_eq!(content(after, name), content(&loaded, name), "seed {seed}");
                if content(after, name) != content(&before, name) {
                    assert_eq!(after.service_index(name), after.revision(), "seed {seed}");
                    assert!(
                        after.services_changed_since(&before).any(|changed| changed == name),
                        "seed {seed}"
                    );
                }
            }
        }
    }
}

#[test]
fn one_change_among_ten_thousand_instances_rebuilds_one_endpoint() {
    let instances = (0..10_000).map(|number| instance("n", &number.to_string(), "web"));
    let pairs: Vec<KeyValue> = instances.chain([node("n", "")]).map(|row| pair(&row, 1)).collect();
    let before = Catalog::load(1, &pairs);
    let event = Event {
        kind: EventKind::Put,
        kv: pair(&check("n", "c", "5000", Status::Critical), 2),
        prev_kv: None,
    };

    let mut after = before.clone();
    let allocated = allocation_counter::measure(|| after.apply(2, &[event]));
    assert!(allocated.count_total < 1_000, "{allocated:?}");

    let (old, new) = (before.service("web").unwrap(), after.service("web").unwrap());
    let key = Key::new("n", "5000");
    assert_eq!(
        Vec::from_iter(new.changes_since(old)),
        [EndpointChange::Put(&key, new.endpoint(&key).unwrap())]
    );
    assert_eq!(old.endpoints().zip(new.endpoints()).filter(|(old, new)| !Arc::ptr_eq(old, new)).count(), 1);
}

#[test]
fn a_heartbeat_changes_no_service() {
    let mut follower = Follower::default();
    let heartbeat = check("n", "c", "i", Status::Passing);
    for row in [&node("n", ""), &instance("n", "i", "web"), &heartbeat] {
        follower.change(row, EventKind::Put);
    }
    let before = follower.catalog.clone();
    follower.change(&heartbeat, EventKind::Put);
    assert_eq!(follower.catalog.services_changed_since(&before).count(), 0);
    assert_eq!(follower.catalog.indexes(), before.indexes());
    assert_eq!(follower.catalog.checks_changed_since(&before).count(), 1);
}

#[test]
fn stored_rows_keep_opening_and_foreign_ones_are_skipped() {
    let stored = |key: &str, value: &'static str| KeyValue {
        key: format!("registry/catalog/v1/{key}").into(),
        value: value.into(),
        ..KeyValue::default()
    };
    let catalog = Catalog::load(
        1,
        &[
            stored("node/n", r#"{"node":{"name":"n","address":"::1","kind":"agent","meta":{"zone":"a"}}}"#),
            stored(
                "instance/n/a/b",
                r#"{"instance":{"node":"n","id":"a/b","service":"Web","port":80,"weights":{"passing":3,"warning":2}}}"#,
            ),
            stored(
                "check/n/c",
                r#"{"check":{"node":"n","id":"c","instance":"a/b","kind":{"type":"ttl","ttl_ms":5},"status":"warning"}}"#,
            ),
            stored("instance/n/garbage", "{"),
            stored("instance/n/misplaced", r#"{"instance":{"node":"n","id":"x","service":"web"}}"#),
        ],
    );
    let [endpoint] = Vec::from_iter(catalog.service("web").unwrap().endpoints())[..] else {
        panic!("{catalog:?}")
    };
    assert_eq!((endpoint.authority().as_str(), endpoint.zone(), endpoint.weight()), ("[::1]:80", "a", 2));
    assert_eq!(endpoint.checks[0].kind, CheckKind::Ttl { ttl_ms: 5 });
}

/// A service's rows, without their revisions.
fn content(catalog: &Catalog, service: &str) -> Vec<(Node, Instance, Vec<Check>)> {
    let endpoints = catalog.service(service).into_iter().flat_map(|service| service.endpoints());
    endpoints
        .map(|endpoint| {
            let checks = endpoint.checks.iter().map(|check| Check::clone(check)).collect();
            (Node::clone(&endpoint.node), Instance::clone(&endpoint.instance), checks)
        })
        .collect()
}

fn random_row(rng: &mut StdRng) -> Row {
    let mut pick = |choices: &[&'static str]| choices[rng.random_range(0..choices.len())];
    let on = pick(&["n", "n2"]);
    match pick(&["node", "instance", "instance", "check", "check"]) {
        "node" => node(on, pick(&["127.0.0.1", "127.0.0.2"])),
        "instance" => instance(on, pick(&["1", "2"]), pick(&["a", "A", "b"])),
        _ => {
            let status = Status::from_name(pick(&["passing", "critical"])).expect("a status");
            check(on, pick(&["x", "y"]), pick(&["", "1", "2"]), status)
        }
    }
}

fn pair(row: &Row, revision: i64) -> KeyValue {
    KeyValue { key: row.key().encode(), value: row.encode(), mod_revision: revision, ..KeyValue::default() }
}

fn node(name: &str, address: &str) -> Row {
    Row::Node(Node { name: name.into(), address: address.into(), ..Node::default() })
}

fn instance(node: &str, id: &str, service: &str) -> Row {
    Row::Instance(Instance {
        node: node.into(),
        id: id.into(),
        service: service.into(),
        ..Instance::default()
    })
}

fn check(node: &str, id: &str, instance: &str, status: Status) -> Row {
    Row::Check(Check {
        node: node.into(),
        id: id.into(),
        instance: instance.into(),
        status,
        ..Check::default()
    })
}
