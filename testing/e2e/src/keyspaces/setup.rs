//! A cluster whose members have a port for each keyspace, and the clients that the parts share.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use rustix::process::Signal;
use serde_json::Value;

use cluster::tools::{self, Althing};
use cluster::{Cluster, free_ports};

/// How long anything may take.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The keyspaces that have ports.
pub const LISTENED: [&str; 2] = ["events", "jobs"];

/// A command-line client of some endpoints.
#[derive(Clone)]
pub struct Client {
    program: PathBuf,
    endpoints: String,
}

impl Client {
    pub fn althing(althing: &Althing, endpoints: String) -> Client {
        Client { program: althing.binary.clone(), endpoints }
    }

    pub fn etcdctl(endpoints: String) -> anyhow::Result<Client> {
        Ok(Client { program: tools::etcd()?.join("etcdctl"), endpoints })
    }

    /// Runs a command whose arguments have no spaces, and returns its output without the last line break.
    pub fn run(&self, line: &str) -> anyhow::Result<String> {
        let mut command = Command::new(&self.program);
        command.env("ETCDCTL_COMMAND_TIMEOUT", "20s").env("ETCDCTL_DIAL_TIMEOUT", "20s");
        let output = tools::run(command.args(["--endpoints", &self.endpoints]).args(line.split(' ')))?;
        Ok(output.trim_end().to_owned())
    }

    pub fn json(&self, line: &str) -> anyhow::Result<Value> {
        Ok(serde_json::from_str(&self.run(line)?)?)
    }

    /// Checks the output of a command.
    pub fn prints(&self, line: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.run(line)?;
        ensure!(found == expected, "`{line}` at {} printed {found:?}, not {expected:?}", self.endpoints);
        Ok(())
    }

    /// Checks that a command fails, and says `reason`.
    pub fn is_refused(&self, line: &str, reason: &str) -> anyhow::Result<()> {
        let error = self.run(line).err().with_context(|| format!("`{line}` was not refused"))?;
        ensure!(format!("{error:#}").contains(reason), "`{line}` does not say {reason:?}: {error:#}");
        Ok(())
    }
}

/// Three members. A member that replaces another takes its place, and so its ports.
pub struct Members {
    pub cluster: Cluster,
    althing: Althing,
    /// By place: the node of `cluster` that is there now.
    pub nodes: Vec<usize>,
    /// By place: the ports of [`LISTENED`].
    ports: Vec<[u16; 2]>,
}

impl Members {
    pub fn start(althing: &Althing, flags: &[&str]) -> anyhow::Result<Members> {
        let ports = free_ports(6)?;
        let flags: Vec<String> = flags.iter().map(ToString::to_string).collect();
        let mut cluster = Cluster::plan_at(althing, &ports[..3])?.with_flags(&flags);
        let ports: Vec<[u16; 2]> = ports[3..].iter().map(|pair| (*pair).into()).collect();
        for (node, ports) in cluster.nodes.iter_mut().zip(&ports) {
            node.flags = LISTENED
                .iter()
                .zip(ports)
                .map(|(name, port)| format!("--listen={name}=127.0.0.1:{port}"))
                .collect();
        }
        Ok(Members { cluster: cluster.started()?, althing: althing.clone(), nodes: vec![0, 1, 2], ports })
    }

    /// Where the member at `place` serves a keyspace.
    pub fn url(&self, keyspace: &str, place: usize) -> String {
        let port = match LISTENED.iter().position(|name| *name == keyspace) {
            Some(index) => self.ports[place][index],
            None => self.cluster.nodes[place].client_port,
        };
        format!("http://127.0.0.1:{port}")
    }

    pub fn etcdctl(&self, keyspace: &str, place: usize) -> anyhow::Result<Client> {
        Client::etcdctl(self.url(keyspace, place))
    }

    /// The `althing` commands, on the client port of the member at `place`.
    pub fn althing(&self, place: usize) -> Client {
        Client::althing(&self.althing, self.url("default", place))
    }

    pub fn name(&self, place: usize) -> &str {
        &self.cluster.nodes[self.nodes[place]].name
    }

    pub fn data_dir(&self, place: usize) -> PathBuf {
        self.cluster.nodes[self.nodes[place]].data_dir.clone()
    }

    pub fn kill(&mut self, places: &[usize]) -> anyhow::Result<()> {
        places.iter().try_for_each(|place| self.cluster.signal(self.nodes[*place], Signal::KILL))?;
        places.iter().try_for_each(|place| self.cluster.wait_until_ended(self.nodes[*place]).map(drop))
    }

    pub fn restart(&mut self, places: &[usize]) -> anyhow::Result<()> {
        places.iter().try_for_each(|place| self.cluster.spawn(self.nodes[*place]))?;
        places
            .iter()
            .try_for_each(|place| self.cluster.wait_until_serving_within(TIMEOUT, self.nodes[*place]))
    }

    /// Adds a new member at the free `place` through the one at `asked`, and starts it.
    pub fn add(&mut self, place: usize, asked: usize, flags: &str) -> anyhow::Result<()> {
        let old = &self.cluster.nodes[place];
        let (ports, listen) = ((old.client_port, old.peer_port), old.flags.clone());
        let node = self.cluster.plan_joiner(ports)?;
        self.cluster.nodes[node].flags = listen;
        self.nodes[place] = node;
        let add =
            format!("members add {} --peer-urls http://127.0.0.1:{} {flags}", self.name(place), ports.1);
        self.change(asked, add.trim_end(), "already exists")?;
        self.restart(&[place])
    }

    /// Repeats a change of membership until it is done, or refused with `done` because an earlier attempt had its effect.
    pub fn change(&self, asked: usize, line: &str, done: &str) -> anyhow::Result<()> {
        eventually(|| match self.althing(asked).run(line) {
            Err(error) if !format!("{error:#}").contains(done) => Err(error),
            _ => Ok(()),
        })
    }

    /// Waits until every group has exactly the members at `voters` and at `learners`.
    pub fn wait_for_groups(&self, voters: &[usize], learners: &[usize]) -> anyhow::Result<()> {
        let names = |places: &[usize]| sorted(places.iter().map(|place| self.name(*place)));
        let listed = |members: &Value| {
            sorted(items(members).map(|member| member["name"].as_str().unwrap_or_default()))
        };
        eventually(|| {
            let list = self.althing(voters[0]).json("keyspace list --json")?;
            for group in items(&list["keyspaces"]).flat_map(|keyspace| items(&keyspace["groups"])) {
                let is_as_wanted = listed(&group["voters"]) == names(voters)
                    && listed(&group["learners"]) == names(learners);
                ensure!(is_as_wanted, "a group has other members: {group}");
            }
            Ok(())
        })
    }
}

/// The elements of a JSON array; none of anything else.
pub fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

pub fn sorted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut names: Vec<_> = names.map(str::to_owned).collect();
    names.sort();
    names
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
