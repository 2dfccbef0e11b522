//! Starting and stopping members.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use tempfile::TempDir;
use tls::testing::Authority;

use crate::process::Process;
use crate::wait::{self, PATIENCE};
use crate::{Node, http, simulated};

/// Members of Althing or of etcd, addressed by their index. Dropping it kills them and removes their data.
///
/// A method fails if a process cannot be handled, or does not do in time what the method waits for.
pub struct Cluster {
    /// Its members, in order, including those that are gone.
    pub nodes: Vec<Node>,
    /// How many of them bootstrap the cluster.
    pub(crate) initial_count: usize,
    /// What is tested, and so also the client.
    pub(crate) program: PathBuf,
    /// What members are started with.
    pub(crate) binary: PathBuf,
    pub(crate) subcommand: Option<&'static str>,
    pub(crate) flags: Vec<String>,
    pub(crate) authority: Option<Arc<Authority>>,
    /// Last, so that the members are dead before it is removed.
    pub(crate) dir: TempDir,
}

impl Cluster {
    /// Starts every member, and waits until all serve.
    pub fn started(mut self) -> anyhow::Result<Cluster> {
        self.restart(&self.all())?;
        Ok(self)
    }

    /// The same for a new cluster whose `--backup-to` holds backups, or cannot be read. It begins anew.
    pub fn begun_anew(mut self) -> anyhow::Result<Cluster> {
        self.start_waiting()?;
        wait::eventually(|| self.admin().run("begin-anew"))?;
        self.all().into_iter().try_for_each(|member| self.wait_until_serving(member))?;
        Ok(self)
    }

    /// Starts every member of such a cluster, and checks that all wait for a decision.
    pub fn start_waiting(&mut self) -> anyhow::Result<()> {
        self.all().into_iter().try_for_each(|member| self.spawn(member))?;
        self.all().into_iter().try_for_each(|member| self.wait_until_undecided(member))
    }

    /// Waits until a member tells clients that the cluster waits for a decision. It fails if the member answers a read instead.
    pub fn wait_until_undecided(&self, index: usize) -> anyhow::Result<()> {
        let key = serde_json::json!({ "key": "aw==" });
        let refused = wait::until("it waits for a decision", || {
            match http::json(self.nodes[index].address("default"), "POST /v3/kv/range", &key) {
                Ok(answer) => bail!("an empty cluster beside its backups serves clients: {answer}"),
                Err(error) => Ok(error.to_string().contains("waits for a decision")),
            }
        });
        refused.map_err(|error| self.failure(index, &error))
    }

    /// Members that are started from now on run this program. Clients stay those of the program under test.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// Starts a member, without waiting for it.
    pub fn spawn(&mut self, index: usize) -> anyhow::Result<()> {
        self.spawn_with(index, &[])
    }

    /// The same, with more variables in its environment.
    pub fn spawn_with(&mut self, index: usize, variables: &[(&str, &str)]) -> anyhow::Result<()> {
        let flags = self.flags(index);
        let node = &mut self.nodes[index];
        if let Some(simulator) = simulated::installed() {
            node.process = Some(simulator.start(node, flags)?);
            return Ok(());
        }
        let log = File::options().create(true).append(true).open(&node.log)?;
        node.log_start = log.metadata()?.len().try_into()?;
        let words: Vec<&Path> = node.launcher.iter().map(Path::new).chain([self.binary.as_path()]).collect();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).args(flags).envs(variables.iter().copied());
        let process = Process::start(command.stdout(log.try_clone()?).stderr(log))?;
        node.process = Some(Box::new(process));
        Ok(())
    }

    /// Starts members that do not run, and waits until they serve.
    pub fn restart(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.spawn(*member))?;
        members.iter().try_for_each(|member| self.wait_until_serving(*member))
    }

    /// Adds a [planned joiner](Cluster::plan_joiner) through the member `asked`, with more flags for `members add`, and starts it.
    pub fn join(&mut self, joiner: usize, asked: usize, flags: &str) -> anyhow::Result<()> {
        let add = format!("members add {} --peer-urls {} {flags}", self.name(joiner), self.peer_url(joiner));
        self.althing(asked).insist(add.trim_end(), "already exists")?;
        self.restart(&[joiner])
    }

    /// Waits until a member is healthy.
    pub fn wait_until_serving(&mut self, index: usize) -> anyhow::Result<()> {
        self.wait_until_serving_within(PATIENCE, index)
    }

    /// The same, where the time is part of the claim.
    pub fn wait_until_serving_within(&mut self, limit: Duration, index: usize) -> anyhow::Result<()> {
        let served = wait::within(limit, "it does not serve", || {
            if self.is_serving(index) {
                return Ok(Some(()));
            }
            self.exit_status(index)?.map_or(Ok(None), |status| bail!("it ended with {status}"))
        });
        served.map_err(|error| self.failure(index, &error))
    }

    /// Waits until all members are ready. A healthy member may still be loading its other keyspaces, and refuses their clients.
    pub fn wait_until_ready(&self) -> anyhow::Result<()> {
        self.nodes.iter().try_for_each(|node| {
            wait::eventually(|| {
                let answer = http::get(node.address("default"), "/readyz")?;
                ensure!(answer.starts_with("HTTP/1.1 200"), "{answer}");
                Ok(())
            })
        })
    }

    /// Sends a signal to a member that runs.
    pub fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        let process = self.nodes[index].process.as_ref();
        let process = process.with_context(|| format!("{} does not run", self.name(index)))?;
        process.signal(signal).with_context(|| format!("cannot signal {}", self.name(index)))
    }

    /// Sends a signal to a member, and waits for its end.
    pub fn stop(&mut self, index: usize, signal: Signal) -> anyhow::Result<ExitStatus> {
        self.signal(index, signal)?;
        self.wait_until_ended_within(PATIENCE, index)
    }

    /// Ends members with SIGKILL, all at once.
    pub fn kill(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.signal(*member, Signal::KILL))?;
        members.iter().try_for_each(|member| self.wait_until_ended_within(PATIENCE, *member).map(drop))
    }

    /// Waits for a member that must end promptly by itself.
    pub fn wait_until_ended(&mut self, index: usize) -> anyhow::Result<ExitStatus> {
        self.wait_until_ended_within(Duration::from_secs(30), index)
    }

    /// The same with another limit.
    pub fn wait_until_ended_within(&mut self, limit: Duration, index: usize) -> anyhow::Result<ExitStatus> {
        let ended = wait::within(limit, "it still runs", || self.exit_status(index));
        let status = ended.map_err(|error| self.failure(index, &error))?;
        self.nodes[index].process = None;
        Ok(status)
    }

    /// How a member ended, if it has ended by itself.
    pub fn exit_status(&mut self, index: usize) -> anyhow::Result<Option<ExitStatus>> {
        self.nodes[index].process.as_mut().map_or(Ok(None), |process| Ok(process.exit_status()?))
    }

    /// Adds the end of every member's log to a failure.
    pub fn explain<T>(&self, outcome: anyhow::Result<T>) -> anyhow::Result<T> {
        let tail = |node: &Node| format!("--- {}\n{}\n", node.name, node.log_tail());
        outcome.with_context(|| self.nodes.iter().map(tail).collect::<String>())
    }

    fn failure(&self, index: usize, error: &anyhow::Error) -> anyhow::Error {
        anyhow::anyhow!("{}: {error:#}:\n{}", self.name(index), self.log_tail(index))
    }

    /// Under TLS the log is read instead, in which etcd and Althing use the same words.
    fn is_serving(&self, index: usize) -> bool {
        let node = &self.nodes[index];
        match self.authority {
            Some(_) => node.log_since_start().contains("ready to serve client requests"),
            None => http::get(node.address("default"), "/health")
                .is_ok_and(|it| it.contains("\"health\":\"true\"")),
        }
    }
}
