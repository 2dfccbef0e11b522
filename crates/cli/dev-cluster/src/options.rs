//! The cluster that the user asks for.

use std::path::PathBuf;

use consensus_dispatch::ProtocolName;

use crate::ports::NamedPort;

/// How a development cluster is laid out and run.
pub struct Options {
    /// By default, the fewest nodes that tolerate one fault.
    pub nodes: Option<u16>,
    /// The protocol that they run.
    pub consensus: ProtocolName,
    /// Where data and logs are kept. Without a directory, they are in memory and are deleted at the end.
    pub data_dir: Option<PathBuf>,
    /// The first node's client port.
    pub base_port: u16,
    /// Ports of keyspaces, and of the built-in services that are not on their usual ones.
    pub listen: Vec<NamedPort>,
    /// The nodes are in these zones by turns.
    pub zones: Vec<String>,
    /// Whether a node that exits is started again.
    pub restarts: bool,
    /// Whether to send example traffic.
    pub demo: bool,
}
