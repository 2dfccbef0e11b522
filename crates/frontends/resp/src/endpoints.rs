//! Which members clients should use for which shards.

use types::NodeId;

use crate::hub::Hub;
use crate::shards::Shards;

/// Where clients reach a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    pub(crate) member: NodeId,
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl Hub {
    /// The members that serve this keyspace's port, each with the first address that it advertises.
    pub(crate) fn endpoints(&self) -> Vec<Endpoint> {
        let catalog = self.keyspaces.catalog();
        let endpoints =
            catalog.addresses().iter().filter(|address| address.listener == self.name).filter_map(
                |address| {
                    let (host, port) = address.address.rsplit_once(':')?;
                    Some(Endpoint {
                        member: address.member,
                        host: host.trim_matches(['[', ']']).to_owned(),
                        port: port.parse().ok()?,
                    })
                },
            );
        let mut endpoints: Vec<_> = endpoints.collect();
        endpoints.sort_by_key(|endpoint| endpoint.member);
        endpoints.dedup_by_key(|endpoint| endpoint.member);
        endpoints
    }

    /// Those of them that host a shard.
    pub(crate) fn hosts(&self, shard: usize) -> Vec<Endpoint> {
        let catalog = self.keyspaces.catalog();
        let group = catalog.keyspace(&self.name).and_then(|keyspace| keyspace.groups.get(shard));
        let hosts = group.map(|group| group.hosts()).unwrap_or_default();
        self.endpoints().into_iter().filter(|endpoint| hosts.contains(&endpoint.member)).collect()
    }

    /// Whether a member is this one, or connected to it.
    pub(crate) fn is_up(&self, member: NodeId) -> bool {
        member == self.member() || self.host.rpc().is_connected(member)
    }

    /// The member that clients should use for a shard: its leader. If that is unknown, down or has no such port, a host, preferably
    /// this one; a command waits there for the election. If no host will do, this member, which forwards.
    pub(crate) fn primary(&self, shards: &Shards, shard: usize) -> Option<Endpoint> {
        let find = |endpoints: &[Endpoint], member| endpoints.iter().find(|it| it.member == member).cloned();
        let (endpoints, leader) = (self.endpoints(), shards.link(shard).leader());
        leader.filter(|leader| self.is_up(*leader)).and_then(|leader| find(&endpoints, leader)).or_else(
            || {
                let hosts = self.hosts(shard);
                find(&hosts, self.member())
                    .or_else(|| hosts.into_iter().find(|host| self.is_up(host.member)))
                    .or_else(|| find(&endpoints, self.member()))
            },
        )
    }

    /// Whether clients should use this member for a shard.
    pub(crate) fn is_primary(&self, shards: &Shards, shard: usize) -> bool {
        shards.is_led_by(shard, self.member())
            || self.primary(shards, shard).is_none_or(|primary| primary.member == self.member())
    }
}
