//! The arena as the operator controls it.

use cluster::{Client, Cluster};
use operator::Machines;
use rustix::process::Signal;
use tokio::runtime::Handle;

use super::Arena;

impl Machines for Arena {
    fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    fn admin(&self) -> Client {
        Arena::admin(self)
    }

    fn runtime(&self) -> &Handle {
        &self.runtime
    }

    fn end(&mut self, node: usize, signal: Signal) -> anyhow::Result<()> {
        Arena::end(self, node, signal)
    }

    fn revive(&mut self, node: usize) -> anyhow::Result<()> {
        Arena::revive(self, node)
    }

    fn set_member(&mut self, node: usize, is_member: bool) {
        self.launches[node].is_out = !is_member;
        // The next member on this machine has an empty disk.
        self.damaged.remove(&node);
        self.cluster.nodes[node].joins = true;
    }

    fn empty(&self, node: usize) -> anyhow::Result<()> {
        Arena::empty(self, node)
    }

    fn install_upgrade(&mut self, node: usize) {
        self.launches[node].binary = self.cluster.program().to_owned();
    }

    fn install_release(&mut self, node: usize) {
        if let Some(release) = &self.release {
            self.launches[node].binary = release.clone();
        }
    }

    fn record_repair(&mut self, node: usize, has_recovered: bool) {
        if has_recovered {
            self.tally.mended += 1;
        } else {
            let node = &self.cluster.nodes[node];
            self.tally.replaced += 1;
            self.tally.reports.push(format!("{}: {}", node.name, last_words(node)));
        }
    }
}

/// The last line of a log that tells of an error.
fn last_words(process: &cluster::Node) -> String {
    let tail = process.log_tail();
    let words = tail.lines().rev().find(|line| line.contains("ERROR") || line.starts_with("error"));
    words.or_else(|| tail.lines().last()).unwrap_or_default().to_owned()
}
