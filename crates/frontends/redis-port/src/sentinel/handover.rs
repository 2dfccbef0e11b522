//! Keeps Sentinel from naming a new master while the old one, which is stopping, still owes replies.
//!
//! A stopping member hands its leadership over before it drains its connections. node-redis destroys its connection as soon as it hears of
//! another master, and would lose a job that has just been popped.

use std::time::Duration;

use futures_util::FutureExt;
use rpc::{Codec, Method};
use sim_hooks::{planted, reached};
use tokio::time::Instant;
use types::NodeId;
use types::sync::lock;

use crate::endpoints::Endpoint;
use crate::hub::Hub;

/// Asks for [`is_draining`]. The request is a keyspace's name.
pub(crate) const IS_DRAINING: Method<String, bool> =
    Method::new("redis.is-draining", Codec::WIRE, Codec::WIRE);

/// A frozen master delays the news of its successor by this much.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// One client that takes no replies must not keep the others from the new master.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// The leader as Sentinel knows it.
#[derive(Clone, Copy, Default)]
pub(crate) struct NamedLeader {
    member: Option<NodeId>,
    deposed_at: Option<Instant>,
}

/// Whether this member is stopping, and has clients or still accepts them.
pub(crate) fn is_draining(hub: &Hub) -> bool {
    let is_stopping = hub.host.departure().announced().now_or_never().is_some();
    is_stopping && !(hub.is_closed() && hub.clients().is_empty())
}

/// Moves on to the shard's leader, unless the last one is draining. Returns the one that is named now.
pub(super) async fn follow_leader(hub: &Hub) -> Option<NodeId> {
    let named = *lock(&hub.named_leader);
    let current = hub.shards().link(0).leader();
    let deposed_at = named.deposed_at.unwrap_or_else(Instant::now);
    let next = match named.member {
        Some(old) if Some(old) != current && deposed_at.elapsed() < HOLD_MAX && ask(hub, old).await => {
            reached!("Sentinel names a stopping master until it has drained");
            NamedLeader { deposed_at: Some(deposed_at), ..named }
        }
        _ => NamedLeader { member: current, deposed_at: None },
    };
    *lock(&hub.named_leader) = next;
    next.member
}

/// The port of the named leader, unless that is gone.
pub(super) fn named_master(hub: &Hub) -> Option<Endpoint> {
    planted!(SentinelLeavesDrainingMaster => return None);
    let named = lock(&hub.named_leader).member?;
    hub.hosts(0).into_iter().find(|host| host.member == named && hub.is_up(named))
}

async fn ask(hub: &Hub, member: NodeId) -> bool {
    if member == hub.member() {
        return is_draining(hub);
    }
    // One that cannot answer, or is of an earlier release, is not waited for.
    hub.host.rpc().is_enabled()
        && hub.is_up(member)
        && hub.host.rpc().call(member, &IS_DRAINING, &hub.name, ASK_TIMEOUT).await.unwrap_or(false)
}
