//! Asks the other members for their clocks and their replicas' progress.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keyspaces::{GroupId, Keyspaces};
use node::cluster_time::{self, Agreement, Offset};
use rpc::{Cause, Codec, Method};
use types::{NodeId, Slot, WallTime};

use super::clock::ClockWatch;
use crate::Context;

const PROGRESS: Method<(), Answer> = Method::new("health.progress", Codec::EMPTY, Codec::WIRE);

const INTERVAL: Duration = Duration::from_secs(1);

/// The first rounds are quicker, since members that start together change quickly.
const FIRST_ROUNDS: u64 = 10;
const FIRST_INTERVAL: Duration = Duration::from_millis(200);

/// How often a failed call is repeated while this member's replicas wait for the clocks.
const UNHEARD_INTERVAL: Duration = Duration::from_millis(20);

/// A member that misses so many rounds in a row is silent.
const MISSED_ROUNDS: u32 = 3;

/// The error of a clock's reading is half its round trip. Slower readings are not used.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(cluster_time::TOLERANCE_MS);

struct Answer {
    clock: WallTime,
    replicas: Vec<PeerReplica>,
}

/// Another member's replica.
#[derive(Clone, Copy)]
pub struct PeerReplica {
    group: GroupId,
    pub applied: Slot,
    /// It has caught up, and is neither cut off nor stalled.
    pub is_in_sync: bool,
}

/// What the other members last said.
#[derive(Default)]
pub struct Peers(BTreeMap<NodeId, Peer>);

#[derive(Default)]
struct Peer {
    missed_rounds: u32,
    /// Ascending by group. `None` if it does not say.
    replicas: Option<Vec<PeerReplica>>,
}

impl Peers {
    /// A group's replicas on the members that answered in the last round.
    pub fn replicas(&self, group: GroupId) -> impl Iterator<Item = &PeerReplica> {
        let answering = self.0.values().filter(|peer| peer.missed_rounds == 0);
        answering.filter_map(move |peer| find(peer.replicas.as_ref()?, group))
    }

    /// The members that have not answered for several rounds.
    pub fn silent(&self) -> Vec<NodeId> {
        self.0.iter().filter(|(_, peer)| peer.missed_rounds >= MISSED_ROUNDS).map(|(id, _)| *id).collect()
    }

    /// The members that are silent, or say that they have no replica of `group` in sync.
    pub fn out_of_sync(&self, group: GroupId) -> Vec<NodeId> {
        let is_out = |peer: &Peer| {
            peer.missed_rounds >= MISSED_ROUNDS
                || peer
                    .replicas
                    .as_ref()
                    .is_some_and(|replicas| find(replicas, group).is_none_or(|it| !it.is_in_sync))
        };
        self.0.iter().filter(|(_, peer)| is_out(peer)).map(|(id, _)| *id).collect()
    }
}

fn find(replicas: &[PeerReplica], group: GroupId) -> Option<&PeerReplica> {
    replicas.binary_search_by_key(&group, |replica| replica.group).ok().map(|position| &replicas[position])
}

/// Under BFT nothing is exchanged: a lie could take correct replicas out of service.
pub fn start(context: &Context) {
    let keyspaces = context.keyspaces.clone();
    if keyspaces.default_store().trusts_peers() {
        context.host.serve_peers(&PROGRESS, move |()| std::future::ready(Ok(answer(&keyspaces))));
        context.host.spawn(serving::supervise("progress of peers", context.clone(), run));
    } else {
        cluster_time::set(Agreement::Alone);
    }
}

fn answer(keyspaces: &Keyspaces) -> Answer {
    let groups = keyspaces.groups();
    let replicas = groups.iter().map(|group| PeerReplica {
        group: group.id,
        applied: group.node.replication().applied,
        is_in_sync: group.node.waiting().is_none()
            && group.node.outage().is_none()
            && !group.node.has_failed(),
    });
    Answer { replicas: replicas.collect(), clock: cluster_time::system() }
}

async fn run(context: Context) {
    let mut clock = ClockWatch::start();
    let mut first_rounds_left = FIRST_ROUNDS;
    loop {
        if is_silent(&context) {
            stay_silent(&context).await;
            clock = ClockWatch::start();
        }
        let voters = known_voters(&context).await;
        let applied = context.host.members().into_iter().map(|member| member.id);
        let others = others(NodeId(context.host.member_id()), applied, &voters);
        context.health.state().peers.0.retain(|id, _| others.contains(id));
        let clocks = ask_all(&context, &others, &voters, &mut clock).await;
        let conditions = clock.compare(&context, &clocks);
        context.health.state().of_clock = conditions;
        let interval = if first_rounds_left > 0 { FIRST_INTERVAL } else { INTERVAL };
        first_rounds_left = first_rounds_left.saturating_sub(1);
        tokio::time::sleep(if is_unheard() { UNHEARD_INTERVAL } else { interval }).await;
    }
}

/// A cluster that has only `default` and was told to fall silent when idle stays silent. A member knows that only once it has caught up.
fn is_silent(context: &Context) -> bool {
    let keyspaces = &context.keyspaces;
    keyspaces.config().quiesce_after.is_some()
        && keyspaces.default_store().waiting().is_none()
        && !keyspaces.has_catalog()
}

async fn stay_silent(context: &Context) {
    cluster_time::set(Agreement::Alone);
    context.health.state().peers.0.clear();
    context.health.state().of_clock.clear();
    while is_silent(context) {
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Waits for a configuration. Without one, this member's clock would count as a majority.
async fn known_voters(context: &Context) -> Vec<NodeId> {
    loop {
        let (voters, _) = context.keyspaces.default_store().voters();
        if !voters.is_empty() {
            return voters;
        }
        tokio::time::sleep(FIRST_INTERVAL).await;
    }
}

/// The members to ask. After a restart, the `applied` members are those of the last checkpoint, and may include none of the `voters`.
fn others(me: NodeId, applied: impl Iterator<Item = NodeId>, voters: &[NodeId]) -> BTreeSet<NodeId> {
    applied.chain(voters.iter().copied()).filter(|id| *id != me).collect()
}

/// Returns the clocks of `others`, with `None` for each voter that was not heard. A silent learner is left out: the cluster serves
/// without it, so it must not raise the majority.
async fn ask_all(
    context: &Context,
    others: &BTreeSet<NodeId>,
    voters: &[NodeId],
    watch: &mut ClockWatch,
) -> Vec<Option<Offset>> {
    let mut clocks: BTreeMap<_, _> =
        others.iter().filter(|id| voters.contains(id)).map(|id| (*id, None)).collect();
    let mut answers: FuturesUnordered<_> =
        others.iter().map(|&id| async move { (id, ask(context, id).await) }).collect();
    while let Some((id, clock)) = answers.next().await {
        if clock.is_some() {
            clocks.insert(id, clock);
            watch.confirm_early(&clocks.values().copied().collect::<Vec<_>>());
        }
    }
    clocks.into_values().collect()
}

fn is_unheard() -> bool {
    cluster_time::agreement() == Agreement::Unheard
}

/// Notes a member's answer, and returns its clock.
async fn ask(context: &Context, member: NodeId) -> Option<Offset> {
    let timeout = INTERVAL.max(context.config.election_timeout);
    let round_ends = Instant::now() + INTERVAL;
    let (answer, round_trip) = loop {
        let asked = Instant::now();
        let answer = context.host.rpc().call(member, &PROGRESS, &(), timeout).await;
        // A member that comes up during this round may complete a quorum at once.
        if answer.is_ok() || !is_unheard() || Instant::now() >= round_ends {
            break (answer, asked.elapsed());
        }
        tokio::time::sleep(UNHEARD_INTERVAL).await;
    };
    let clock = answer.as_ref().ok().map(|answer| Offset::of(answer.clock, round_trip / 2));
    let mut state = context.health.state();
    let peer = state.peers.0.entry(member).or_default();
    match answer.map_err(rpc::CallError::cause) {
        Ok(answer) => *peer = Peer { missed_rounds: 0, replicas: Some(answer.replicas) },
        Err(Cause::Declined) => *peer = Peer::default(),
        Err(_) => peer.missed_rounds = peer.missed_rounds.saturating_add(1),
    }
    clock.filter(|_| round_trip <= ROUND_TRIP_MAX)
}

types::wire_fields! {
    Answer { clock, replicas }
    PeerReplica { group, applied, is_in_sync }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn voters_that_are_newer_than_the_checkpoint_are_asked() {
        let asked = others(NodeId(5), [1, 2].map(NodeId).into_iter(), &[4, 5, 6].map(NodeId));
        assert_eq!(asked, [1, 2, 4, 6].map(NodeId).into());
    }
}
