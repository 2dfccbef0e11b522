//! What etcd and Althing's etcd port have in common.

use cluster::{Cluster, http};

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
