//! `althing proxy --bft` in front of a cluster.

use std::net::TcpStream;
use std::process::Command;

use cluster::process::Process;
use cluster::{Cluster, wait};

/// Starts a proxy that listens on `endpoint`. Dropping the process kills it.
pub fn start(cluster: &Cluster, endpoint: &str) -> anyhow::Result<Process> {
    let arguments = ["proxy", "--bft", "--endpoints", &cluster.endpoints(), "--listen", endpoint];
    let proxy = Process::start(Command::new(cluster.program()).args(arguments))?;
    wait::until_ok("the proxy takes connections", || Ok(TcpStream::connect(endpoint)?))?;
    Ok(proxy)
}
