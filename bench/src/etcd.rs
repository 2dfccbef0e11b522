//! The two systems that serve etcd's API.

use std::fmt;
use std::path::PathBuf;

use cluster::tools::Althing;
use cluster::{Cluster, http};

/// Who is measured.
pub enum System {
    Etcd(PathBuf),
    Althing(Althing),
}

/// The node that says that it leads.
///
/// # Errors
/// None does, or one does not answer.
pub fn leader(cluster: &Cluster) -> anyhow::Result<usize> {
    for (at, node) in cluster.nodes.iter().enumerate() {
        let page = http::get(("127.0.0.1", node.client_port), "/metrics")?;
        if page.lines().any(|line| line == "etcd_server_is_leader 1") {
            return Ok(at);
        }
    }
    anyhow::bail!("nobody leads")
}

impl System {
    /// A new cluster of it, which does not run yet.
    pub fn prepare(&self, ports: &[(u16, u16)]) -> anyhow::Result<Cluster> {
        match self {
            System::Etcd(binaries) => Cluster::plan_etcd(binaries, ports),
            System::Althing(althing) => Cluster::plan_at(althing, ports),
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            System::Etcd(_) => "etcd",
            System::Althing(_) => "Althing",
        })
    }
}
