//! Keeps Sentinel from naming a new master while the old one still owes replies.
//!
//! node-redis destroys its connection as soon as it hears of another master, and would lose a job that has just been popped.
//! So the old master pauses its writes while clients move. If it is stopping, it keeps its port open until its successor is named.
//! One that is silent may only be paused, so it stays named for a while too.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rpc::{CallError, Cause, Codec, Method};
use sim_hooks::{planted, reached};
use tokio::time::{Instant, sleep, timeout};
use types::NodeId;
use types::sync::lock;

use crate::client::Mail;
use crate::endpoints::Endpoint;
use crate::hub::{Hub, Pause};

/// Asks for [`is_draining`]. The request is a keyspace's name.
pub(crate) const IS_DRAINING: Method<String, bool> =
    Method::new("redis.is-draining", Codec::WIRE, Codec::WIRE);

/// Asks for [`pause_writes`]. The request is a keyspace's name.
pub(crate) const PAUSE_WRITES: Method<String, ()> =
    Method::new("redis.pause-writes", Codec::WIRE, Codec::EMPTY);

/// Asks for [`named_leader`]. The request is a keyspace's name.
pub(crate) const NAMED_LEADER: Method<String, Option<NodeId>> =
    Method::new("redis.named-leader", Codec::WIRE, Codec::WIRE);

/// How long the announcement of a new master waits for the other Sentinels, and how often they are asked.
const AGREEMENT_MAX: Duration = Duration::from_millis(500);
const AGREEMENT_INTERVAL: Duration = Duration::from_millis(20);

/// How long a stopping member waits for all Sentinels to name another master. Each may first pause the writes here.
const SUCCESSION_MAX: Duration = Duration::from_secs(2);

/// How long the old master gets for each answer.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// Neither a silent master nor one client that takes no replies may keep the others from the new master. With the election timeout, this
/// outlasts a pause of three seconds.
const HOLD_MAX: Duration = Duration::from_secs(3);

/// In this time, the writes in progress must finish, and clients must hear of the new master and leave. A busy process with
/// several node-redis clients takes a second for that.
const WRITE_PAUSE: Duration = Duration::from_secs(2);

/// The part of the pause that the writes in progress may take, and how often they are checked.
const FINISH_MAX: Duration = Duration::from_millis(400);
const FINISH_INTERVAL: Duration = Duration::from_millis(5);

/// The leader as Sentinel knows it.
#[derive(Clone, Copy, Default)]
pub(crate) struct NamedLeader {
    member: Option<NodeId>,
    deposed_at: Option<Instant>,
}

/// Whether this member is answering the requests that have waited through a freeze. They must not wait through [`WRITE_PAUSE`] too:
/// the sum would exceed their clients' timeouts.
pub(crate) fn is_draining(hub: &Hub) -> bool {
    hub.host.shutdown().lifecycle().was_just_paused()
}

/// When the current pause ends, if it is no longer than that of a handover.
pub(crate) fn pause_end(hub: &Hub) -> Option<Instant> {
    let pause = *hub.pause.borrow();
    pause.map(|pause| pause.until).filter(|until| *until <= Instant::now() + WRITE_PAUSE)
}

/// Holds back new writes and blocked pops. Returns when the writes in progress are answered, or after [`FINISH_MAX`].
pub(crate) async fn pause_writes(hub: &Hub) {
    planted!(DeposedMasterKeepsPopping => return);
    let start = Instant::now();
    let until = start + WRITE_PAUSE;
    hub.extend_pause(Pause { until, includes_reads: false });
    let mut busy = Vec::new();
    for client in hub.clients().into_iter().filter(|client| !client.profile().is_follower) {
        let pending = Arc::new(());
        let watched = Arc::downgrade(&pending);
        client.send(Mail::SuspendPop { until, pending });
        busy.push((client, watched));
    }
    // A connection reads its mail only between two batches.
    while !busy.is_empty() && start.elapsed() < FINISH_MAX {
        sleep(FINISH_INTERVAL).await;
        busy.retain(|(client, mail)| {
            mail.strong_count() > 0 && !client.is_closed() && !client.profile().is_paused
        });
    }
}

/// Moves on to the shard's leader, once clients can safely leave the last one. Returns the one that is named now.
pub(super) async fn follow_leader(hub: &Hub) -> Option<NodeId> {
    let named = *lock(&hub.named_leader);
    let current = hub.shards().link(0).leader();
    let deposed_at = named.deposed_at.unwrap_or_else(Instant::now);
    let deposed = named.member.filter(|old| Some(*old) != current && deposed_at.elapsed() < HOLD_MAX);
    let next = match deposed {
        Some(old) if !release(hub, old, current).await => {
            NamedLeader { deposed_at: Some(deposed_at), ..named }
        }
        _ => NamedLeader { member: current, deposed_at: None },
    };
    *lock(&hub.named_leader) = next;
    next.member
}

/// The member that this Sentinel names as the master.
pub(crate) fn named_leader(hub: &Hub) -> Option<NodeId> {
    lock(&hub.named_leader).member
}

/// Waits until the other members' Sentinels name `leader` too, or do not answer.
///
/// A client that hears of the switch asks any Sentinel for the master, and only then subscribes again. If it was sent to the old master,
/// it could miss that Sentinel's event and stay there. Nothing would later tell it that this member has failed.
pub(super) async fn await_agreement(hub: &Hub, leader: NodeId) {
    if has_listeners(hub) {
        timeout(AGREEMENT_MAX, await_others(hub, &|named| named == Some(leader))).await.ok();
    }
}

/// Waits until no Sentinel names this member, which has handed its leaderships over.
pub(crate) async fn await_successor(hub: &Hub) {
    let me = Some(hub.member());
    // If it still leads, nobody could take over.
    if hub.shards().count() > 1 || hub.shards().link(0).leader() == me {
        return;
    }
    let named = async {
        while named_leader(hub) == me {
            reached!("a stopping master waits for Sentinel to name its successor");
            sleep(AGREEMENT_INTERVAL).await;
        }
        await_others(hub, &|named| named != me).await;
        // Its own subscribers may be disconnected before the next look at the leader.
        super::events::announce(hub);
    };
    timeout(SUCCESSION_MAX, named).await.ok();
}

/// Waits until each other member's Sentinel names a leader that `is_right`, or does not answer.
async fn await_others(hub: &Hub, is_right: &(dyn Fn(Option<NodeId>) -> bool + Sync)) {
    let agrees = |member: NodeId| async move {
        while let Ok(named) = hub.host.rpc().call(member, &NAMED_LEADER, &hub.name, AGREEMENT_MAX).await
            && !is_right(named)
        {
            sleep(AGREEMENT_INTERVAL).await;
        }
    };
    let members = hub.endpoints().into_iter().map(|endpoint| endpoint.member);
    let others = Vec::from_iter(members.filter(|member| *member != hub.member() && hub.is_up(*member)));
    join_all(others.into_iter().map(agrees)).await;
}

/// Whether `member` serves the keyspace's port. It declines this question until then.
pub(super) async fn has_open_port(hub: &Hub, member: NodeId) -> bool {
    hub.host.rpc().call(member, &NAMED_LEADER, &hub.name, ASK_TIMEOUT).await.is_ok()
}

/// The port of the named leader, unless that is gone.
pub(super) fn named_master(hub: &Hub) -> Option<Endpoint> {
    let named = named_leader(hub)?;
    hub.hosts(0).into_iter().find(|host| host.member == named && hub.is_up(named))
}

/// Prepares `old` for its clients to leave. Returns false if it must stay the named master for now.
async fn release(hub: &Hub, old: NodeId, successor: Option<NodeId>) -> bool {
    match ask_if_draining(hub, old).await {
        Ok(false) => {}
        Ok(true) => return false,
        // It may wake with replies in hand. A client that had left would lose a popped job, or repeat a write that has run.
        Err(CallError::NotSent(Cause::TimedOut) | CallError::Unknown(Cause::TimedOut)) => return false,
        // It has ended.
        Err(_) => return true,
    }
    // Each Sentinel would name its own member meanwhile, and a pause could end before the election does.
    if successor.is_none() {
        return false;
    }
    if !has_listeners(hub) {
        return true;
    }
    if old == hub.member() {
        pause_writes(hub).await;
    } else {
        hub.host.rpc().call(old, &PAUSE_WRITES, &hub.name, ASK_TIMEOUT).await.ok(); // if not, it has failed or stopped
    }
    true
}

/// Whether a client may act on this member's `+switch-master`. Without one, nobody leaves, and no pause is needed.
fn has_listeners(hub: &Hub) -> bool {
    hub.shards().count() == 1 && hub.clients().iter().any(|client| client.profile().follows_sentinel)
}

async fn ask_if_draining(hub: &Hub, member: NodeId) -> Result<bool, CallError> {
    if member == hub.member() {
        return Ok(is_draining(hub));
    }
    if !hub.is_up(member) {
        return Err(CallError::NotSent(Cause::Disconnected));
    }
    hub.host.rpc().call(member, &IS_DRAINING, &hub.name, ASK_TIMEOUT).await
}
