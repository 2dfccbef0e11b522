//! Members and commands as simulated processes.

use std::process::Output;
use std::sync::OnceLock;

use crate::Node;
use crate::process::Control;

static SIMULATOR: OnceLock<&'static dyn Simulator> = OnceLock::new();

/// Runs `althing` without the operating system. Environment variables are not passed on.
pub trait Simulator: Sync {
    /// Starts a member.
    fn start(&self, node: &Node, arguments: Vec<String>) -> anyhow::Result<Box<dyn Control>>;

    /// Runs a client command to its end.
    fn run(&self, arguments: Vec<String>) -> Output;
}

/// Makes every [`Cluster`](crate::Cluster) and [`Client`](crate::Client) of this process use `simulator`.
///
/// # Panics
/// One is installed already.
pub fn install(simulator: &'static dyn Simulator) {
    assert!(SIMULATOR.set(simulator).is_ok(), "a process has one simulator");
}

/// The simulator that this process runs in, if any.
pub fn installed() -> Option<&'static dyn Simulator> {
    SIMULATOR.get().copied()
}
