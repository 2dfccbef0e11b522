//! A cluster behind a network that can be split, with a Redis port for the keyspace `cart` on each member.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::Value;

use super::network::Network;
use cluster::redis::Connection;
use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

/// How long anything may take.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The keyspace that has a Redis port.
pub const CART: &str = "cart";

pub struct Deployment {
    pub cluster: Cluster,
    pub redis_ports: Vec<u16>,
    network: Network,
    althing: Althing,
}

impl Deployment {
    pub fn start(althing: &Althing, members: usize, flags: &[String]) -> anyhow::Result<Deployment> {
        let free = free_ports(2 * members)?;
        let cluster = Cluster::plan_at(althing, &free[..members])?.with_flags(flags);
        let mut deployment = Deployment {
            cluster,
            redis_ports: Vec::new(),
            network: Network::new()?,
            althing: althing.clone(),
        };
        for (member, ports) in free[members..].iter().enumerate() {
            deployment.connect(member, *ports)?;
        }
        let all = deployment.all();
        deployment.spawn(&all)?;
        deployment.wait_until_serving(&all)?;
        Ok(deployment)
    }

    /// Adds a member and starts it.
    pub fn add_member(&mut self) -> anyhow::Result<usize> {
        let free = free_ports(2)?;
        let member = self.cluster.plan_joiner(free[0])?;
        self.connect(member, free[1])?;
        let add = format!("members add {} --peer-urls http://127.0.0.1:{}", self.name(member), free[0].1);
        eventually(|| self.run(0, &add))?;
        self.spawn(&[member])?;
        self.wait_until_serving(&[member])?;
        Ok(member)
    }

    /// Puts a relay on the member's advertised peer port.
    fn connect(&mut self, member: usize, (listening, redis): (u16, u16)) -> anyhow::Result<()> {
        let node = &mut self.cluster.nodes[member];
        self.network.relay(node.peer_port, listening)?;
        node.flags = vec![
            format!("--listen-peer-urls=http://127.0.0.1:{listening}"),
            format!("--listen={CART}=127.0.0.1:{redis}"),
        ];
        self.redis_ports.push(redis);
        Ok(())
    }

    pub fn all(&self) -> Vec<usize> {
        (0..self.cluster.nodes.len()).collect()
    }

    pub fn name(&self, member: usize) -> &str {
        &self.cluster.nodes[member].name
    }

    /// Creates an eventual keyspace, and waits until every member sees all others in its ring.
    pub fn create(&self, keyspace: &str, flags: &str) -> anyhow::Result<()> {
        self.run(0, format!("keyspace create {keyspace} --model eventual {flags}").trim_end())?;
        self.wait_for_side(keyspace, &self.all())
    }

    /// Runs an `althing` command whose arguments have no spaces, and returns its output without the last line break.
    pub fn run(&self, member: usize, line: &str) -> anyhow::Result<String> {
        let endpoint = format!("127.0.0.1:{}", self.cluster.nodes[member].client_port);
        let output = tools::run(
            Command::new(&self.althing.binary).args(["--endpoints", &endpoint]).args(line.split(' ')),
        )?;
        Ok(output.trim_end().to_owned())
    }

    pub fn prints(&self, member: usize, line: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.run(member, line)?;
        ensure!(found == expected, "`{line}` at {} printed {found:?}, not {expected:?}", self.name(member));
        Ok(())
    }

    /// Checks that a command fails, and says `reason`.
    pub fn is_refused(&self, member: usize, line: &str, reason: &str) -> anyhow::Result<()> {
        let error = self.run(member, line).err().with_context(|| format!("`{line}` was not refused"))?;
        ensure!(format!("{error:#}").contains(reason), "`{line}` does not say {reason:?}: {error:#}");
        Ok(())
    }

    pub fn redis(&self, member: usize) -> anyhow::Result<Connection> {
        Connection::open(self.redis_ports[member])
    }

    /// Sends one request to a member's client port, and returns the status and the body.
    pub fn http(&self, member: usize, request: &str, body: &str) -> anyhow::Result<(u16, String)> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.cluster.nodes[member].client_port))?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let length = body.len();
        stream.write_all(
            format!("{request} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}")
                .as_bytes(),
        )?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (head, body) = answer.split_once("\r\n\r\n").context("the answer has no body")?;
        Ok((head.split(' ').nth(1).context("the answer has no status")?.parse()?, body.to_owned()))
    }

    /// Calls the API of eventual keyspaces, which must succeed.
    pub fn api(&self, member: usize, method: &str, path: &str, body: &str) -> anyhow::Result<Value> {
        let (status, answer) = self.http(member, &format!("{method} /althing/v1/eventual/{path}"), body)?;
        ensure!(status == 200, "{method} {path} at {} answered {status}: {answer}", self.name(member));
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
                value.with_context(|| format!("{} has no {series}", self.name(*member)))?.parse::<u64>()?,
            )
        };
        members.iter().map(sample).sum()
    }

    /// Cuts `side` off from the other members, and waits until gossip has told both.
    pub fn split(&self, keyspace: &str, side: &[usize]) -> anyhow::Result<()> {
        let ring = self.api(side[0], "GET", keyspace, "")?;
        let id = |member: &usize| {
            let found = items(&ring["members"]).find(|found| found["name"] == self.name(*member));
            anyhow::Ok(u64::from_str_radix(
                found.and_then(|found| found["id"].as_str()).context("no such member")?,
                16,
            )?)
        };
        self.network.split(side.iter().map(id).collect::<anyhow::Result<Vec<_>>>()?);
        let others: Vec<usize> = self.all().into_iter().filter(|member| !side.contains(member)).collect();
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
                self.name(*member)
            );
            Ok(())
        };
        eventually(|| side.iter().try_for_each(agrees))
    }

    /// Ends members with SIGKILL, all at once.
    pub fn kill(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.signal(*member, Signal::KILL))?;
        members.iter().try_for_each(|member| self.cluster.wait_until_ended(*member).map(drop))
    }

    pub fn spawn(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.spawn(*member))
    }

    /// Waits until members have a quorum of group 0.
    pub fn wait_until_serving(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster.wait_until_serving_within(TIMEOUT, *member))
    }
}

/// The elements of a JSON array; none of anything else.
pub fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// Repeats `attempt` until it succeeds, or returns its last error.
pub fn eventually<T>(mut attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(200)),
            outcome => return outcome,
        }
    }
}
