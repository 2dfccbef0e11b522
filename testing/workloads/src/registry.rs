//! The registry's instances, and the gateway's routes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, within};
use cluster::{Cluster, http, items};
use serde_json::{Value, json};

use crate::inserts::{Set, those_below};
use crate::net;
use crate::server;

/// How long a gateway may take to follow a new route before the client counts the operation as failed.
const ROUTE_DELAY_MAX: Duration = Duration::from_secs(5);

/// An instance of one service for each number, by Consul's API.
pub struct Instances;

impl Set for Instances {
    type Connection = SocketAddr;
    const PAUSE: Duration = Duration::from_millis(400);

    fn port(&self) -> &str {
        "default"
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<SocketAddr> {
        Ok(address)
    }

    fn insert(&self, member: &mut SocketAddr, number: u64) -> anyhow::Result<()> {
        let instance =
            json!({ "Name": "numbers", "ID": number.to_string(), "Address": "127.0.0.1", "Port": 1 });
        net::json(*member, "PUT /v1/agent/service/register", &instance).map(drop)
    }

    fn read(&self, member: &mut SocketAddr, _: u64) -> anyhow::Result<BTreeSet<u64>> {
        let instances = net::json(*member, "GET /v1/catalog/service/numbers?consistent", &Value::Null)?;
        items(&instances).map(|it| Ok(it["ServiceID"].as_str().context("no id")?.parse()?)).collect()
    }
}

/// For each number, two members at once register one name in two cases, and one id under two names. The number is in the set if
/// that leaves two nodes. It holds the members' addresses.
pub struct NodeNames(pub Vec<SocketAddr>);

impl Set for NodeNames {
    type Connection = SocketAddr;
    const PAUSE: Duration = Duration::from_secs(1);

    fn port(&self) -> &str {
        "default"
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<SocketAddr> {
        Ok(address)
    }

    fn insert(&self, member: &mut SocketAddr, number: u64) -> anyhow::Result<()> {
        let id = format!("00000000-0000-0000-0000-{number:012}");
        let register = |member: SocketAddr, names: [&str; 2]| {
            names.into_iter().zip(["", id.as_str()]).try_for_each(|(name, id)| {
                let node = json!({ "Node": format!("{name}-{number}"), "ID": id, "Address": "127.0.0.1", "NodeMeta": { "of": "names" } });
                net::json(member, "PUT /v1/catalog/register", &node).map(drop)
            })
        };
        let other = self.0[number as usize % self.0.len()];
        std::thread::scope(|scope| {
            let rival = scope.spawn(|| register(other, ["DB", "old"]));
            register(*member, ["db", "new"])?;
            // The number is in the set even if the other member is down.
            rival.join().ok().context("a client panicked").map(drop)
        })
    }

    fn read(&self, member: &mut SocketAddr, _: u64) -> anyhow::Result<BTreeSet<u64>> {
        let nodes = net::json(*member, "GET /v1/catalog/nodes?consistent&node-meta=of:names", &Value::Null)?;
        let mut counts = BTreeMap::<u64, usize>::new();
        for node in items(&nodes) {
            let (_, number) =
                node["Node"].as_str().and_then(|name| name.split_once('-')).context("no number")?;
            *counts.entry(number.parse()?).or_default() += 1;
        }
        Ok(counts.into_iter().filter(|(_, count)| *count == 2).map(|(number, _)| number).collect())
    }
}

/// A route for each number. It is in the set if a request for its host reaches the backend.
pub struct Routes {
    /// Each member's gateway, by its client address.
    gateways: BTreeMap<SocketAddr, SocketAddr>,
}

impl Routes {
    /// Starts and registers the backend, which the members must be allowed to reach.
    ///
    /// # Errors
    /// The registry does not answer.
    pub fn new(cluster: &Cluster) -> anyhow::Result<Routes> {
        let members = cluster.addresses("default");
        let backend = server::serve(members[0], |_| 200)?;
        let instance = json!({ "Name": "backend", "Address": backend.ip(), "Port": backend.port() });
        eventually(|| net::json(members[0], "PUT /v1/agent/service/register", &instance))?;
        Ok(Routes { gateways: members.into_iter().zip(cluster.addresses("gateway")).collect() })
    }

    fn is_routed(&self, member: SocketAddr, number: u64) -> anyhow::Result<bool> {
        let host = format!("Host: r{number}.test\r\n");
        let response = http::request(net::connect(self.gateways[&member])?, "GET /", &host, "")?;
        ensure!(matches!(response.status, 200 | 404), "the gateway answered {response:?}");
        Ok(response.status == 200)
    }
}

impl Set for Routes {
    type Connection = SocketAddr;
    const PAUSE: Duration = Duration::from_millis(500);

    fn port(&self) -> &str {
        "default"
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<SocketAddr> {
        Ok(address)
    }

    fn insert(&self, member: &mut SocketAddr, number: u64) -> anyhow::Result<()> {
        let route = json!({ "host": [format!("r{number}.test")], "service": "backend" });
        net::json(*member, &format!("PUT /althing/v1/routes/r{number}"), &route).map(drop)
    }

    fn confirm(&self, member: &mut SocketAddr, number: u64) -> anyhow::Result<()> {
        within(ROUTE_DELAY_MAX, "the gateway follows", || Ok(self.is_routed(*member, number)?.then_some(())))
    }

    /// A gateway follows the store in order, so it is up to date once it has a route that was added last.
    fn read(&self, member: &mut SocketAddr, sent: u64) -> anyhow::Result<BTreeSet<u64>> {
        let marker = sent;
        self.insert(member, marker).and_then(|()| self.confirm(member, marker))?;
        those_below(sent, |number| self.is_routed(*member, number))
    }
}
