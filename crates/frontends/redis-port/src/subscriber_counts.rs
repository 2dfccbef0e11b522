//! `PUBSUB NUMSUB`, `SHARDNUMSUB` and `NUMPAT`. A shard knows the subscribers of all members, and clients expect fewer.
//!
//! - A dead member's subscribers have connected elsewhere long before the shard forgets them.
//! - Cluster clients add up the answers of all nodes, or of all primaries. So each primary counts its own subscribers, and the primary of the
//!   first shard also counts those of the members that are no primaries.

use redis_machine::{Commands, Spec};
use types::NodeId;

use crate::delivery::fail;
use crate::session::Session;

#[inline]
pub(crate) fn is_count(spec: &Spec) -> bool {
    matches!(spec.name, "pubsub|numsub" | "pubsub|shardnumsub" | "pubsub|numpat")
}

/// Answers such a command. Returns `false` if the shard is to answer it, because nobody is left out.
pub(crate) async fn answer(session: &mut Session, spec: &Spec, args: &[&[u8]]) -> bool {
    let left_out = left_out(session);
    if left_out.is_empty() {
        return false;
    }
    let mut command = Commands::default();
    command.push(args);
    match session.shards.link(0).count_subscribers(command, left_out).await {
        Ok(reply) => {
            session.hub.feed_monitors(&session.client, session.db, args);
            crate::recording::record_alone(session, spec, args, &reply, trace_spans::Span::default());
            if !session.is_muted {
                session.out.bytes.extend_from_slice(&reply);
            }
        }
        Err(error) => fail(session, error.into()),
    }
    true
}

/// The members whose subscribers this one does not count.
fn left_out(Session { hub, shards, .. }: &Session) -> Vec<u64> {
    let shard_count = if shards.is_cluster() { shards.layout.map.shard_count() } else { 0 };
    let primaries =
        Vec::from_iter((0..shard_count).filter_map(|shard| Some(hub.primary(shards, shard)?.member)));
    let is_counted = |member: NodeId| !hub.is_down(member) && counts(hub.member(), member, &primaries);
    hub.host.members().iter().filter(|member| !is_counted(member.id)).map(|member| member.id.0).collect()
}

/// Whether `node` counts the subscribers of `member`. Outside a cluster there are no `primaries`.
fn counts(node: NodeId, member: NodeId, primaries: &[NodeId]) -> bool {
    match primaries.first() {
        None => true,
        Some(_) if primaries.contains(&member) => node == member,
        Some(first) => node == *first,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn in_a_cluster_exactly_one_primary_counts_each_members_subscribers() {
        let members = [1, 2, 3, 4].map(NodeId);
        let primaries = [3, 1, 3].map(NodeId);
        let counters = members.map(|member| {
            Vec::from_iter(members.into_iter().filter(|node| counts(*node, member, &primaries)))
        });
        assert_eq!(counters, [1, 3, 3, 3].map(|node| vec![NodeId(node)]));
        assert!(members.iter().all(|node| counts(*node, members[0], &[])));
    }
}
