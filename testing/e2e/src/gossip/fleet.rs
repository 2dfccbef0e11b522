//! The processes of the suite, and what DNS and the gateway say about them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::process::Process;
use cluster::process::with_log;
use cluster::tools::Althing;
use cluster::wait::until_ok;
use cluster::{Cluster, free_port, free_ports};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use crate::registry::setup::{Backend, curl, dig, get, put};

pub const MEMBERS: usize = 3;
pub const AGENTS: usize = NAMES.len();

const NAMES: [&str; 10] = ["app0", "app1", "app2", "app3", "app4", "app5", "app6", "app7", "app8", "app9"];
const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=\n";

pub struct Fleet {
    pub agents: Vec<Agent>,
    pub cluster: Cluster,
    pub key_file: PathBuf,
}

pub struct Agent {
    /// Dropping it is `kill -9`.
    pub process: Option<Process>,
    pub http: u16,
    pub dns: u16,
    gossip: u16,
    pub backend: Backend,
}

impl Fleet {
    /// Starts everything, registers each backend at its agent as an instance of `web`, and routes `web.test` to that.
    pub fn start(althing: &Althing) -> anyhow::Result<Fleet> {
        let backends: Vec<Backend> = NAMES.into_iter().map(Backend::start).collect::<anyhow::Result<_>>()?;
        let agent = |backend| {
            anyhow::Ok(Agent {
                process: None,
                http: free_port()?,
                dns: free_port()?,
                gossip: free_port()?,
                backend,
            })
        };
        let agents = backends.into_iter().map(agent).collect::<anyhow::Result<_>>()?;

        let cluster = Cluster::plan(althing, MEMBERS)?.with_ports(&["dns", "gossip", "gateway"])?;
        let key_file = cluster.dir().join("gossip.key");
        std::fs::write(&key_file, KEY)?;
        let key_flag = format!("--gossip-key-file={}", key_file.display());
        let cluster = cluster
            .with_flags(&[key_flag.as_str(), "--allow-outbound=127.0.0.1", "--bcrypt-cost=4"])
            .started()?;
        let mut fleet = Fleet { agents, cluster, key_file };
        (0..AGENTS).try_for_each(|index| fleet.spawn_agent(index, &[]))?;
        for Agent { http, backend, .. } in &fleet.agents {
            let check =
                json!({ "HTTP": format!("http://127.0.0.1:{}/health", backend.port), "Interval": "1s" });
            let definition = json!({ "Name": "web", "Port": backend.port, "Check": check });
            let registered =
                until_ok("an agent registers", || put(*http, "/v1/agent/service/register", &definition));
            with_log(&fleet.cluster.nodes[0].log, registered)?;
        }
        // Agents take registrations before the keyspace `system` has elected its first leader.
        until_ok("the keyspace system serves", || fleet.cluster.admin().run("route list"))?;
        fleet.cluster.admin().run("route add web --host web.test --service web --policy round-robin")?;
        Ok(fleet)
    }

    pub fn spawn_agent(&mut self, index: usize, flags: &[&str]) -> anyhow::Result<()> {
        let Agent { http, dns, gossip, .. } = self.agents[index];
        let mut command = self.agent_command(NAMES[index], &self.key_file, [http, dns, gossip]);
        self.agents[index].process = Some(Process::logged(self.cluster.dir(), command.args(flags))?.0);
        Ok(())
    }

    /// Starts an agent on ports of its own, and returns its log too.
    pub fn spawn_extra_agent(&self, name: &str, key_file: &Path) -> anyhow::Result<(Process, PathBuf)> {
        let ports = free_ports(2)?;
        Process::logged(
            self.cluster.dir(),
            &mut self.agent_command(name, key_file, [ports[0].0, ports[0].1, ports[1].0]),
        )
    }

    /// Sends SIGTERM, and waits for the end.
    pub fn stop_agent(&mut self, index: usize) -> anyhow::Result<()> {
        let mut process = self.agents[index].process.take().context("the agent does not run")?;
        let pid = Pid::from_raw(process.id().cast_signed()).context("a process id")?;
        kill_process(pid, Signal::TERM)?;
        until_ok("the agent ends", || process.has_ended()?.then_some(()).context("it still runs"))
    }

    pub fn running(&self) -> impl Iterator<Item = &Agent> {
        self.agents.iter().filter(|agent| agent.process.is_some())
    }

    /// What the second agent's gossip believes about a name.
    pub fn state_of(&self, name: &str) -> anyhow::Result<String> {
        let listing = get(self.agents[1].http, "/althing/v1/gossip/members")?;
        let member =
            listing["members"].as_array().into_iter().flatten().find(|member| member["name"] == name);
        Ok(member
            .and_then(|member| member["state"].as_str())
            .with_context(|| format!("{name} is unknown"))?
            .to_owned())
    }

    /// Waits until a member's DNS, an agent's DNS and the gateway have the instances of all agents but the `absent` ones.
    pub fn await_instances(&self, absent: &[usize]) -> anyhow::Result<()> {
        self.await_dns(self.cluster.port("dns", 0), absent)?;
        self.await_dns(self.agents[0].dns, absent)?;
        self.await_gateway(absent)
    }

    pub fn await_dns(&self, port: u16, absent: &[usize]) -> anyhow::Result<()> {
        until_ok(&format!("DNS has all instances but {absent:?}"), || {
            let found = self.dns(port)?;
            ensure!(found == self.ports_without(absent), "it has {} of them", found.len());
            Ok(())
        })
    }

    /// Round robin reaches every instance in two rounds.
    pub fn await_gateway(&self, absent: &[usize]) -> anyhow::Result<()> {
        let expected: BTreeSet<String> =
            self.present(absent).map(|backend| backend.name.to_owned()).collect();
        until_ok(&format!("the gateway reaches all instances but {absent:?}"), || {
            let requests = format!("/[1-{}]", 2 * AGENTS);
            let names = curl(
                self.cluster.port("gateway", 0),
                &requests,
                &["--header", "Host: web.test", "--write-out", "\n"],
            )?;
            let reached: BTreeSet<String> = names.lines().map(str::to_owned).collect();
            ensure!(reached == expected, "it reaches {reached:?}");
            Ok(())
        })
    }

    /// The ports in the SRV records of `web`.
    pub fn dns(&self, port: u16) -> anyhow::Result<BTreeSet<u16>> {
        let records = dig(port, "+short +tcp web.service.consul SRV")?;
        let ports: BTreeSet<u16> =
            records.lines().filter_map(|line| line.split(' ').nth(2)?.parse().ok()).collect();
        ensure!(!ports.is_empty(), "there are no records");
        Ok(ports)
    }

    pub fn ports_without(&self, absent: &[usize]) -> BTreeSet<u16> {
        self.present(absent).map(|backend| backend.port).collect()
    }

    fn present(&self, absent: &[usize]) -> impl Iterator<Item = &Backend> {
        (0..AGENTS).filter(|index| !absent.contains(index)).map(|index| &self.agents[index].backend)
    }

    /// Every agent joins through the first member only.
    fn agent_command(&self, name: &str, key_file: &Path, [http, dns, gossip]: [u16; 3]) -> Command {
        let mut command = Command::new(self.cluster.program());
        command
            .args(["agent", "--name", name, "--allow-outbound=127.0.0.1", "--gossip-key-file"])
            .arg(key_file);
        command.arg("--data-dir").arg(self.cluster.dir().join(format!("{name}-{gossip}")));
        command.arg(format!("--join=127.0.0.1:{}", self.cluster.port("gossip", 0)));
        command.arg(format!("--listen=http=127.0.0.1:{http},dns=127.0.0.1:{dns},gossip=127.0.0.1:{gossip}"));
        command
    }
}
