//! Sentinel's events, from one view of the master and its replicas to the next.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sim_hooks::reached;
use tokio::time::{Instant, sleep};
use types::NodeId;
use types::sync::lock;

use super::port::SENTINEL_SUFFIX;
use super::{Instance, Subscriptions, handover, master, quorum, replicas};
use crate::client::Mail;
use crate::hub::Hub;
use crate::session::Session;

/// Between two looks at the leader.
const INTERVAL: Duration = Duration::from_millis(100);

/// Between two looks at the replicas, while the leader stays.
const REPLICAS_INTERVAL: Duration = Duration::from_secs(1);

const SWITCH_MASTER: &str = "+switch-master";

/// A message on one of Sentinel's channels.
#[derive(Debug)]
pub(crate) struct Event {
    pub(super) channel: &'static str,
    pub(super) message: String,
}

/// What a member has last announced.
#[derive(Clone, Debug)]
pub(crate) struct View {
    master: Instance,
    replicas: Vec<Instance>,
    /// When each replica that is down was first seen so.
    down_since: BTreeMap<NodeId, Instant>,
}

pub(crate) async fn watch(hub: Arc<Hub>) {
    let mut announced_leader = None;
    let mut announced_at = Instant::now();
    loop {
        let leader = handover::follow_leader(&hub).await;
        if let Some(leader) = leader
            && announced_leader != Some(leader)
        {
            handover::await_agreement(&hub, leader).await;
        }
        if leader != announced_leader || announced_at.elapsed() >= REPLICAS_INTERVAL {
            announced_leader = leader;
            announced_at = Instant::now();
            announce(&hub);
        }
        sleep(INTERVAL).await;
    }
}

/// Keeps a replica that has restarted down until its port answers. Its log is in sync long before its keys are loaded.
pub(crate) async fn watch_ports(hub: Arc<Hub>) {
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        for member in hub.hosting_members(0) {
            if !hub.is_up(member) {
                lock(&hub.closed_ports).insert(member);
                continue;
            }
            let was_closed = lock(&hub.closed_ports).contains(&member);
            if was_closed
                && hub.endpoints().iter().any(|endpoint| endpoint.member == member)
                && handover::has_open_port(&hub, member).await
            {
                lock(&hub.closed_ports).remove(&member);
            }
        }
    }
}

/// Mails what has changed to the subscribers of this member.
pub(crate) fn announce(hub: &Hub) {
    let mut announced = lock(&hub.sentinel_view);
    announced.take_if(|_| hub.shards().count() > 1);
    let Some(mut view) = View::of(hub) else { return };
    let since = |member| announced.as_ref().and_then(|old| old.down_since.get(&member).copied());
    let down = view.replicas.iter().filter(|it| it.is_down).filter_map(|it| it.member);
    view.down_since = down.map(|member| (member, since(member).unwrap_or_else(Instant::now))).collect();
    let Some(old) = announced.replace(view.clone()) else { return };
    let events: Arc<[Event]> = old.events_until(&view, &hub.name).into();
    if !events.is_empty() {
        let clients = hub.clients();
        let subscribers = clients.iter().filter(|client| client.profile().is_subscriber());
        subscribers.for_each(|client| client.send(Mail::Sentinel(events.clone())));
    }
}

/// For how long an instance has been announced as down.
pub(super) fn down_for(hub: &Hub, instance: &Instance) -> Duration {
    let announced = lock(&hub.sentinel_view);
    let since =
        announced.as_ref().zip(instance.member).and_then(|(view, member)| view.down_since.get(&member));
    since.map_or(Duration::ZERO, Instant::elapsed)
}

/// Writes the events that the client has subscribed to.
pub(crate) async fn deliver(session: &mut Session, events: &[Event]) {
    if let Some(own) = &session.sentinel {
        return events.iter().for_each(|event| own.write_message(event, &mut session.out));
    }
    match session.shards.link(0).summary(session.id()).await {
        Ok(summary) => {
            // Some clients subscribe to `*` at their Sentinels. Unless they have a port for that, it is this one.
            let lacks_own_port =
                session.hub.endpoints_of(&format!("{}{SENTINEL_SUFFIX}", session.hub.name)).is_empty();
            for event in events {
                let has_any_pattern = lacks_own_port && event.channel == SWITCH_MASTER;
                Subscriptions::to_events_among(&summary.subscriptions, has_any_pattern)
                    .write_message(event, &mut session.out);
            }
        }
        // It may miss a message.
        Err(_) => session.is_closing = true,
    }
}

impl View {
    /// `None` during an election. A client that was sent to ask now would find no master, and nothing would make it ask again.
    fn of(hub: &Hub) -> Option<View> {
        let shards = hub.shards();
        let has_leader = shards.link(0).leader().is_some_and(|leader| hub.is_up(leader));
        let master = master(hub, &shards).filter(|master| has_leader || master.member.is_none())?;
        Some(View { replicas: replicas(hub, &shards, Some(&master)), master, down_since: BTreeMap::new() })
    }

    fn events_until(&self, new: &View, name: &str) -> Vec<Event> {
        let mut events = Vec::new();
        let mut add = |channel, message| events.push(Event { channel, message });
        let old_master = format!("{name} {} {}", self.master.host, self.master.port);
        let new_master = format!("{} {}", new.master.host, new.master.port);
        let has_switched = !self.master.is_same(&new.master);
        if has_switched {
            if new.replicas.iter().any(|replica| replica.is_same(&self.master) && replica.is_down) {
                reached!("Sentinel announces that the old master is down");
                let needed = quorum(new.replicas.len() + 1);
                add("+sdown", format!("master {old_master}"));
                add("+odown", format!("master {old_master} #quorum {needed}/{needed}"));
            }
            add(SWITCH_MASTER, format!("{old_master} {new_master}"));
        }
        for replica @ Instance { host, port, .. } in &new.replicas {
            let message = || format!("slave {host}:{port} {host} {port} @ {name} {new_master}");
            let before = self.replicas.iter().find(|old| old.is_same(replica) && !has_switched);
            if before.is_none() {
                add("+slave", message());
            }
            if before.is_some_and(|old| old.is_down) != replica.is_down {
                add(if replica.is_down { "+sdown" } else { "-sdown" }, message());
            }
        }
        events
    }
}

#[cfg(test)]
impl Event {
    pub(super) fn on(channel: &'static str) -> Event {
        Event { channel, message: "news".to_owned() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_master_is_announced_together_with_its_successor() {
        assert_eq!(
            events(&view(1, &[(2, UP), (3, UP)]), &view(2, &[(1, DOWN), (3, UP)])),
            [
                "+sdown master jobs h 1",
                "+odown master jobs h 1 #quorum 2/2",
                "+switch-master jobs h 1 h 2",
                "+slave slave h:1 h 1 @ jobs h 2",
                "+sdown slave h:1 h 1 @ jobs h 2",
                "+slave slave h:3 h 3 @ jobs h 2",
            ]
        );
    }

    #[test]
    fn a_master_that_hands_over_is_not_called_down() {
        assert_eq!(
            events(&view(1, &[(2, UP)]), &view(2, &[(1, UP)])),
            ["+switch-master jobs h 1 h 2", "+slave slave h:1 h 1 @ jobs h 2"]
        );
    }

    #[test]
    fn only_the_replicas_that_changed_are_announced() {
        let before = view(1, &[(2, DOWN), (3, UP)]);
        assert!(events(&before, &before).is_empty());
        assert_eq!(events(&before, &view(1, &[(2, UP), (3, UP)])), ["-sdown slave h:2 h 2 @ jobs h 1"]);
    }

    const UP: bool = false;
    const DOWN: bool = true;

    fn view(master: u16, replicas: &[(u16, bool)]) -> View {
        let instance =
            |&(port, is_down): &(u16, bool)| Instance { host: "h".to_owned(), port, member: None, is_down };
        View {
            master: instance(&(master, UP)),
            replicas: replicas.iter().map(instance).collect(),
            down_since: BTreeMap::new(),
        }
    }

    fn events(old: &View, new: &View) -> Vec<String> {
        old.events_until(new, "jobs").iter().map(|it| format!("{} {}", it.channel, it.message)).collect()
    }
}
