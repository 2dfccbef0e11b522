//! Clients that keep a copy of a value, and rely on being told when it changes. They run through a fork, and reconnect by themselves.
//!
//! ```text
//!   "kept" is written ─▶ the state is copied ─▶ "lost" is written, and all have it ─▶ the fork ─▶ each copy must equal a fresh read
//! ```
//!
//! Nothing is written after the fork, because a later write would mend the copy of a client that was never told.

mod connection;
mod consul;
mod etcd;
mod redis;
mod zookeeper;

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within};

use self::connection::Client;
use super::clients::now_ms;
use super::restore::Saved;
use crate::site::Site;

/// Covers a dead connection's time-out, a round of the members, and an election. It is far below the wait of a blocking query.
const NOTICE_TIME_MAX: Duration = Duration::from_secs(30);

/// The key, the node, and the prefix of etcd's keys.
const NAME: &str = "watched";

const PROTOCOLS: [&Protocol; 4] =
    [&etcd::PROTOCOL, &consul::PROTOCOL, &redis::PROTOCOL, &zookeeper::PROTOCOL];

/// How the stock clients of one protocol keep a copy.
struct Protocol {
    name: &'static str,
    port: &'static str,
    /// Changes the value, so that it ends with this text.
    write: fn(SocketAddr, &str) -> anyhow::Result<()>,
    /// A linearizable read, in the form of a copy. A missing value is empty.
    read: fn(SocketAddr) -> anyhow::Result<String>,
    /// Keeps the client's copy current until the client is stopped.
    watch: fn(&Client),
}

/// For each protocol that the cluster has, one client that begins at each member. They end when this is dropped.
pub struct Watchers(Vec<Watcher>);

struct Watcher {
    protocol: &'static Protocol,
    client: Arc<Client>,
    thread: JoinHandle<()>,
}

impl Watchers {
    /// Returns once all have a value that the next copy of the state will hold.
    pub fn start(site: &Site) -> anyhow::Result<Watchers> {
        let mut watchers = Watchers(Vec::new());
        for protocol in protocols_of(site) {
            for first in 0..site.setup.members {
                let client = Arc::new(Client::new(addresses(site, protocol), first));
                let shared = client.clone();
                let thread = std::thread::spawn(move || (protocol.watch)(&shared));
                watchers.0.push(Watcher { protocol, client, thread });
            }
        }
        watchers.write(site, "kept").map(|()| watchers)
    }

    /// Changes every value, and waits until all copies show that.
    pub fn write(&self, site: &Site, label: &str) -> anyhow::Result<()> {
        let text = format!("{}-{label}", now_ms());
        for protocol in protocols_of(site) {
            eventually(|| (protocol.write)(member(site, protocol), &text)).context(protocol.name)?;
        }
        self.check(site).map(drop).with_context(|| format!("before the fork, after the write of {text}"))
    }

    /// Gives the clients the addresses of `site`. One that is connected to such an address stays connected.
    pub fn redirect(&self, site: &Site) {
        self.0.iter().for_each(|it| it.client.redirect(addresses(site, it.protocol)));
    }

    /// Takes the watched keyspaces back in a cluster that goes on serving. That of Consul's keys is `system`, which the caller restores.
    pub fn restore_in_place(&self, site: &Site, saved: &Saved) -> anyhow::Result<()> {
        saved.restore(site, &format!(" --keyspace default --prefix {NAME}/ --replace"))?;
        if site.setup.has_port(zookeeper::PROTOCOL.port) {
            saved.restore(site, " --keyspace zookeeper --replace")?;
        }
        if site.setup.has_port(redis::PROTOCOL.port) {
            let replace = || saved.restore(site, " --keyspace redis --replace");
            redis::read_during(&addresses(site, &redis::PROTOCOL), &replace)?;
        }
        Ok(())
    }

    /// Fails if a client goes on with a value that `site` does not have. Returns what was checked.
    pub fn check(&self, site: &Site) -> anyhow::Result<String> {
        let mut values = Vec::new();
        for protocol in protocols_of(site) {
            let name = protocol.name;
            let value = eventually(|| (protocol.read)(member(site, protocol))).context(name)?;
            for Watcher { client, .. } in self.0.iter().filter(|it| it.protocol.name == name) {
                eventually_within(NOTICE_TIME_MAX, || {
                    let copy = client.copy();
                    ensure!(
                        copy == value,
                        "a watcher of {name} goes on with {copy:?}, and the cluster has {value:?}"
                    );
                    Ok(())
                })?;
            }
            values.push(format!("{name} {}", value.rsplit('-').next().unwrap_or_default()));
        }
        Ok(format!("{} watchers have the cluster's values: {}", self.0.len(), values.join(", ")))
    }
}

impl Drop for Watchers {
    fn drop(&mut self) {
        self.0.iter().for_each(|watcher| watcher.client.stop());
        for Watcher { thread, .. } in self.0.drain(..) {
            thread.join().ok(); // a client that has panicked has a stale copy, which `check` reports
        }
    }
}

fn protocols_of(site: &Site) -> impl Iterator<Item = &'static Protocol> {
    PROTOCOLS.into_iter().filter(|it| it.port == "default" || site.setup.has_port(it.port))
}

fn addresses(site: &Site, protocol: &Protocol) -> Vec<SocketAddr> {
    site.cluster.addresses(protocol.port).into_iter().take(site.setup.members).collect()
}

fn member(site: &Site, protocol: &Protocol) -> SocketAddr {
    site.cluster.addresses(protocol.port)[site.cluster.running()[0]]
}
