//! Redis Cluster's commands. A shard's leader is its primary, and its other hosts are its replicas.

use redis_machine::reshard::{SlotRange, SlotSet};
use redis_machine::{Error, Output, Result, SLOTS, slot_of};
use types::{ColdSort, NodeId};

use crate::endpoints::Endpoint;
use crate::hub::Hub;
use crate::shards::Shards;

/// A member as a node of a Redis Cluster.
struct Node {
    endpoint: Endpoint,
    /// Those that it is primary of.
    slots: SlotSet,
    is_up: bool,
}

/// A member's id in the form that cluster clients expect.
pub(crate) fn node_id(hub: &Hub, member: NodeId) -> String {
    format!("{:024x}{:016x}", hub.host.cluster_id(), member.0)
}

/// The primaries, the other hosts, and this member.
fn nodes(hub: &Hub, shards: &Shards) -> Vec<Node> {
    let to_node =
        |endpoint: Endpoint| Node { is_up: hub.is_up(endpoint.member), slots: SlotSet::default(), endpoint };
    let mut nodes: Vec<_> = hub.endpoints().into_iter().map(to_node).collect();
    let mut hosts = Vec::new();
    for shard in 0..shards.count() {
        let primary = hub.primary(shards, shard);
        if let Some(node) = nodes.iter_mut().find(|node| Some(&node.endpoint) == primary.as_ref()) {
            shards.layout.map.slots_of(shard).ranges().iter().for_each(|range| node.slots.insert(*range));
        }
        hosts.extend(hub.hosts(shard));
    }
    nodes.retain(|node| {
        !node.slots.is_empty() || hosts.contains(&node.endpoint) || node.endpoint.member == hub.member()
    });
    nodes
}

/// It grows with every election, and with every reshard although that may remove shards.
pub(crate) fn epoch(shards: &Shards) -> u64 {
    let elections: u64 = shards.links.iter().map(|shard| shard.link.leadership().epoch).sum();
    (u64::from(shards.layout.epoch) << 32) + elections
}

pub(super) fn cluster(
    hub: &Hub,
    shards: &Shards,
    subcommand: &str,
    args: &[&[u8]],
    out: &mut Output,
) -> Result {
    match subcommand {
        // Clients that find out by themselves which kind of server they have must not take one shard for a cluster.
        _ if !shards.is_cluster() => return Err(Error::new("This instance has cluster support disabled")),
        "keyslot" => out.count(slot_of(args[2])),
        "myid" => out.text(&node_id(hub, hub.member())),
        "info" => out.verbatim(&cluster_info(hub, shards)),
        "nodes" => out.verbatim(
            &nodes(hub, shards).iter().map(|node| node_line(hub, node, epoch(shards))).collect::<String>(),
        ),
        "shards" => write_shards(hub, &nodes(hub, shards), out),
        _ => write_slots(hub, shards, out),
    }
    Ok(())
}

fn cluster_info(hub: &Hub, shards: &Shards) -> String {
    let led = (0..shards.count()).filter(|shard| shards.link(*shard).leader().is_some());
    let slots_ok: usize = led.map(|shard| shards.layout.map.slots_of(shard).len()).sum();
    let (nodes, epoch) = (nodes(hub, shards), epoch(shards));
    format!(
        "cluster_state:{}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{slots_ok}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\n\
         cluster_known_nodes:{}\r\ncluster_size:{}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n",
        if slots_ok == SLOTS { "ok" } else { "fail" },
        SLOTS - slots_ok,
        nodes.len(),
        nodes.iter().filter(|node| !node.slots.is_empty()).count(),
    )
}

fn node_line(hub: &Hub, Node { endpoint, slots, is_up }: &Node, epoch: u64) -> String {
    let Endpoint { member, host, port } = endpoint;
    let myself = if *member == hub.member() { "myself," } else { "" };
    let (flag, link) = if *is_up { ("", "connected") } else { (",fail", "disconnected") };
    let slots: String =
        slots.ranges().iter().map(|range| format!(" {}-{}", range.start, range.end - 1)).collect();
    format!("{} {host}:{port}@0 {myself}master{flag} - 0 0 {epoch} {link}{slots}\n", node_id(hub, *member))
}

fn write_range(range: SlotRange, out: &mut Output) {
    out.count(range.start.into());
    out.count((range.end - 1).into());
}

/// Clients keep only the nodes of this reply, so it lists replicas too: all primaries may be in one zone. It leaves out those that are
/// primary of another shard, because a client gives each node one role.
fn write_slots(hub: &Hub, shards: &Shards, out: &mut Output) {
    let primaries: Vec<_> = (0..shards.count()).map(|shard| hub.primary(shards, shard)).collect();
    let is_replica = |host: &Endpoint| {
        hub.is_up(host.member) && !primaries.iter().flatten().any(|primary| primary == host)
    };
    let mut entries = Vec::new();
    for (shard, primary) in primaries.iter().enumerate() {
        let Some(primary) = primary.clone() else { continue };
        let servers: Vec<_> =
            [primary].into_iter().chain(hub.hosts(shard).into_iter().filter(is_replica)).collect();
        entries
            .extend(shards.layout.map.slots_of(shard).ranges().iter().map(|range| (*range, servers.clone())));
    }
    entries.cold_sort_by_key(|(range, _)| range.start);
    out.array(entries.len());
    for (range, servers) in entries {
        out.array(2 + servers.len());
        write_range(range, out);
        for server in servers {
            out.array(4);
            out.field(&server.host).count(server.port.into());
            out.field(&node_id(hub, server.member)).map(0);
        }
    }
}

fn write_shards(hub: &Hub, nodes: &[Node], out: &mut Output) {
    out.array(nodes.len());
    for Node { endpoint, slots, is_up } in nodes {
        out.map(2);
        out.field("slots").array(slots.ranges().len() * 2);
        slots.ranges().iter().for_each(|range| write_range(*range, out));
        out.field("nodes").array(1);
        out.map(7);
        out.field("id").text(&node_id(hub, endpoint.member));
        out.field("port").count(endpoint.port.into());
        out.field("ip").text(&endpoint.host);
        out.field("endpoint").text(&endpoint.host);
        out.field("role").text("master");
        out.field("replication-offset").count(0);
        out.field("health").text(if *is_up { "online" } else { "failed" });
    }
}
