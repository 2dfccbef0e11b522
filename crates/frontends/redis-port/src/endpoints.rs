//! Which members clients should use for which shards.

use sim_hooks::planted;
use types::NodeId;

use crate::hub::Hub;
use crate::replacement::Replacement;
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
        self.endpoints_of(&self.name)
    }

    /// The same for any name in `--listen`.
    pub(crate) fn endpoints_of(&self, listener: &str) -> Vec<Endpoint> {
        let catalog = self.keyspaces.catalog();
        let endpoints =
            catalog.addresses().iter().filter(|address| address.listener == listener).filter_map(|address| {
                let (host, port) = address.address.rsplit_once(':')?;
                Some(Endpoint {
                    member: address.member,
                    host: host.trim_matches(['[', ']']).to_owned(),
                    port: port.parse().ok()?,
                })
            });
        let mut endpoints: Vec<_> = endpoints.collect();
        endpoints.sort_by_key(|endpoint| endpoint.member);
        endpoints.dedup_by_key(|endpoint| endpoint.member);
        endpoints
    }

    /// The members that serve the port and host a shard.
    pub(crate) fn hosts(&self, shard: usize) -> Vec<Endpoint> {
        let hosts = self.hosting_members(shard);
        self.endpoints().into_iter().filter(|endpoint| hosts.contains(&endpoint.member)).collect()
    }

    /// The members that host a shard, whether or not they serve the port.
    pub(crate) fn hosting_members(&self, shard: usize) -> Vec<NodeId> {
        let catalog = self.keyspaces.catalog();
        let group = catalog.keyspace(&self.name).and_then(|keyspace| keyspace.groups.get(shard));
        group.map_or_else(Vec::new, |group| group.hosts())
    }

    /// Whether a member is this one, or connected to it.
    pub(crate) fn is_up(&self, member: NodeId) -> bool {
        member == self.member() || self.host.rpc().is_connected(member)
    }

    /// Whether a member is dead, frozen or cut off, as far as this one knows.
    pub(crate) fn is_down(&self, member: NodeId) -> bool {
        member != self.member() && !(self.is_up(member) && self.keyspaces.default_store().is_in_sync(member))
    }

    /// Whether a member is up and its replica of a shard serves, as far as this one knows.
    pub(crate) fn is_in_sync(&self, shards: &Shards, shard: usize, member: NodeId) -> bool {
        self.is_up(member)
            && match shards.link(shard).local() {
                Some(local) => local.node().is_in_sync(member),
                None => self.keyspaces.is_responsive(member),
            }
    }

    /// The master that Sentinel names. A member that reaches no leader names none, so that clients ask another.
    pub(crate) fn master(&self, shards: &Shards) -> Option<Endpoint> {
        let link = shards.link(0);
        planted!(CutOffMemberIsMaster => if link.leader().is_none() {
            return self.hosts(0).into_iter().find(|host| host.member == self.member());
        });
        // During an election it names a host, where commands wait.
        let is_electing = || link.local().is_some_and(|local| local.node().outage().is_none());
        self.primary(shards, 0).filter(|_| shards.count() == 1 && (link.leader().is_some() || is_electing()))
    }

    /// Whether this member reaches no shard's leader, and it is not just an election. A member that has withdrawn counts too.
    pub(crate) fn is_cut_off(&self, shards: &Shards) -> bool {
        if budget::withdrawal::sends_clients_away() {
            return true;
        }
        shards.links.iter().all(|it| match it.link.local() {
            Some(local) => local.node().outage().is_some(),
            None => it.link.leader().is_none(),
        })
    }

    /// The host and port of the master, or `?` and 0, if this member can take no writes. It then calls itself a replica whose link is
    /// down, so that load balancers that look for `role:master` drop it.
    pub(crate) fn unreached_master(&self, shards: &Shards) -> Option<(String, u16)> {
        match self.replacement() {
            Some(Replacement::Fallback { host, port }) => Some((host, port)),
            None if !self.is_cut_off(shards) => None,
            Some(Replacement::Cluster) | None => Some(("?".to_owned(), 0)),
        }
    }

    /// The master, if Sentinel offers this member as its replica.
    pub(crate) fn followed_master(&self, shards: &Shards) -> Option<Endpoint> {
        let is_host = shards.link(0).local().is_some();
        self.master(shards).filter(|master| is_host && master.member != self.member() && !self.is_replaced())
    }

    /// The member that clients should use for a shard: its leader. If that is unknown, down or has no such port, a host, preferably
    /// this one; a command waits there for the election. If no host will do, this member, which forwards.
    pub(crate) fn primary(&self, shards: &Shards, shard: usize) -> Option<Endpoint> {
        let find = |endpoints: &[Endpoint], member| endpoints.iter().find(|it| it.member == member).cloned();
        let (endpoints, leader) = (self.endpoints(), shards.link(shard).leader());
        leader.filter(|leader| self.is_up(*leader)).and_then(|leader| find(&endpoints, leader)).or_else(
            || {
                let hosts = self.hosts(shard);
                let is_out = self.is_leaving()
                    || shards.link(shard).local().is_some_and(|local| local.node().outage().is_some());
                let hosts: Vec<_> =
                    hosts.into_iter().filter(|it| !is_out || it.member != self.member()).collect();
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
