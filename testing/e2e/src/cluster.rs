//! A three-node cluster of real processes on loopback: etcd or Althing, started by the same flags.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tls::testing::{Authority, Wish};

use crate::process::Process;
use crate::tools::Althing;

/// How long a cluster may take to start serving.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster. Dropping it kills its processes and removes its data.
pub struct Cluster {
    /// Its nodes, in order.
    pub nodes: Vec<Node>,
    binary: PathBuf,
    subcommand: Option<&'static str>,
    extra_flags: Vec<String>,
    /// Who gives out the nodes' certificates, if they speak in secret.
    authority: Option<Arc<Authority>>,
    dir: TempDir,
}

/// One node of a cluster: its process, if it runs, and what it is started with.
pub struct Node {
    /// Its name.
    pub name: String,
    /// Where clients reach it.
    pub client_port: u16,
    /// Where peers reach it.
    pub peer_port: u16,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// What it wrote to its standard output and error.
    pub log: PathBuf,
    /// Whether it is added to the others, rather than founding the cluster with them.
    pub joins: bool,
    /// Flags that only this node is started with.
    pub flags: Vec<String>,
    process: Option<Child>,
    /// How long `log` was when it started.
    log_len: u64,
}

impl Cluster {
    /// Starts `count` nodes of real etcd.
    ///
    /// # Errors
    /// If a node does not start or does not serve in time.
    pub fn etcd(binaries: &Path, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        Cluster::prepare_etcd(binaries, ports)?.started()
    }

    /// Lays out nodes of real etcd without starting them.
    ///
    /// # Errors
    /// If no temporary directory can be made.
    pub fn prepare_etcd(binaries: &Path, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        Cluster::lay_out(binaries.join("etcd"), None, ports, Vec::new())
    }

    /// Starts `althing serve` nodes.
    ///
    /// # Errors
    /// As for `etcd`.
    pub fn althing(althing: &Althing, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        Cluster::prepare(althing, ports)?.started()
    }

    /// Lays out `althing serve` nodes without starting them.
    ///
    /// # Errors
    /// If no temporary directory can be made.
    pub fn prepare(althing: &Althing, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        let flags = vec!["--consensus".to_owned(), althing.consensus.to_string()];
        Cluster::lay_out(althing.binary.clone(), Some("serve"), ports, flags)
    }

    /// More flags for every node.
    pub fn with_flags(mut self, flags: &[String]) -> Cluster {
        self.extra_flags.extend_from_slice(flags);
        self
    }

    /// Everything that is said from now on is encrypted, and everybody shows a certificate of `authority`.
    pub fn secured(mut self, authority: Option<Arc<Authority>>) -> Cluster {
        self.authority = authority;
        self
    }

    /// Nodes that are started from now on run this program.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// Starts every node and waits until all serve.
    ///
    /// # Errors
    /// If one does not.
    pub fn started(mut self) -> anyhow::Result<Cluster> {
        for index in 0..self.nodes.len() {
            self.spawn(index)?;
        }
        for index in 0..self.nodes.len() {
            self.wait_until_serving(index)?;
        }
        Ok(self)
    }

    fn lay_out(
        binary: PathBuf,
        subcommand: Option<&'static str>,
        ports: &[(u16, u16)],
        extra_flags: Vec<String>,
    ) -> anyhow::Result<Cluster> {
        let dir = tempfile::Builder::new().prefix("althing-e2e-").tempdir()?;
        let nodes = ports.iter().zip(1..).map(|(&(client_port, peer_port), number)| Node {
            name: format!("n{number}"),
            client_port,
            peer_port,
            data_dir: dir.path().join(format!("n{number}.data")),
            log: dir.path().join(format!("n{number}.log")),
            joins: false,
            flags: Vec::new(),
            process: None,
            log_len: 0,
        });
        let nodes = nodes.collect();
        Ok(Cluster { nodes, binary, subcommand, extra_flags, authority: None, dir })
    }

    /// Lays out one more node, which is to join the others once it has been added; returns its index. It may live where
    /// another one lived that is gone.
    pub fn describe_joiner(&mut self, (client_port, peer_port): (u16, u16)) -> usize {
        let index = self.nodes.len();
        let name = format!("n{}", index + 1);
        let at = |suffix: &str| self.dir.path().join(format!("{name}.{suffix}"));
        let (data_dir, log) = (at("data"), at("log"));
        self.nodes.push(Node {
            name,
            client_port,
            peer_port,
            data_dir,
            log,
            joins: true,
            flags: Vec::new(),
            process: None,
            log_len: 0,
        });
        index
    }

    /// The flags that node `index` is started with, which are etcd's.
    pub fn flags(&self, index: usize) -> Vec<String> {
        let node = &self.nodes[index];
        let url = |port: u16| format!("{}://127.0.0.1:{port}", self.scheme());
        let (client, peer) = (url(node.client_port), url(node.peer_port));
        // A joiner asks everybody who was here before it, but for those in whose place others have come.
        let known = if node.joins { &self.nodes[..=index] } else { &self.nodes };
        let is_replaced =
            |place: usize| known[place + 1..].iter().any(|n| n.peer_port == known[place].peer_port);
        let is_member = |place: &usize| {
            if node.joins { !is_replaced(*place) } else { !known[*place].joins }
        };
        let members: Vec<String> = (0..known.len())
            .filter(is_member)
            .map(|place| format!("{}={}", known[place].name, url(known[place].peer_port)))
            .collect();
        let state = if node.joins { "existing" } else { "new" };
        let mut flags: Vec<String> = self.subcommand.iter().map(ToString::to_string).collect();
        for (flag, value) in [
            ("--name", node.name.clone()),
            ("--data-dir", node.data_dir.display().to_string()),
            ("--listen-client-urls", client.clone()),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer.clone()),
            ("--initial-advertise-peer-urls", peer),
            ("--initial-cluster", members.join(",")),
            ("--initial-cluster-state", state.to_owned()),
        ] {
            flags.extend([flag.to_owned(), value]);
        }
        if let Some(authority) = &self.authority {
            let shown = authority.options(&node.name, Wish::default());
            for (flag, file) in [
                ("cert-file", shown.cert_file),
                ("key-file", shown.key_file),
                ("trusted-ca-file", shown.trusted_ca_file),
            ] {
                let file = file.unwrap_or_default().display().to_string();
                flags.extend([format!("--{flag}"), file.clone(), format!("--peer-{flag}"), file]);
            }
        }
        flags.extend(self.extra_flags.iter().chain(&node.flags).cloned());
        flags
    }

    fn scheme(&self) -> &'static str {
        if self.authority.is_some() { "https" } else { "http" }
    }

    /// Whether node `index` says that it serves. One that speaks in secret is not asked: both servers log the same words.
    fn is_serving(&self, index: usize) -> bool {
        match self.authority {
            Some(_) => {
                let Node { log, log_len, .. } = &self.nodes[index];
                let log = fs::read(log).unwrap_or_default();
                let said = String::from_utf8_lossy(log.get(*log_len as usize..).unwrap_or_default());
                said.contains("ready to serve client requests")
            }
            None => http_get(("127.0.0.1", self.nodes[index].client_port), "/health")
                .is_ok_and(|answer| answer.contains("\"health\":\"true\"")),
        }
    }

    /// Starts node `index`; its output is appended to its log.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn spawn(&mut self, index: usize) -> anyhow::Result<()> {
        self.spawn_with(index, &[])
    }

    /// The same, with more variables in its environment.
    ///
    /// # Errors
    /// As for `spawn`.
    pub fn spawn_with(&mut self, index: usize, variables: &[(&str, &str)]) -> anyhow::Result<()> {
        let log = File::options().create(true).append(true).open(&self.nodes[index].log)?;
        self.nodes[index].log_len = log.metadata()?.len();
        let process = Command::new(&self.binary)
            .args(self.flags(index))
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.binary.display()))?;
        self.nodes[index].process = Some(process);
        Ok(())
    }

    /// Waits until node `index` answers `/health` with success.
    ///
    /// # Errors
    /// If it ends, or does not serve in time; the end of its log is in the message.
    pub fn wait_until_serving(&mut self, index: usize) -> anyhow::Result<()> {
        self.wait_until_serving_within(START_TIMEOUT, index)
    }

    /// The same for a node that may need longer.
    ///
    /// # Errors
    /// As for `wait_until_serving`.
    pub fn wait_until_serving_within(&mut self, limit: Duration, index: usize) -> anyhow::Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            if self.is_serving(index) {
                return Ok(());
            }
            if let Some(status) = self.exit_status(index)? {
                bail!("{} ended with {status}:\n{}", self.nodes[index].name, self.log_tail(index));
            }
            if Instant::now() > deadline {
                bail!("{} does not serve:\n{}", self.nodes[index].name, self.log_tail(index));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// How node `index` ended, if it has ended by itself.
    ///
    /// # Errors
    /// If the operating system cannot tell.
    pub fn exit_status(&mut self, index: usize) -> anyhow::Result<Option<std::process::ExitStatus>> {
        match &mut self.nodes[index].process {
            Some(process) => Ok(process.try_wait()?),
            None => Ok(None),
        }
    }

    /// Sends `signal` to node `index` and waits for its end.
    ///
    /// # Errors
    /// If it does not run.
    pub fn stop(&mut self, index: usize, signal: Signal) -> anyhow::Result<std::process::ExitStatus> {
        self.signal(index, signal)?;
        let mut process = self.nodes[index].process.take().context("the node does not run")?;
        Ok(process.wait()?)
    }

    /// Sends `signal` to node `index`, and goes on.
    ///
    /// # Errors
    /// If it does not run.
    pub fn signal(&self, index: usize, signal: Signal) -> anyhow::Result<()> {
        let process = self.nodes[index].process.as_ref().context("the node does not run")?;
        kill_process(Pid::from_child(process), signal).context("cannot signal the node")
    }

    /// Waits until node `index` ends by itself.
    ///
    /// # Errors
    /// If it does not run, or goes on.
    pub fn wait_until_ended(&mut self, index: usize) -> anyhow::Result<std::process::ExitStatus> {
        let deadline = Instant::now() + START_TIMEOUT;
        while Instant::now() < deadline {
            if let Some(status) = self.exit_status(index)? {
                self.nodes[index].process = None;
                return Ok(status);
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        bail!("{} goes on:\n{}", self.nodes[index].name, self.log_tail(index));
    }

    /// The process id of node `index`, if it runs.
    pub fn pid(&self, index: usize) -> Option<u32> {
        self.nodes[index].process.as_ref().map(Child::id)
    }

    /// Client endpoints of all nodes, as etcdctl takes them.
    pub fn endpoints(&self) -> String {
        let endpoints: Vec<String> =
            self.nodes.iter().map(|n| format!("{}127.0.0.1:{}", self.prefix(), n.client_port)).collect();
        endpoints.join(",")
    }

    fn prefix(&self) -> &'static str {
        if self.authority.is_some() { "https://" } else { "" }
    }

    /// The directory that holds the nodes' data and logs.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// The last lines that node `index` wrote.
    pub fn log_tail(&self, index: usize) -> String {
        let log = fs::read_to_string(&self.nodes[index].log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            // The process may have ended already; either way nothing is left to do about an error here.
            drop(process.kill());
            drop(process.wait());
        }
    }
}

/// A running `althing proxy --bft`. Dropping it kills it.
pub struct Proxy {
    _process: Process,
}

impl Proxy {
    /// Starts a proxy that stands before a cluster, and listens on `endpoint`.
    ///
    /// # Errors
    /// If it does not take connections in time.
    pub fn start(althing: &Althing, cluster: &Cluster, endpoint: &str) -> anyhow::Result<Proxy> {
        let proxy = Proxy {
            _process: Process::start(Command::new(&althing.binary).args([
                "proxy",
                "--bft",
                "--endpoints",
                &cluster.endpoints(),
                "--listen",
                endpoint,
            ]))?,
        };
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(endpoint).is_err() {
            ensure!(Instant::now() < deadline, "the proxy takes no connections on {endpoint}");
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(proxy)
    }
}

/// Returns `count` pairs of loopback ports that are free at the moment.
///
/// # Errors
/// If the machine has none left.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<(u16, u16)>> {
    let listeners: Vec<TcpListener> =
        (0..2 * count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    let ports: Vec<u16> =
        listeners.iter().map(|l| l.local_addr().map(|address| address.port())).collect::<Result<_, _>>()?;
    Ok(ports.chunks(2).map(|pair| (pair[0], pair[1])).collect())
}

/// Returns the whole answer to an HTTP/1.1 GET.
///
/// # Errors
/// If nobody listens, or the answer does not come within a second.
pub fn http_get(address: impl ToSocketAddrs, path: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(1)))?;
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer)?;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}
