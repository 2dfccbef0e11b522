//! Where one member lives, and its process.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use crate::process::{self, Control};

/// One member of a cluster: what it is started with, and its process while it runs. Changes take effect at its next start.
pub struct Node {
    /// Its name.
    pub name: String,
    /// The address of all its ports.
    pub ip: Ipv4Addr,
    /// The host name or address that it advertises to peers.
    pub peer_host: String,
    /// Where clients reach it.
    pub client_port: u16,
    /// Where peers reach it.
    pub peer_port: u16,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Its standard output and error, over all its starts.
    pub log: PathBuf,
    /// Whether it joins a running cluster instead of bootstrapping one.
    pub joins: bool,
    /// Flags that only this member has.
    pub flags: Vec<String>,
    /// A command that the server's is appended to, such as `ip netns exec NAME`. It must `exec` the server.
    pub launcher: Vec<String>,
    /// Its `--listen` ports, by keyspace or service.
    pub(crate) ports: BTreeMap<String, u16>,
    /// The names of those that have `auth=none`.
    pub(crate) open_ports: Vec<&'static str>,
    pub(crate) process: Option<Box<dyn Control>>,
    /// The length of `log` at its last start.
    pub(crate) log_start: usize,
}

impl Node {
    pub(crate) fn new(index: usize, dir: &Path, (client_port, peer_port): (u16, u16)) -> Node {
        let name = format!("n{}", index + 1);
        Node {
            ip: Ipv4Addr::LOCALHOST,
            peer_host: Ipv4Addr::LOCALHOST.to_string(),
            client_port,
            peer_port,
            data_dir: dir.join(format!("{name}.data")),
            log: dir.join(format!("{name}.log")),
            joins: false,
            flags: Vec::new(),
            launcher: Vec::new(),
            ports: BTreeMap::new(),
            open_ports: Vec::new(),
            process: None,
            log_start: 0,
            name,
        }
    }

    /// Where it serves a keyspace or service. The client port serves `default`.
    ///
    /// # Panics
    /// It has no such port.
    pub fn address(&self, name: &str) -> SocketAddr {
        let port = if name == "default" { Some(&self.client_port) } else { self.ports.get(name) };
        SocketAddr::from((self.ip, *port.unwrap_or_else(|| panic!("{} has no port for {name}", self.name))))
    }

    /// Its process id, while it runs.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(|process| process.id())
    }

    /// The last lines that it wrote.
    pub fn log_tail(&self) -> String {
        process::log_tail(&self.log)
    }

    /// What it has written since its last start.
    pub fn log_since_start(&self) -> String {
        let log = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(log.get(self.log_start..).unwrap_or_default()).into_owned()
    }

    pub(crate) fn has_place_of(&self, other: &Node) -> bool {
        (self.ip, self.peer_port) == (other.ip, other.peer_port)
    }
}
