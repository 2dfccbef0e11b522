//! An operator opens, moves and closes a keyspace's ports. Every member follows, also one that was down, and tells clients the truth.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use cluster::{Client, Cluster};
use operator::Machines;
use serde_json::{Value, json};
use workloads::{Target, Workload, net};

use crate::site::Site;

const KEYSPACE: &str = "ported";
const PATH: &str = "/althing/v1/keyspaces/ported";
/// No other port of a simulated member has these numbers.
const NUMBERS: [u16; 3] = [901, 902, 903];
const PAUSE: Duration = Duration::from_secs(1);

/// The operator, while the faults run.
pub struct Changes;

impl Changes {
    pub fn new(cluster: &Cluster) -> anyhow::Result<Changes> {
        create(&cluster.althing(0)).map(|()| Changes)
    }
}

impl Workload for Changes {
    /// How many changes were acknowledged.
    type History = usize;

    fn run(&self, cluster: &Target) -> anyhow::Result<usize> {
        let mut count = 0;
        cluster.client("default", PAUSE, Ok, |member| {
            let first = rand::random_range(..NUMBERS.len());
            let port = rand::random_bool(0.8).then_some(NUMBERS[first]);
            let sentinel = port.filter(|_| rand::random()).map(|_| NUMBERS[(first + 1) % NUMBERS.len()]);
            set_ports(*member, port, sentinel).map(|_| count += 1)
        });
        Ok(count)
    }

    /// [`check`] judges what the members have made of them.
    fn check(count: &usize) -> anyhow::Result<String> {
        Ok(format!("{count} changes of ports were acknowledged"))
    }
}

/// In the healthy cluster, the members follow what the faults have left, and then each change as soon as it is acknowledged.
pub fn check(site: &mut Site) -> anyhow::Result<String> {
    create(&site.admin())?;
    let all = site.cluster.addresses("default");
    let members = Vec::from_iter(site.cluster.running().into_iter().map(|node| all[node]));
    let hosts = Vec::from_iter(members.iter().map(SocketAddr::ip));
    eventually(|| {
        let options = &net::json(members[0], &format!("GET {PATH}"), &Value::Null)?["options"];
        let number = |option: &str| options[option].as_str().and_then(|text| text.parse().ok());
        expect(&hosts, number("port"), number("sentinel-port"))
    })?;
    let [first, second, third] = NUMBERS.map(Some);
    let changes = [(first, second), (second, first), (third, None), (None, None)];
    for (step, (port, sentinel)) in changes.into_iter().enumerate() {
        let answer = eventually(|| set_ports(members[step % members.len()], port, sentinel))?;
        let is_confirmed = answer.get("unopened_ports").is_none()
            && answer["addresses"].as_array().map(Vec::len) == Some(port.map_or(0, |_| hosts.len()));
        if is_confirmed {
            expect_listeners(&hosts, port, sentinel).context("the change was confirmed")?;
        }
        eventually(|| expect(&hosts, port, sentinel))?;
    }
    site.admin().insist(&format!("keyspace delete {KEYSPACE} --yes"), "does not exist")?;
    Ok(format!("{} members followed {} changes of a keyspace's ports", hosts.len(), changes.len()))
}

fn create(admin: &Client) -> anyhow::Result<()> {
    admin.insist(&format!("keyspace create {KEYSPACE} --model redis"), "already exists")
}

/// The clients are on another machine, which protected mode would refuse.
fn set_ports(member: SocketAddr, port: Option<u16>, sentinel: Option<u16>) -> anyhow::Result<Value> {
    let [port, sentinel] = [port, sentinel].map(|number| number.map(|number| number.to_string()));
    let options =
        json!({ "port-auth": port.as_ref().map(|_| "none"), "port": port, "sentinel-port": sentinel });
    net::json(member, &format!("PATCH {PATH}"), &json!({ "options": options }))
}

fn expect_listeners(hosts: &[IpAddr], port: Option<u16>, sentinel: Option<u16>) -> anyhow::Result<()> {
    for address in hosts.iter().flat_map(|host| NUMBERS.map(|number| SocketAddr::new(*host, number))) {
        let is_wanted = [port, sentinel].contains(&Some(address.port()));
        let is_open = net::connect(address).is_ok();
        ensure!(is_open == is_wanted, "{address} is {}", if is_open { "still open" } else { "closed" });
    }
    Ok(())
}

/// Only these ports are open, each serves its clients, and each Sentinel names the present port.
fn expect(hosts: &[IpAddr], port: Option<u16>, sentinel: Option<u16>) -> anyhow::Result<()> {
    expect_listeners(hosts, port, sentinel)?;
    let Some(port) = port else { return Ok(()) };
    for host in hosts {
        net::redis(SocketAddr::new(*host, port))?.call("incr served")?;
        let mut asked = net::redis(SocketAddr::new(*host, sentinel.unwrap_or(port)))?;
        let named = asked.call(&format!("sentinel get-master-addr-by-name {KEYSPACE}"))?;
        ensure!(hosts.iter().any(|master| named == format!("{master} {port}")), "{host} names {named}");
    }
    Ok(())
}
