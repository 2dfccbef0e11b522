//! A cluster behind a network that can be split, with a Redis port for the keyspace `cart` on each member.

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, free_port, http, items};
use serde_json::Value;

use super::network::Network;

/// The keyspace that has a Redis port.
pub const CART: &str = "cart";

pub struct Deployment {
    pub cluster: Cluster,
    network: Network,
}

impl Deployment {
    pub fn start(althing: &Althing, members: usize, flags: &[String]) -> anyhow::Result<Deployment> {
        let cluster = Cluster::plan(althing, members)?.with_flags(flags).with_ports(&[CART])?;
        let mut deployment = Deployment { cluster, network: Network::new()? };
        (0..members).try_for_each(|member| deployment.connect(member))?;
        Ok(Deployment { cluster: deployment.cluster.started()?, ..deployment })
    }

    /// Adds a member and starts it.
    pub fn add_member(&mut self) -> anyhow::Result<usize> {
        let member = self.cluster.plan_joiner((free_port()?, free_port()?))?;
        self.connect(member)?;
        self.cluster.join(member, 0, "").map(|()| member)
    }

    /// Puts a relay on the member's advertised peer port.
    fn connect(&mut self, member: usize) -> anyhow::Result<()> {
        let (node, listening) = (&mut self.cluster.nodes[member], free_port()?);
        self.network.relay(node.peer_port, listening)?;
        node.flags = vec![format!("--listen-peer-urls=http://127.0.0.1:{listening}")];
        Ok(())
    }

    /// Creates an eventual keyspace, and waits until every member sees all others in its ring.
    pub fn create(&self, keyspace: &str, flags: &str) -> anyhow::Result<()> {
        self.cluster
            .althing(0)
            .run(format!("keyspace create {keyspace} --model eventual {flags}").trim_end())?;
        self.wait_for_side(keyspace, &self.cluster.all())
    }

    /// Sends one request to a member's client port, and returns the status and the body.
    pub fn http(&self, member: usize, request: &str, body: &str) -> anyhow::Result<(u16, String)> {
        let stream = http::connect(self.cluster.nodes[member].address("default"))?;
        http::request(stream, request, "", body).map(|response| (response.status, response.body))
    }

    /// Calls the API of eventual keyspaces, which must succeed.
    pub fn api(&self, member: usize, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let (status, answer) = self.http(member, &format!("{method} /althing/v1/eventual/{path}"), body)?;
        ensure!(
            status == 200,
            "{method} {path} at {} answered {status}: {answer}",
            self.cluster.name(member)
        );
        Ok(serde_json::from_str(&answer)?)
    }

    /// All that a member itself holds of a keyspace. Reading it contacts no other replica.
    pub fn replica(&self, member: usize, keyspace: &str) -> anyhow::Result<Vec<Value>> {
        let (mut entries, mut cursor) = (Vec::new(), Some("0".to_owned()));
        while let Some(start) = cursor {
            let page = self.api(member, "GET", &format!("{keyspace}/keys?local=true&cursor={start}"), "")?;
            entries.extend(items(&page["entries"]).cloned());
            cursor = page["next"].as_str().map(str::to_owned);
        }
        Ok(entries)
    }

    /// The sum over `members` of the series `althing_eventual_NAME` of a keyspace.
    pub fn metric(&self, members: &[usize], keyspace: &str, name: &str) -> anyhow::Result<u64> {
        let series = format!("althing_eventual_{name}{{keyspace=\"{keyspace}\"}} ");
        let sample = |member: &usize| {
            let (_, page) = self.http(*member, "GET /metrics", "")?;
            let value = page.lines().find_map(|line| line.strip_prefix(&series));
            anyhow::Ok(
                value
                    .with_context(|| format!("{} has no {series}", self.cluster.name(*member)))?
                    .parse::<u64>()?,
            )
        };
        members.iter().map(sample).sum()
    }

    /// Cuts `side` off from the other members, and waits until gossip has told both.
    pub fn split(&self, keyspace: &str, side: &[usize]) -> anyhow::Result<()> {
        let ring = self.api(side[0], "GET", keyspace, "")?;
        let id = |member: &usize| {
            let found = items(&ring["members"]).find(|found| found["name"] == self.cluster.name(*member));
            anyhow::Ok(u64::from_str_radix(
                found.and_then(|found| found["id"].as_str()).context("no such member")?,
                16,
            )?)
        };
        self.network.split(side.iter().map(id).collect::<anyhow::Result<Vec<_>>>()?);
        let others: Vec<usize> =
            self.cluster.all().into_iter().filter(|member| !side.contains(member)).collect();
        self.wait_for_side(keyspace, side)?;
        self.wait_for_side(keyspace, &others)
    }

    pub fn heal(&self) {
        self.network.heal();
    }

    /// Waits until each of these members holds exactly these alive.
    pub fn wait_for_side(&self, keyspace: &str, side: &[usize]) -> anyhow::Result<()> {
        let agrees = |member: &usize| {
            let (size, down) = (
                self.metric(&[*member], keyspace, "members")?,
                self.metric(&[*member], keyspace, "members_down")?,
            );
            ensure!(
                size - down == side.len() as u64,
                "{} holds {down} of {size} members down",
                self.cluster.name(*member)
            );
            Ok(())
        };
        eventually(|| side.iter().try_for_each(agrees))
    }
}
