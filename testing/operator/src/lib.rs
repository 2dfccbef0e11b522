//! An operator's procedures, step by step, for real and simulated clusters under faults.
//!
//! A [`Change`] never blocks: its owner calls [`Change::go_on`] between faults.

mod change;
pub mod doctor;
pub mod measured;
mod requests;
pub mod symptoms;

use cluster::{Client, Cluster};
use rustix::process::Signal;
use tokio::runtime::Handle;

pub use change::{Change, JOIN, Step};

/// The machines of a cluster, as the operator controls them. Members are addressed by their index.
pub trait Machines {
    /// The members.
    fn cluster(&self) -> &Cluster;

    /// The `althing` commands, at the initial members.
    fn admin(&self) -> Client;

    /// A token of `root`, if authentication is on.
    fn token(&self) -> Option<String> {
        None
    }

    /// Where requests run in the background.
    fn runtime(&self) -> &Handle;

    /// Ends a member's process, if it runs, and waits for that.
    fn end(&mut self, node: usize, signal: Signal) -> anyhow::Result<()>;

    /// Starts a member, unless it runs or was removed.
    fn revive(&mut self, node: usize) -> anyhow::Result<()>;

    /// Marks a machine as that of a removed member, or of a new one.
    fn set_member(&mut self, node: usize, is_member: bool);

    /// Durably empties a data directory.
    fn empty(&self, node: usize) -> anyhow::Result<()>;

    /// Installs the program under test, where a member ran an earlier release.
    fn install_upgrade(&mut self, _node: usize) {}

    /// Installs that earlier release again.
    fn install_release(&mut self, _node: usize) {}

    /// Notes whether a member with damaged files recovered, or must be replaced.
    fn record_repair(&mut self, node: usize, has_recovered: bool);
}
