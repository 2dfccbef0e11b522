//! This member's place in Redis' replication, as `ROLE` and `INFO replication` give it.

use redis_machine::Output;
use redis_store::RedisModel;

use super::cluster_nodes::Role;
use crate::endpoints::Endpoint;
use crate::followers::report::Report;
use crate::hub::Hub;
use crate::shards::Shards;

/// The offset of every node of a cluster that has no stream for followers. Lettuce takes a replica at 0 for empty, and reads nothing there.
pub(super) const OFFSET_WITHOUT_STREAM: u64 = 1;

pub(super) enum Standing {
    /// With the members that call themselves its replicas, and are in sync.
    Master {
        replicas: Vec<Endpoint>,
    },
    Replica {
        master: Endpoint,
        is_in_sync: bool,
    },
    /// It can take no writes. See [`Hub::unreached_master`].
    Unlinked {
        host: String,
        port: u16,
    },
}

impl Standing {
    /// Every member takes writes, and some clients send none to a server that calls itself a replica in `INFO`. So outside a cluster a
    /// member does that only if the keyspace asks for it.
    pub(super) fn for_info(hub: &Hub, shards: &Shards) -> Standing {
        let names_replicas = hub.has_option(RedisModel::FOLLOWER_ROLE_OPTION, "replica");
        if names_replicas && let Some(follower) = Standing::follower(hub, shards) {
            return follower;
        }
        if let Some((host, port)) = hub.unreached_master(shards) {
            return Standing::Unlinked { host, port };
        }
        if shards.is_cluster() {
            return Standing::in_cluster(hub, shards);
        }
        let mut replicas = Vec::new();
        if names_replicas && shards.is_led_by(0, hub.member()) {
            replicas = hub.hosts(0);
            replicas.retain(|host| host.member != hub.member() && hub.is_in_sync(shards, 0, host.member));
        }
        Standing::Master { replicas }
    }

    /// Sentinel's clients check that a server has the role that they were told, so a replica always says so in `ROLE`.
    fn for_role(hub: &Hub, shards: &Shards) -> Standing {
        Standing::follower(hub, shards).unwrap_or_else(|| Standing::for_info(hub, shards))
    }

    /// Outside a cluster, if Sentinel offers this member as a replica.
    fn follower(hub: &Hub, shards: &Shards) -> Option<Standing> {
        let master = hub.followed_master(shards).filter(|_| !shards.is_cluster())?;
        Some(Standing::Replica { master, is_in_sync: hub.is_in_sync(shards, 0, hub.member()) })
    }

    fn in_cluster(hub: &Hub, shards: &Shards) -> Standing {
        let nodes = hub.cluster_nodes(shards);
        let node_of = |member| nodes.iter().find(|node| node.member() == member);
        if let Some(Role::Replica { primary, shard }) = node_of(hub.member()).map(|own| &own.role)
            && let Some(master) = node_of(*primary)
        {
            let is_in_sync = shard.is_none_or(|shard| hub.is_in_sync(shards, shard, hub.member()));
            return Standing::Replica { master: master.endpoint.clone(), is_in_sync };
        }
        let replicas = nodes.iter().filter(|node| match node.role {
            Role::Replica { primary, shard: Some(shard) } => {
                primary == hub.member() && hub.is_in_sync(shards, shard, node.member())
            }
            _ => false,
        });
        Standing::Master { replicas: replicas.map(|node| node.endpoint.clone()).collect() }
    }
}

/// This member's replication offset.
pub(super) fn shown_offset(report: &Report, shards: &Shards) -> u64 {
    if shards.is_cluster() && !report.has_backlog { OFFSET_WITHOUT_STREAM } else { report.end }
}

/// `ROLE`.
pub(super) async fn role(hub: &Hub, out: &mut Output) {
    let shards = hub.shards();
    let report = Report::of(hub, &shards).await;
    let offset = shown_offset(&report, &shards);
    match Standing::for_role(hub, &shards) {
        Standing::Master { replicas } => {
            let followers = report.followers.iter().filter(|it| it.is_online);
            let followers = followers.map(|it| (&it.host, it.port, it.acknowledged));
            let members = replicas.iter().map(|it| (&it.host, it.port, offset));
            let all = Vec::from_iter(followers.chain(members));
            out.array(3);
            out.field("master").count(offset as usize);
            out.array(all.len());
            for (host, port, offset) in all {
                out.bulks([host.clone(), port.to_string(), offset.to_string()].iter());
            }
        }
        Standing::Replica { master, is_in_sync } => {
            out.array(5);
            out.field("slave").field(&master.host).count(master.port.into());
            out.field(if is_in_sync { "connected" } else { "connect" }).count(offset as usize);
        }
        Standing::Unlinked { host, port } => {
            out.array(5);
            out.field("slave").field(&host).count(port.into());
            out.field("connect").integer(-1);
        }
    }
}
