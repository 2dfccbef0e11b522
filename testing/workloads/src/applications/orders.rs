//! Clients that give up on a write, close their connection, and later overwrite it through another member.

use std::collections::VecDeque;
use std::io::BufReader;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use cluster::{Cluster, http, redis};
use serde_json::json;

use crate::{Target, Workload, kv, memcached, net};

const PAUSE: Duration = Duration::from_millis(700);
const CLIENT_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A write may still be on its way for this long after its client has left.
const LIMIT: Duration = Duration::from_secs(5);

/// A client at each member, which takes turns at the protocols.
pub struct Orders {
    protocols: Vec<Protocol>,
}

#[derive(Clone, Copy, Debug)]
enum Protocol {
    /// In the keyspace with this name.
    Redis(&'static str),
    Memcached,
    Etcd,
    Consul,
}

#[derive(Debug)]
struct Order {
    protocol: Protocol,
    name: String,
}

#[derive(Default)]
struct Client {
    count: usize,
    /// The other protocols connect for each write, so theirs wait in a frozen member's accept queue.
    redis: Option<redis::Connection>,
    abandoned: VecDeque<(Order, Instant)>,
    paid: Vec<Order>,
}

impl Orders {
    /// Uses this Redis keyspace, etcd's and Consul's keys, and memcached if the cluster has its port.
    pub fn new(keyspace: &'static str, cluster: &Cluster) -> Orders {
        let mut protocols = vec![Protocol::Redis(keyspace), Protocol::Etcd, Protocol::Consul];
        protocols.extend(cluster.port_names().any(|port| port == "memcached").then_some(Protocol::Memcached));
        Orders { protocols }
    }

    fn operate(&self, cluster: &Target, member: usize, client: &mut Client) -> anyhow::Result<()> {
        client.count += 1;
        if let Some((order, left_at)) = client.abandoned.pop_front() {
            let others = cluster.addresses("default").len() - 1;
            let other = (member + 1 + client.count % others) % (others + 1);
            match left_at.elapsed() >= LIMIT && order.write(cluster, other, "paid", &mut None).is_ok() {
                true => client.paid.push(order),
                false => client.abandoned.push_front((order, left_at)),
            }
        }
        let protocol = self.protocols[client.count % self.protocols.len()];
        let order = Order { protocol, name: format!("order-{member}-{}", client.count) };
        let outcome = order.write(cluster, member, "pending", &mut client.redis);
        outcome.inspect_err(|_| client.abandoned.push_back((order, Instant::now())))
    }
}

impl Workload for Orders {
    /// Each order that was abandoned and then paid, and its state at the end.
    type History = Vec<(String, String)>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        let clients = cluster.pinned_clients("default", PAUSE, |address, client| {
            self.operate(cluster, cluster.index_of("default", address), client)
        });
        let read = |order: &Order| Ok((format!("{order:?}"), eventually(|| order.read(cluster))?));
        clients.iter().flat_map(|client| &client.paid).map(read).collect()
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (order, state) in history {
            ensure!(
                state == "paid",
                "{order} is {state:?}: a write ran over {LIMIT:?} after its client had left"
            );
        }
        Ok(format!("none of {} abandoned writes ran late", history.len()))
    }
}

impl Order {
    /// The connection is closed when this fails.
    fn write(
        &self,
        cluster: &Target,
        member: usize,
        state: &str,
        kept: &mut Option<redis::Connection>,
    ) -> anyhow::Result<()> {
        let name = &self.name;
        let connect = || net::connect_with(self.address(cluster, member), CLIENT_TIMEOUT);
        match self.protocol {
            Protocol::Redis(_) => {
                let mut connection = kept.take().map_or_else(|| net::redis_over(connect()?), Ok)?;
                connection.call(&format!("set {name} {state}"))?;
                *kept = Some(connection);
            }
            Protocol::Memcached => {
                let mut connection = memcached::log_in(BufReader::new(connect()?))?;
                memcached::store(&mut connection, &format!("set {name} 0"), state)?;
            }
            Protocol::Etcd => {
                let put = json!({ "key": kv::encode(&format!("{name}/state")), "value": kv::encode(state) });
                http::json_over(connect()?, "POST /v3/kv/put", &net::authorization(), &put)?;
            }
            Protocol::Consul => {
                let answer =
                    http::request(connect()?, &format!("PUT /v1/kv/{name}"), &net::authorization(), state)?;
                ensure!(answer.status == 200, "{} {}", answer.status, answer.body);
            }
        }
        Ok(())
    }

    fn read(&self, cluster: &Target) -> anyhow::Result<String> {
        let name = &self.name;
        let address = self.address(cluster, 0);
        match self.protocol {
            Protocol::Redis(_) => net::redis(address)?.call(&format!("get {name}")),
            Protocol::Memcached => memcached::get(address, name),
            Protocol::Etcd => kv::list(address, name)?.remove("state").context("the order is lost"),
            Protocol::Consul => {
                let answer = net::request(address, &format!("GET /v1/kv/{name}?raw&consistent"), "")?;
                ensure!(answer.status == 200, "{} {}", answer.status, answer.body);
                Ok(answer.body)
            }
        }
    }

    fn address(&self, cluster: &Target, member: usize) -> SocketAddr {
        let port = match self.protocol {
            Protocol::Redis(keyspace) => keyspace,
            Protocol::Memcached => "memcached",
            Protocol::Etcd | Protocol::Consul => "default",
        };
        cluster.addresses(port)[member]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paid_order_that_is_pending_again_is_rejected() {
        let check = |state: &str| Orders::check(&vec![(String::new(), state.to_owned())]);
        assert!(check("paid").is_ok() && check("pending").is_err());
    }
}
