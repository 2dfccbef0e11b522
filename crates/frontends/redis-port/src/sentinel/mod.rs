//! Every member is a Sentinel too, on the keyspace's port and on a port of its own. The master's name is the keyspace's.
//!
//! The master is the leader of the only shard, or the fallback that has replaced the keyspace. Each member tells its own subscribers what
//! it sees, without the log. So no event reaches a client before the Sentinel that sent it names the new master.

pub(crate) mod commands;
pub(crate) mod events;
pub(crate) mod handover;
pub(crate) mod port;
mod subscriptions;

use types::NodeId;
use types::sync::lock;

pub(crate) use self::subscriptions::{Subscriptions, may_name_event};
use crate::endpoints::Endpoint;
use crate::hub::Hub;
use crate::replacement::Replacement;
use crate::shards::Shards;

/// A server, as Sentinel names it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Instance {
    host: String,
    port: u16,
    /// `None` for a fallback.
    member: Option<NodeId>,
    is_down: bool,
}

impl Instance {
    fn of(Endpoint { member, host, port }: Endpoint, is_down: bool) -> Instance {
        Instance { host, port, member: Some(member), is_down }
    }

    fn is_same(&self, other: &Instance) -> bool {
        self.host == other.host && self.port == other.port
    }
}

/// A mirror names none, so that its clients ask the Sentinels of the primary cluster.
fn master(hub: &Hub, shards: &Shards) -> Option<Instance> {
    match hub.replacement() {
        Some(Replacement::Fallback { host, port }) => {
            Some(Instance { host, port, member: None, is_down: false })
        }
        Some(Replacement::Cluster) => None,
        None => hub
            .master(shards)
            .map(|master| Instance::of(handover::named_master(hub).unwrap_or(master), false)),
    }
}

/// The other hosts of the shard. They are no replicas of a fallback, since they do not get its writes.
fn replicas(hub: &Hub, shards: &Shards, master: Option<&Instance>) -> Vec<Instance> {
    let follows =
        |host: &Endpoint| master.is_none_or(|it| it.member.is_some_and(|member| member != host.member));
    let to_instance = |host: Endpoint| {
        let is_down =
            !hub.is_in_sync(shards, 0, host.member) || lock(&hub.closed_ports).contains(&host.member);
        Instance::of(host, is_down)
    };
    hub.hosts(0).into_iter().filter(follows).map(to_instance).collect()
}

/// How many of so many Sentinels must agree.
fn quorum(sentinels: usize) -> usize {
    sentinels / 2 + 1
}
