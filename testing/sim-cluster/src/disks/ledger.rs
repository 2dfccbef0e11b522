//! Clients that write new keys through every member, wherever it is, and remember which were acknowledged.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::http;
use cluster::wait::eventually;
use operator::Machines;
use serde_json::{Value, json};
use types::sync::lock;
use workloads::net;

use crate::mix::Feature;
use crate::site::Site;

/// A keyspace besides `default`, so that the disks hold a second group.
const KEYSPACE: &str = "kept-writes";
/// The keys lie between these.
const FIRST_KEY: &str = "kept/";
const END_KEY: &str = "kept0";
/// Only copies of the cluster get this key.
const COPY_KEY: &str = "kept/by-a-copy";
const PAUSE: Duration = Duration::from_millis(700);

/// Where each member serves clients now.
#[derive(Clone)]
pub struct Addresses(Arc<Mutex<Vec<SocketAddr>>>);

#[derive(Clone)]
pub struct Ledger {
    addresses: Addresses,
    keyspaces: &'static [&'static str],
    next: Arc<AtomicU64>,
    /// Each keyspace with a key, in base64.
    acknowledged: Arc<Mutex<BTreeSet<(&'static str, String)>>>,
    is_stopped: Arc<AtomicBool>,
}

impl Addresses {
    pub fn set(&self, node: usize, address: SocketAddr) {
        lock(&self.0)[node] = address;
    }
}

impl Ledger {
    pub fn start(site: &Site) -> anyhow::Result<Ledger> {
        let keyspaces: &[&str] =
            if site.setup.has(Feature::Bft) { &["default"] } else { &["default", KEYSPACE] };
        for keyspace in &keyspaces[1..] {
            site.admin().insist(&format!("keyspace create {keyspace}"), "already exists")?;
        }
        let addresses = Addresses(Arc::new(Mutex::new(site.cluster.addresses("default"))));
        let (next, acknowledged, is_stopped) = Default::default();
        let ledger = Ledger { addresses, keyspaces, next, acknowledged, is_stopped };
        for node in 0..site.setup.members {
            let ledger = ledger.clone();
            std::thread::spawn(move || {
                while !ledger.is_stopped.load(Ordering::Relaxed) {
                    ledger.write(node).ok(); // the member may be down
                    sleep(PAUSE);
                }
            });
        }
        Ok(ledger)
    }

    pub fn addresses(&self) -> Addresses {
        self.addresses.clone()
    }

    /// Writes a new key to each keyspace.
    pub fn write(&self, node: usize) -> anyhow::Result<()> {
        for keyspace in self.keyspaces {
            let key =
                BASE64_STANDARD.encode(format!("{FIRST_KEY}{}", self.next.fetch_add(1, Ordering::Relaxed)));
            self.call(node, keyspace, "POST /v3/kv/put", &json!({ "key": key, "value": key }))?;
            lock(&self.acknowledged).insert((keyspace, key));
        }
        Ok(())
    }

    /// Writes a key that no member of production may ever have.
    pub fn write_to_copy(copy: SocketAddr) -> anyhow::Result<()> {
        let request = json!({ "key": BASE64_STANDARD.encode(COPY_KEY) });
        http::json_over(net::connect(copy)?, "POST /v3/kv/put", "", &request).map(drop)
    }

    /// Fails if the member lacks a key that was acknowledged before this call, or has a copy's.
    pub fn check(&self, node: usize) -> anyhow::Result<()> {
        let mut missing = lock(&self.acknowledged).clone();
        let [key, range_end] = [FIRST_KEY, END_KEY].map(|key| BASE64_STANDARD.encode(key));
        let request = json!({ "key": key, "range_end": range_end, "keys_only": true });
        for keyspace in self.keyspaces {
            let found = eventually(|| self.call(node, keyspace, "POST /v3/kv/range", &request))?;
            for key in found["kvs"].as_array().into_iter().flatten().filter_map(|it| it["key"].as_str()) {
                ensure!(key != BASE64_STANDARD.encode(COPY_KEY), "it has a write of a copy of the cluster");
                missing.remove(&(*keyspace, key.to_owned()));
            }
        }
        ensure!(missing.is_empty(), "acknowledged writes are lost: {missing:?}");
        Ok(())
    }

    /// Returns how many writes were acknowledged.
    pub fn stop(&self) -> usize {
        self.is_stopped.store(true, Ordering::Relaxed);
        lock(&self.acknowledged).len()
    }

    fn call(&self, node: usize, keyspace: &str, route: &str, request: &Value) -> anyhow::Result<Value> {
        let member = lock(&self.addresses.0)[node];
        let header = format!("Grpc-Metadata-Althing-Keyspace: {keyspace}\r\n");
        http::json_over(net::connect(member)?, route, &header, request)
    }
}
