//! Delivers `PUBLISH` and `SPUBLISH` without the log, and so without the disk.
//!
//! ```text
//!   any replica ──▶ the leader: who subscribes? ──▶ its own clients
//!                                └── one round at a time ──▶ each other host with subscribers ──▶ its clients
//! ```
//!
//! Invariants:
//! - `OneOrderOfMessages`: the leader finishes a round at every member before it begins the next, so all get the messages in one order.
//! - `MessageFollowsWrites`: a member delivers a message only after it has applied every write that was acknowledged before it was
//!   published, and the publisher is answered only afterwards.
//! - `NoSilentGap`: a member that has not confirmed a round loses its subscribers, through the log, before any publisher is answered.
//!
//! Whatever does not fit goes through the log: a pipeline with other commands, and subscribers on a member that is down or hosts no replica.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use keyspaces::{GroupId, Keyspaces};
use redis_machine::{Batch, Origin, Outcome, Publication, Request, StateGuard};
use rpc::{CallError, Codec, Declined, Method};
use service_kit::Host;
use tokio::sync::oneshot;
use types::sync::lock;
use types::{NodeId, Slot};

use super::{RunError, Shard, TIMEOUT, unix_ms};
use crate::layout::Replicas;

const FORWARD: Method<Forward, Answer> = Method::new("redis.publish", Codec::WIRE, Codec::WIRE);
const DELIVER: Method<Round, bool> = Method::new("redis.deliver", Codec::WIRE, Codec::WIRE);

/// A larger batch goes through the log. A round ends once it has this much.
const BYTES_MAX: usize = 4 << 20;

/// A batch for the leader.
struct Forward {
    group: GroupId,
    batch: Batch,
}

/// Without receivers, and not in doubt, the batch must go through the log.
#[derive(Default)]
struct Answer {
    receivers: Option<Vec<u64>>,
    is_in_doubt: bool,
}

/// The batches for one member.
struct Round {
    group: GroupId,
    /// What the leader had committed.
    after: Slot,
    batches: Vec<Batch>,
}

types::wire_fields! {
    Forward { group, batch }
    Answer { receivers, is_in_doubt }
    Round { group, after, batches }
}

type Waiting = (Batch, oneshot::Sender<Answer>);

/// One replica's part.
#[derive(Debug, Default)]
pub(super) struct Publisher {
    /// Weak, because the keyspaces hold the replica.
    route: OnceLock<(Weak<Keyspaces>, GroupId)>,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    is_round_running: bool,
    waiting: Vec<Waiting>,
}

impl std::fmt::Debug for Queue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").field("waiting", &self.waiting.len()).finish_non_exhaustive()
    }
}

/// Answers the other members, and lets this one's replicas reach them, until the member stops.
pub(crate) fn start(host: &Host, keyspaces: &Keyspaces) {
    let (leading, following) = (keyspaces.clone(), keyspaces.clone());
    host.serve_peers(&FORWARD, move |Forward { group, batch }| {
        let (keyspaces, shard) = (leading.clone(), serving_replica(&leading, group));
        async move { Ok::<_, Declined>(shard?.publish_as_leader(&keyspaces, group, &batch).await) }
    });
    host.serve_peers(&DELIVER, move |round: Round| {
        let shard = serving_replica(&following, round.group);
        async move { Ok::<_, Declined>(shard?.deliver_round(&round).await) }
    });
    host.spawn(serving::supervise("Redis messages", Arc::new(keyspaces.clone()), connect_replicas));
}

/// A keyspace without a disk loses nothing by using its log.
async fn connect_replicas(keyspaces: Arc<Keyspaces>) {
    let mut changes = keyspaces.changes();
    loop {
        changes.next().await;
        for group in keyspaces.groups() {
            if let Some(shard) = group.machine::<Shard>().filter(|shard| !shard.is_memory_only()) {
                shard.0.publisher.route.get_or_init(|| (Arc::downgrade(&keyspaces), group.id));
            }
        }
    }
}

/// The replica that this member's front-end listens to.
pub(crate) fn serving_replica(keyspaces: &Keyspaces, group: GroupId) -> Result<Shard, Declined> {
    let replicas = keyspaces.group(group).and_then(|it| Replicas::find(keyspaces, &it.keyspace, group));
    replicas.and_then(|it| it.local).ok_or(Declined::new("it has no replica of the shard that serves"))
}

impl Shard {
    /// `None` if the batch must go through the log.
    pub(super) async fn publish(&self, batch: &Batch) -> Option<Result<Outcome, RunError>> {
        let (node, (keyspaces, group)) = (self.node(), self.0.publisher.route.get()?);
        let (keyspaces, leader) = (keyspaces.upgrade()?, node.leader()?);
        if node.is_read_only() || batch.commands.size() > BYTES_MAX {
            return None;
        }
        let answer = if leader == node.id() {
            self.publish_as_leader(&keyspaces, *group, batch).await
        } else if keyspaces.is_responsive(leader) && self.inspect(|state| state.may_publish(batch)).await {
            let forward = Forward { group: *group, batch: batch.clone() };
            match keyspaces.rpc().call(leader, &FORWARD, &forward, forward_timeout(&keyspaces)).await {
                Ok(answer) => answer,
                Err(error) => Answer { receivers: None, is_in_doubt: matches!(error, CallError::Unknown(_)) },
            }
        } else {
            return None;
        };
        match answer {
            Answer { is_in_doubt: true, .. } => Some(Err(RunError::Unknown)),
            Answer { receivers, .. } => Some(Ok(batch.published(&receivers?))),
        }
    }

    async fn publish_as_leader(&self, keyspaces: &Keyspaces, group: GroupId, batch: &Batch) -> Answer {
        let node = self.node();
        if node.read_barrier(keyspaces.config().election_timeout).await.is_err()
            || node.leader() != Some(node.id())
        {
            return Answer::default();
        }
        let begin = |state: &StateGuard<'_>| {
            if !state.may_publish(batch) {
                return Ok(Answer::default());
            }
            let (publication, mut queue) = (self.publication(state, batch), lock(&self.0.publisher.queue));
            if publication.other_members.is_empty()
                && (publication.events.is_empty() || !queue.is_round_running)
            {
                return Ok(Answer { receivers: Some(self.deliver(publication)), is_in_doubt: false });
            }
            let (reply, answer) = oneshot::channel();
            queue.waiting.push((batch.clone(), reply));
            if !std::mem::replace(&mut queue.is_round_running, true) {
                // A task of its own, so that a publisher that leaves does not break off a round.
                tokio::spawn(self.clone().run_rounds(keyspaces.clone(), group));
            }
            Err(answer)
        };
        match self.inspect(begin).await {
            Ok(answer) => answer,
            Err(answer) => answer.await.unwrap_or(Answer { receivers: None, is_in_doubt: true }),
        }
    }

    async fn run_rounds(self, keyspaces: Keyspaces, group: GroupId) {
        while let Some(waiting) = self.next_round() {
            self.run_round(&keyspaces, group, waiting).await;
        }
    }

    fn next_round(&self) -> Option<Vec<Waiting>> {
        let (mut queue, mut bytes) = (lock(&self.0.publisher.queue), 0);
        let fits = |(batch, _): &&Waiting| {
            let has_room = bytes < BYTES_MAX;
            bytes += batch.commands.size();
            has_room
        };
        let count = queue.waiting.iter().take_while(fits).count();
        queue.is_round_running = count > 0;
        (count > 0).then(|| queue.waiting.drain(..count).collect())
    }

    async fn run_round(&self, keyspaces: &Keyspaces, group: GroupId, waiting: Vec<Waiting>) {
        let (node, rpc) = (self.node(), keyspaces.rpc());
        let hosts = node.voters().0;
        let is_reachable = |member: &u64| {
            let member = NodeId(*member);
            hosts.contains(&member) && node.is_in_sync(member) && keyspaces.is_responsive(member)
        };
        let (mut rounds, mut published) = (BTreeMap::<u64, Round>::new(), Vec::new());
        let begin = |state: &StateGuard<'_>| {
            let after = node.replication().committed;
            for (batch, reply) in waiting {
                let publication = self.publication(state, &batch);
                if !publication.other_members.iter().all(is_reachable) {
                    reply.send(Answer::default()).ok(); // the publisher may have left
                    continue;
                }
                for member in &publication.other_members {
                    let round =
                        rounds.entry(*member).or_insert_with(|| Round { group, after, batches: Vec::new() });
                    round.batches.push(batch.clone());
                }
                published.push((self.deliver(publication), reply));
            }
        };
        self.inspect(begin).await;
        let timeout = round_timeout(keyspaces);
        let calls: Vec<_> = rounds
            .iter()
            .map(|(member, round)| rpc.call(NodeId(*member), &DELIVER, round, timeout))
            .collect();
        let (answers, mut is_in_doubt) = (join_all(calls).await, false);
        for (member, answer) in rounds.keys().zip(answers) {
            if answer != Ok(true) {
                is_in_doubt |= self.drop_subscribers(*member).await.is_err();
            }
        }
        for (receivers, reply) in published {
            reply.send(Answer { receivers: Some(receivers), is_in_doubt }).ok(); // likewise
        }
    }

    /// The machine disconnects a member's subscribers when it hears from a later front-end of that member.
    async fn drop_subscribers(&self, member: u64) -> Result<Outcome, RunError> {
        sim_hooks::reached!("a member misses a round of messages, and loses its subscribers");
        tracing::debug!(member, "disconnecting the subscribers of a member that has missed a message");
        let latest = self.inspect(|state| state.latest_origin(member)).await;
        let incarnation = latest.map_or(0, |origin| origin.incarnation + 1).max(unix_ms().unsigned_abs());
        self.propose_within(&Request::KeepAlive(Origin { member, incarnation }), None, TIMEOUT).await
    }

    async fn deliver_round(&self, Round { after, batches, .. }: &Round) -> bool {
        if self.node().replication().applied < *after && self.barrier().await.is_err() {
            return false;
        }
        self.inspect(|state| {
            batches.iter().for_each(|batch| drop(self.deliver(self.publication(state, batch))))
        })
        .await;
        true
    }

    fn publication(&self, state: &StateGuard<'_>, batch: &Batch) -> Publication {
        state.publish(batch, self.node().id().0, self.reader().sequence())
    }

    /// Hands the messages to this member's clients, and returns the number of receivers of each.
    fn deliver(&self, Publication { receivers, events, .. }: Publication) -> Vec<u64> {
        if !events.is_empty() {
            self.0.listeners.each(|listener| listener.on_events(self.0.position, &events));
        }
        receivers
    }
}

/// How long a member may take to confirm a round. One that only pauses for a few seconds must keep its subscribers and blocked clients.
fn round_timeout(keyspaces: &Keyspaces) -> Duration {
    4 * keyspaces.config().election_timeout
}

/// Allows for the leader's barrier, one round that times out, and a round without the silent member.
fn forward_timeout(keyspaces: &Keyspaces) -> Duration {
    round_timeout(keyspaces) + 2 * keyspaces.config().election_timeout
}
