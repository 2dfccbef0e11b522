//! Keeps the registry's nodes in step with gossip. One member does this at a time.
//!
//! An agent that is dead gets a critical liveness check, which takes its instances out of DNS, the gateway and xDS. They stay
//! registered until the node is removed. That happens at once if the agent has left the group and asked for it. A member that has a
//! node of its own counts as that node's agent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use gossip::{Gossip, Member, State};
use keyspaces::Keyspaces;
use registry_catalog::{Key, Node, NodeKind, Status};
use registry_service::{LIVENESS_CHECK, Registry};
use service_kit::{ApiError, Host};
use tokio::time::Instant;
use types::NodeId;

use super::{LISTENER, Metadata, member_name, process_of};

/// How often to look, besides when gossip reports a change.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long an agent that this member has never heard of may take to show up: two full exchanges.
const UNKNOWN_GRACE: Duration = Duration::from_secs(60);

/// Runs in every member that gossips.
#[derive(Clone)]
pub struct Reconciler {
    /// This member in the group.
    pub gossip: Gossip,
    /// This member.
    pub host: Host,
    /// Knows which members gossip.
    pub keyspaces: Keyspaces,
    /// The registry.
    pub registry: Arc<Registry>,
    /// How long an agent may be absent before its node is removed.
    pub deregister_after: Duration,
}

/// What to do about one agent's node.
#[derive(Debug, PartialEq, Eq)]
enum Action {
    Wait,
    SetHealth(Status, &'static str),
    Deregister,
}

impl Reconciler {
    /// Runs until it is dropped.
    pub async fn run(self) {
        let mut changes = self.gossip.changes();
        // A member that takes over starts these clocks again, so no node is removed early.
        let mut absent_since = BTreeMap::new();
        loop {
            if !self.is_responsible() {
                absent_since.clear();
            } else if let Err(error) = self.reconcile(&mut absent_since).await {
                tracing::debug!(%error, "cannot update the liveness of agents");
            }
            tokio::time::timeout(INTERVAL, changes.changed()).await.ok();
        }
    }

    /// The leader of `system` is responsible if it gossips, and otherwise the live member with the lowest id that does.
    fn is_responsible(&self) -> bool {
        let Some(leader) = self.host.system().ok().and_then(|system| system.leader()) else { return false };
        let catalog = self.keyspaces.catalog();
        let listeners = catalog.addresses().iter().filter(|address| address.listener == LISTENER);
        let gossipers: Vec<u64> = listeners.map(|address| address.member.0).collect();
        let me = self.host.member_id();
        // If even the other members seem dead, the fault is more likely in this member's UDP than in every agent.
        let is_isolated = || !self.gossip.others().iter().any(|member| member.state.is_live());
        if gossipers.iter().any(|id| *id != me) && is_isolated() {
            return false;
        }
        let is_live =
            |id: u64| self.gossip.other(&member_name(id)).is_some_and(|member| member.state.is_live());
        if gossipers.contains(&leader) {
            leader == me
        } else {
            !gossipers.iter().any(|id| *id < me && is_live(*id))
        }
    }

    async fn reconcile(&self, absent_since: &mut BTreeMap<String, Instant>) -> Result<(), ApiError> {
        let Some(catalog) = self.registry.catalog() else { return Ok(()) };
        absent_since.retain(|name, _| catalog.node(name).is_some());
        let agents = catalog.nodes().filter(|node| node.kind == NodeKind::Agent);
        for node in agents.cloned().collect::<Vec<_>>() {
            let name = node.name.clone();
            let member = process_of(&self.gossip, &node);
            let is_heard = node.member.is_some_and(|id| self.keyspaces.is_responsive(NodeId(id)));
            let state = member.as_ref().and_then(|member| state_of(&node, member, is_heard));
            let is_starting = || {
                matches!(
                    member.as_ref().and_then(Metadata::of),
                    Some(Metadata::Agent { is_starting: true, .. })
                )
            };
            if state.is_some_and(State::is_live) {
                absent_since.remove(&name);
            } else {
                absent_since.entry(name.clone()).or_insert_with(Instant::now);
            }
            let absent_for = absent_since.get(&name).map_or(Duration::ZERO, Instant::elapsed);
            let current = catalog.check(&Key::new(&name, LIVENESS_CHECK)).map(|check| check.status);
            let has_signed_off = state == Some(State::Left)
                && matches!(
                    member.as_ref().and_then(Metadata::of),
                    Some(Metadata::Agent { deregisters: true, .. })
                );
            match action(
                state,
                absent_for,
                if has_signed_off { Duration::ZERO } else { self.deregister_after },
            ) {
                // Its instances would return with the results from before its restart, pause or partition.
                Action::SetHealth(Status::Passing, _)
                    if current != Some(Status::Passing) && is_starting() => {}
                Action::SetHealth(status, output) if current.is_some_and(|current| current != status) => {
                    self.registry.set_node_health(&name, status, output).await?;
                    tracing::info!(
                        node = name,
                        status = status.name(),
                        "changed the liveness of an agent's node"
                    );
                }
                Action::Deregister => {
                    self.registry.deregister_node(&name).await?;
                    tracing::info!(node = name, "removed the node of an absent agent");
                }
                Action::SetHealth(..) | Action::Wait => {}
            }
        }
        Ok(())
    }
}

/// The state of a node's agent. It is unknown, and so gets [`UNKNOWN_GRACE`], if its member runs and has not started the node.
///
/// The same goes for a dead member that `is_heard` on the peer port: after a partition, gossip may take half a minute to find it again.
fn state_of(node: &Node, process: &Member, is_heard: bool) -> Option<State> {
    let has_started = || {
        matches!(
            Metadata::of(process),
            Some(Metadata::Member { node: Some(name), .. }) if name == node.name
        )
    };
    match process.state {
        State::Dead if is_heard => None,
        State::Alive if node.member.is_some() && !has_started() => None,
        state => Some(state),
    }
}

fn action(state: Option<State>, absent_for: Duration, deregister_after: Duration) -> Action {
    match state {
        Some(State::Alive) => Action::SetHealth(Status::Passing, "The agent is alive"),
        Some(State::Suspect) => Action::Wait,
        None if absent_for < UNKNOWN_GRACE => Action::Wait,
        _ if absent_for >= deregister_after => Action::Deregister,
        Some(State::Dead) => Action::SetHealth(Status::Critical, "The agent does not answer probes"),
        Some(State::Left) => Action::SetHealth(Status::Critical, "The agent has stopped"),
        None => Action::SetHealth(Status::Critical, "The agent is not in the gossip group"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_members_node_is_alive_once_it_has_started_and_dead_once_nothing_is_heard() {
        let node = Node { name: "app1".to_owned(), member: Some(1), ..Node::default() };
        for (state, announced, is_heard, expected) in [
            (State::Alive, Some("app1"), false, Some(State::Alive)),
            (State::Alive, None, true, None),
            (State::Alive, Some("renamed"), true, None),
            (State::Dead, Some("app1"), true, None),
            (State::Dead, None, false, Some(State::Dead)),
        ] {
            let metadata = Metadata::Member { client_urls: Vec::new(), node: announced.map(str::to_owned) };
            let process =
                Member::new(&member_name(1), ([127, 0, 0, 1], 1).into(), metadata.encode()).unwrap();
            assert_eq!(state_of(&node, &Member { state, ..process }, is_heard), expected);
        }
    }

    #[test]
    fn a_node_turns_critical_when_its_agent_is_dead_and_is_removed_later() {
        let after = |state, seconds| action(state, Duration::from_secs(seconds), Duration::from_secs(100));
        let is_critical = |action| matches!(action, Action::SetHealth(Status::Critical, _));
        assert_eq!(after(Some(State::Suspect), 0), Action::Wait);
        assert!(is_critical(after(Some(State::Dead), 0)) && is_critical(after(Some(State::Left), 99)));
        assert_eq!(action(Some(State::Left), Duration::ZERO, Duration::ZERO), Action::Deregister);
        assert_eq!(after(Some(State::Dead), 100), Action::Deregister);
        assert_eq!(after(None, 59), Action::Wait, "this member may have just restarted");
        assert!(is_critical(after(None, 60)));
    }
}
