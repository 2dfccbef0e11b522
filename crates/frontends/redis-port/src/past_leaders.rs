//! Which members have led a shard, and until when. A cluster client may still take any of them for the shard's primary.
//!
//! Every member keeps the whole record, and one that starts copies it from the others. So it outlasts a rolling restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use keyspaces::GroupId;
use rpc::{Codec, Method};
use tokio::time::sleep;
use types::NodeId;
use types::sync::lock;

use crate::hub::Hub;

/// The request is a keyspace's name.
pub(crate) const PAST_LEADERS: Method<String, Vec<PastLeader>> =
    Method::new("redis.past-leaders", Codec::WIRE, Codec::WIRE);

/// How old the list of primaries may be that a client has when it connects.
pub(crate) const CLIENT_MAP_AGE_MAX: Duration = Duration::from_secs(300);

const INTERVAL: Duration = Duration::from_millis(100);

/// The port stays closed meanwhile.
const COPY_TIMEOUT: Duration = Duration::from_secs(1);

/// For each member that has led a shard with keys: until when new clients may take it for the primary.
#[derive(Default)]
pub(crate) struct PastLeaders(Mutex<BTreeMap<(u64, NodeId), Instant>>);

/// One entry, as members exchange it.
pub(crate) struct PastLeader {
    group: u64,
    member: NodeId,
    remaining_ms: u64,
}

types::wire_fields! {
    PastLeader { group, member, remaining_ms }
}

impl PastLeaders {
    /// Whether a client that has connected at `connected` may take `member` for the primary.
    pub(crate) fn includes(&self, group: GroupId, member: NodeId, connected: Instant) -> bool {
        lock(&self.0).get(&(group.0, member)).is_some_and(|until| *until > connected)
    }

    pub(crate) fn export(&self, now: Instant) -> Vec<PastLeader> {
        let entry = |(&(group, member), until): (&(u64, NodeId), &Instant)| {
            Some(PastLeader {
                group,
                member,
                remaining_ms: until.checked_duration_since(now)?.as_millis() as u64,
            })
        };
        lock(&self.0).iter().filter_map(entry).collect()
    }

    fn note(&self, group: GroupId, leader: NodeId, now: Instant) {
        lock(&self.0).insert((group.0, leader), now + CLIENT_MAP_AGE_MAX);
    }

    fn merge(&self, entries: Vec<PastLeader>, now: Instant) {
        let mut known = lock(&self.0);
        for PastLeader { group, member, remaining_ms } in entries {
            let until = known.entry((group, member)).or_insert(now);
            *until = (now + Duration::from_millis(remaining_ms).min(CLIENT_MAP_AGE_MAX)).max(*until);
        }
    }
}

/// Copies what the other members know.
pub(crate) async fn copy_from_peers(hub: &Hub) {
    if hub.shards().count() == 1 {
        return;
    }
    for peer in hub.host.ask_peers(&PAST_LEADERS, &hub.name, COPY_TIMEOUT).await {
        match peer.answer {
            Ok(entries) => hub.past_leaders.merge(entries, Instant::now()),
            Err(error) => {
                tracing::debug!(member = peer.name, "cannot ask for the past leaders of shards: {error}")
            }
        }
    }
}

/// Records the leaders of the shards that this member hosts.
pub(crate) async fn watch(hub: Arc<Hub>) {
    loop {
        sleep(hub.keyspaces.scaled(INTERVAL)).await;
        let now = Instant::now();
        for link in hub.shards().links.iter().map(|shard| &shard.link) {
            let Some((leader, replica)) = link.leader().zip(link.local()) else { continue };
            // A shard that is applying an entry must not hold up the others.
            let has_keys = match replica.reader().poll_lock(&Context::from_waker(Waker::noop())) {
                Poll::Ready(state) => state.statistics().keys[0].0 > 0,
                Poll::Pending => hub.past_leaders.includes(link.group(), leader, now),
            };
            if has_keys {
                hub.past_leaders.note(link.group(), leader, now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restarted_member_learns_what_it_has_led_but_for_no_longer() {
        let led_at = Instant::now();
        let peer = PastLeaders::default();
        peer.note(GroupId(4), NodeId(1), led_at);

        let restarted_at = led_at + Duration::from_secs(60);
        let restarted = PastLeaders::default();
        restarted.merge(peer.export(restarted_at), restarted_at);

        assert!(restarted.includes(GroupId(4), NodeId(1), restarted_at));
        assert!(!restarted.includes(GroupId(4), NodeId(2), restarted_at));
        assert!(!restarted.includes(GroupId(4), NodeId(1), led_at + CLIENT_MAP_AGE_MAX));
    }
}
