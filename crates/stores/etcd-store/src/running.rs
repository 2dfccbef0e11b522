//! A node that runs the kv machine.

use node::{Config, NodeError, StartError};

use crate::binding::KvBinding;
use crate::handle::Handle;

/// A running node with the kv machine. Dropping it ends it as a crash would; [`stop`](Node::stop) ends it in good order.
#[derive(Debug)]
pub struct Node {
    node: node::Node,
    handle: Handle,
}

impl Node {
    /// See [`node::Node::start`].
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running.
    pub fn start(config: &Config) -> Result<Node, StartError> {
        let binding = KvBinding::default();
        let shared = binding.shared.clone();
        let (node, machine) = node::Node::start(config, binding)?;
        Ok(Node { node, handle: Handle { machine, shared, client: None } })
    }

    /// Access for front-ends.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// See [`node::Node::failed`].
    pub async fn failed(&self) -> NodeError {
        self.node.failed().await
    }

    /// See [`node::Node::stop_waiting_for_room`].
    pub fn stop_waiting_for_room(&mut self) {
        self.node.stop_waiting_for_room();
    }

    /// See [`node::Node::stop`].
    pub async fn stop(self) {
        node::Node::from(self).stop().await;
    }
}

impl From<Node> for node::Node {
    fn from(running: Node) -> node::Node {
        running.node
    }
}
