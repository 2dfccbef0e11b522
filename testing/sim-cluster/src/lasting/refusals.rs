//! A refusal is the cluster's or one member's. A member that refuses what another serves must send its clients there.
//!
//! Each request goes to every member. These clients know all addresses, and none of them may stay with a member that refuses it:
//!
//! | client | leaves a member |
//! |---|---|
//! | A stock library | when its connection fails, or the protocol's error says that this member cannot serve |
//! | A load balancer | when `/readyz`, `/writable` or the role in `INFO` says so |
//! | A Sentinel client | when another member is named as the master |
//! | `althing` | by its own rules, with the sick member first in its list |

use std::net::SocketAddr;

use anyhow::{Context, bail, ensure};
use cluster::Client;
use cluster::redis::Reply;
use serde_json::json;
use workloads::freshness::Feed;
use workloads::inserts::Set;
use workloads::memcached::{self, Items};
use workloads::net;
use workloads::zookeeper::Znodes;

use super::{KEYSPACES, Lasting, ring};
use crate::attrition::until;
use crate::child::Failure;
use crate::journal;
use crate::site::Site;

const CHECK: &str = "no client stays refused";

/// The key `small`, in base 64. Its value is small too.
pub const ENCODED_KEY: &str = "c21hbGw=";

/// A member counts a request of this size against its memory.
const LARGE_BYTES: usize = 256 << 10;

/// The Redis errors after which clients look for another server.
const REDIS_OUTAGES: [&str; 5] =
    ["CLUSTERDOWN", "LOADING", "TIMEOUT", "TRYAGAIN", "ERR max number of clients"];

/// How the ZooKeeper client reports `QuotaExceeded`.
const QUOTA_EXCEEDED: &str = "error -125";

/// What a member did with a request. A connection that fails counts as `SentAway`.
#[derive(Debug)]
enum Outcome {
    Served,
    SentAway(String),
    /// A client takes this for the cluster's answer, and stays.
    Refused(String),
}

struct Request {
    name: String,
    port: &'static str,
    send: Box<dyn Fn(SocketAddr) -> anyhow::Result<Outcome>>,
}

/// Fails the run unless, within the usual time, there is a round in which every client reaches a member that serves it.
pub fn no_client_stays_refused(site: &mut Site, fault: Lasting, victim: usize) -> anyhow::Result<()> {
    let requests = requests(site, fault);
    let outcome = until(site, "each member serves, or sends its clients away", |site| {
        requests.iter().try_for_each(|request| judge(site, request).context(request.name.clone()))?;
        our_command_is_served(site, victim)
    });
    if let Err(error) = &outcome {
        journal::fail(Failure::new(CHECK, error));
    }
    outcome
}

pub fn is_ready(site: &Site, node: usize) -> bool {
    passes(site, node, "/readyz")
}

fn passes(site: &Site, node: usize, probe: &str) -> bool {
    let answer = net::request(site.cluster.addresses("default")[node], &format!("GET {probe}"), "");
    answer.is_ok_and(|answer| answer.status == 200)
}

fn judge(site: &Site, request: &Request) -> anyhow::Result<()> {
    let addresses = site.cluster.addresses(request.port);
    let send = |node: usize| {
        let outcome = (request.send)(addresses[node]);
        (node, outcome.unwrap_or_else(|error| Outcome::SentAway(format!("{error:#}"))))
    };
    let outcomes: Vec<_> = site.cluster.running().into_iter().map(send).collect();
    let Some((server, _)) = outcomes.iter().find(|(_, outcome)| matches!(outcome, Outcome::Served)) else {
        bail!("no member serves it: {outcomes:?}");
    };
    for (node, outcome) in &outcomes {
        let difference = |answer| {
            let [serving, failing] = [*server, *node].map(|node| site.cluster.name(node));
            format!("{serving} serves it, and {failing} answers {answer:?}")
        };
        match outcome {
            Outcome::Served => {}
            Outcome::Refused(answer) => bail!("{}, which keeps its client", difference(answer)),
            Outcome::SentAway(answer) => {
                gets_no_new_clients(site, request.port, *node, *server).context(difference(answer))?;
            }
        }
    }
    Ok(())
}

/// Nothing directs a client of `port` to `node`, which does not serve it. `server` does.
fn gets_no_new_clients(site: &Site, port: &str, node: usize, server: usize) -> anyhow::Result<()> {
    for probe in ["/readyz", "/writable"] {
        ensure!(!passes(site, node, probe), "it passes {probe}");
    }
    if !KEYSPACES.contains(&port) {
        return Ok(());
    }
    let addresses = site.cluster.addresses(port);
    let role = net::redis(addresses[node]).and_then(|mut redis| redis.info("role"));
    ensure!(!role.is_ok_and(|role| role == "master"), "its role is master");
    let master = net::redis(addresses[server])?.call(&format!("sentinel get-master-addr-by-name {port}"))?;
    let host = addresses[node].ip().to_string();
    ensure!(master.split(' ').next() != Some(&host), "Sentinel names it as the master");
    Ok(())
}

fn our_command_is_served(site: &Site, victim: usize) -> anyhow::Result<()> {
    let members = site.setup.members;
    let urls: Vec<_> =
        (0..members).map(|step| site.cluster.url("default", (victim + step) % members)).collect();
    let client = Client::new(site.cluster.program().to_owned(), urls.join(","));
    client.run("put sick 1")?;
    // The error would repeat the value.
    let value = "v".repeat(LARGE_BYTES);
    let shortened = |error: anyhow::Error| anyhow::anyhow!(format!("{error:#}").replace(&value, "LARGE"));
    client.run(&format!("put sick {value}")).map_err(shortened)?;
    client.run("get sick").map(drop)
}

/// One of each kind that a member admits by a rule of its own, in each protocol that the run has.
fn requests(site: &Site, fault: Lasting) -> Vec<Request> {
    let large = "v".repeat(LARGE_BYTES);
    let mut requests = Vec::new();
    for keyspace in KEYSPACES {
        requests.push(redis(keyspace, "SET", "set sick 1".to_owned()));
        requests.push(redis(keyspace, "EVAL", "eval return(redis.call('del','sick')) 0".to_owned()));
    }
    requests.push(redis(KEYSPACES[0], "PUBLISH", "publish sick 1".to_owned()));
    requests.push(redis(KEYSPACES[0], "a large SET", format!("set sick {large}")));
    requests.push(redis(KEYSPACES[0], "a large GET", "get sick".to_owned()));
    let put = json!({ "key": ENCODED_KEY, "value": ENCODED_KEY }).to_string();
    requests.push(http("etcd's Put", move || ("POST /v3/kv/put".to_owned(), put.clone())));
    requests.push(http("a lock", || {
        let lock = json!({ "name": unique_name(), "ttl_seconds": 5, "timeout_ms": 1000 });
        ("POST /althing/v1/locks/acquire".to_owned(), lock.to_string())
    }));
    if fault.has_ring() {
        requests.push(http("an eventual PUT", || (ring::put_line(&unique_name()), "v".to_owned())));
    }
    if site.setup.has_service("eventual") {
        requests.push(redis("cart", "SET", "set sick 1".to_owned()));
        requests.push(redis("cart", "a large SET", format!("set sick {large}")));
    }
    if site.setup.has_service("zookeeper") {
        let send = |member| by_text(Feed::write(&Znodes("zookeeper"), member, 0).map(drop), QUOTA_EXCEEDED);
        requests.push(Request {
            name: "ZooKeeper's setData".to_owned(),
            port: "zookeeper",
            send: Box::new(send),
        });
    }
    if site.setup.has_service("memcached") {
        for value in ["v".to_owned(), large] {
            let name = format!("memcached's set of {} bytes", value.len());
            let send = move |member| {
                by_text(memcached::store(&mut Items.connect(member)?, "set sick 0", &value), "memory")
            };
            requests.push(Request { name, port: "memcached", send: Box::new(send) });
        }
    }
    requests
}

fn redis(port: &'static str, name: &str, line: String) -> Request {
    let send = move |member| {
        let mut connection = net::redis(member)?;
        connection.send_lines(&[&line])?;
        Ok(match connection.read()? {
            Reply::Error(error) if REDIS_OUTAGES.iter().any(|code| error.starts_with(code)) => {
                Outcome::SentAway(error)
            }
            Reply::Error(error) => Outcome::Refused(error),
            _ => Outcome::Served,
        })
    };
    Request { name: format!("{name} in {port}"), port, send: Box::new(send) }
}

/// `request` makes the request line and the body.
fn http(name: &str, request: impl Fn() -> (String, String) + 'static) -> Request {
    let send = move |member| {
        let (line, body) = request();
        let answer = net::request(member, &line, &body)?;
        Ok(match answer.status {
            ..300 => Outcome::Served,
            502..=504 => Outcome::SentAway(answer.body),
            status => Outcome::Refused(format!("{status} {}", answer.body)),
        })
    };
    Request { name: name.to_owned(), port: "default", send: Box::new(send) }
}

/// For the clients that report every answer but success as a text.
fn by_text(result: anyhow::Result<()>, refusal: &str) -> anyhow::Result<Outcome> {
    match result {
        Err(error) if error.to_string().contains(refusal) => Ok(Outcome::Refused(error.to_string())),
        result => result.map(|()| Outcome::Served),
    }
}

fn unique_name() -> String {
    format!("sick{}", sim_env::now().as_micros())
}
