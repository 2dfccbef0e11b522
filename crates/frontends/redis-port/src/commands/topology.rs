//! Redis Cluster's commands. Every reply is printed from [`Hub::cluster_nodes`].

use redis_machine::reshard::{SlotRange, SlotSet};
use redis_machine::{Error, Output, Result, SLOTS, excerpt, slot_of};
use types::{ColdSort, NodeId};

use super::cluster_nodes::{Node, Role};
use super::replication::OFFSET_WITHOUT_STREAM;
use crate::endpoints::Endpoint;
use crate::hub::Hub;
use crate::shards::Shards;

/// A member's id in the form that cluster clients expect.
pub(crate) fn node_id(hub: &Hub, member: NodeId) -> String {
    format!("{:024x}{:016x}", hub.host.cluster_id(), member.0)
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
    let nodes = || hub.cluster_nodes(shards);
    match subcommand {
        // Clients that find out by themselves which kind of server they have must not take one shard for a cluster.
        _ if !shards.is_cluster() => return Err(Error::new("This instance has cluster support disabled")),
        "keyslot" => out.count(slot_of(args[2])),
        "myid" => out.text(&node_id(hub, hub.member())),
        "info" => out.verbatim(&cluster_info(shards, &nodes())),
        "nodes" => {
            let epoch = epoch(shards);
            out.verbatim(&nodes().iter().map(|node| node_line(hub, node, epoch) + "\n").collect::<String>());
        }
        "replicas" | "slaves" => write_replicas(hub, &nodes(), args[2], epoch(shards), out)?,
        "shards" => write_shards(hub, &nodes(), out),
        _ => write_slots(hub, &nodes(), out),
    }
    Ok(())
}

fn cluster_info(shards: &Shards, nodes: &[Node]) -> String {
    let led = (0..shards.count()).filter(|shard| shards.link(*shard).leader().is_some());
    let slots_ok: usize = led.map(|shard| shards.layout.map.slots_of(shard).len()).sum();
    let epoch = epoch(shards);
    format!(
        "cluster_state:{}\r\ncluster_slots_assigned:{SLOTS}\r\ncluster_slots_ok:{slots_ok}\r\ncluster_slots_pfail:0\r\ncluster_slots_fail:{}\r\n\
         cluster_known_nodes:{}\r\ncluster_size:{}\r\ncluster_current_epoch:{epoch}\r\ncluster_my_epoch:{epoch}\r\n\
         cluster_stats_messages_sent:0\r\ncluster_stats_messages_received:0\r\ntotal_cluster_links_buffer_limit_exceeded:0\r\n",
        if slots_ok == SLOTS { "ok" } else { "fail" },
        SLOTS - slots_ok,
        nodes.len(),
        primaries(nodes).filter(|(_, slots)| !slots.is_empty()).count(),
    )
}

fn primaries(nodes: &[Node]) -> impl Iterator<Item = (&Node, &SlotSet)> {
    nodes.iter().filter_map(|node| Some((node, node.slots()?)))
}

fn replicas_of(nodes: &[Node], primary: NodeId) -> impl Iterator<Item = &Node> {
    nodes.iter().filter(move |node| node.primary() == Some(primary))
}

fn node_line(hub: &Hub, node: &Node, epoch: u64) -> String {
    let Endpoint { member, host, port } = &node.endpoint;
    let myself = if *member == hub.member() { "myself," } else { "" };
    let (flag, link) = if node.is_up { ("", "connected") } else { (",fail", "disconnected") };
    let (role, primary) = node.primary().map_or(("master", "-".to_owned()), |it| ("slave", node_id(hub, it)));
    let ranges = node.slots().into_iter().flat_map(SlotSet::ranges);
    let slots: String = ranges.map(|range| format!(" {}-{}", range.start, range.end - 1)).collect();
    format!(
        "{} {host}:{port}@0 {myself}{role}{flag} {primary} 0 0 {epoch} {link}{slots}",
        node_id(hub, *member)
    )
}

fn write_replicas(hub: &Hub, nodes: &[Node], id: &[u8], epoch: u64, out: &mut Output) -> Result {
    let Some(node) = nodes.iter().find(|node| node_id(hub, node.member()).as_bytes() == id) else {
        return Err(Error::new(format_args!("Unknown node {}", excerpt(id))));
    };
    if node.primary().is_some() {
        return Err(Error::new("The specified node is not a master"));
    }
    let lines = replicas_of(nodes, node.member()).map(|replica| node_line(hub, replica, epoch));
    out.bulks(Vec::from_iter(lines).iter());
    Ok(())
}

fn write_range(range: SlotRange, out: &mut Output) {
    out.count(range.start.into());
    out.count((range.end - 1).into());
}

/// As in Redis, it leaves out a replica that has failed or has no data: this reply cannot mark them.
fn write_slots(hub: &Hub, nodes: &[Node], out: &mut Output) {
    let can_serve = |node: &&Node| node.is_up && matches!(node.role, Role::Replica { shard: Some(_), .. });
    let mut entries = Vec::new();
    for (primary, slots) in primaries(nodes) {
        entries.extend(slots.ranges().iter().map(|range| (*range, primary)));
    }
    entries.cold_sort_by_key(|(range, _)| range.start);
    out.array(entries.len());
    for (range, primary) in entries {
        let replicas = replicas_of(nodes, primary.member()).filter(can_serve);
        let servers = Vec::from_iter([primary].into_iter().chain(replicas));
        out.array(2 + servers.len());
        write_range(range, out);
        for Node { endpoint, .. } in servers {
            out.array(4);
            out.field(&endpoint.host).count(endpoint.port.into());
            out.field(&node_id(hub, endpoint.member)).map(0);
        }
    }
}

fn write_shards(hub: &Hub, nodes: &[Node], out: &mut Output) {
    out.array(primaries(nodes).count());
    for (primary, slots) in primaries(nodes) {
        out.map(2);
        out.field("slots").array(slots.ranges().len() * 2);
        slots.ranges().iter().for_each(|range| write_range(*range, out));
        let servers = Vec::from_iter([primary].into_iter().chain(replicas_of(nodes, primary.member())));
        out.field("nodes").array(servers.len());
        for node in servers {
            let Endpoint { member, host, port } = &node.endpoint;
            out.map(7);
            out.field("id").text(&node_id(hub, *member));
            out.field("port").count((*port).into());
            out.field("ip").text(host);
            out.field("endpoint").text(host);
            out.field("role").text(if node.primary().is_some() { "replica" } else { "master" });
            out.field("replication-offset").count(OFFSET_WITHOUT_STREAM as usize);
            out.field("health").text(if node.is_up { "online" } else { "failed" });
        }
    }
}
