//! Asks the running replicas of a group how far they are. It needs no quorum.

use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use keyspaces::{Group, GroupId, Keyspaces};
use rpc::{Cause, Codec, Method};
use service_kit::Host;
use types::NodeId;

use crate::error::CallError;

/// The answer is `None` if the member runs no replica of the group.
const POSITION: Method<GroupId, Option<Position>> =
    Method::new("backup.position-if-any", Codec::WIRE, Codec::WIRE);

/// A group that can reach a majority gets this many election timeouts to confirm a read.
const ELECTIONS_AWAITED: u32 = 8;
/// One that cannot gets only this long, since a member may run many such groups.
const MINORITY_TIMEOUT: Duration = Duration::from_millis(250);

/// How far a replica is. The greater one is the better source of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// Whether a quorum has just confirmed that it has every acknowledged write.
    pub is_current: bool,
    /// False after a restart without a quorum: most of its writes may then be in its log only.
    pub has_caught_up: bool,
    applied: u64,
}

types::wire_fields! { Position { is_current, has_caught_up, applied } }

/// What the hosts of a group have said. A host that is in neither list is down, hangs, or runs no replica.
#[derive(Default)]
pub struct Positions {
    /// The replicas that have answered.
    pub answers: Vec<(Position, NodeId)>,
    /// The hosts that are up, and could not be asked.
    pub failures: Vec<CallError>,
}

/// The replicas of the cluster, as one member reaches them.
#[derive(Clone)]
pub struct Replicas {
    pub(crate) host: Host,
    pub(crate) keyspaces: Keyspaces,
}

impl Replicas {
    /// Answers the other members from now on.
    pub(crate) fn start(host: Host, keyspaces: Keyspaces) -> Replicas {
        let replicas = Replicas { host, keyspaces };
        let served = replicas.clone();
        replicas.host.keep_serving(replicas.host.rpc().serve(&POSITION, move |group| {
            let replicas = served.clone();
            async move { Ok(replicas.local(group).await) }
        }));
        replicas
    }

    /// This member's id.
    pub fn me(&self) -> NodeId {
        NodeId(self.host.member_id())
    }

    /// A member's name, or else its id.
    pub fn name_of(&self, id: NodeId) -> String {
        let member =
            self.host.members().into_iter().find(|member| member.id == id && !member.name.is_empty());
        member.map_or_else(|| format!("{:x}", id.0), |member| member.name)
    }

    /// Whether `member` is this one, or is connected.
    pub fn is_reachable(&self, member: NodeId) -> bool {
        member == self.me() || self.host.rpc().is_connected(member)
    }

    /// This member's replica, if it has one.
    pub fn local(&self, group: GroupId) -> BoxFuture<'_, Option<Position>> {
        Box::pin(async move {
            let node = self.keyspaces.group(group)?.node.clone();
            let voters: Vec<_> = node.members().into_iter().filter(keyspaces::is_voter).collect();
            let has_majority =
                2 * voters.iter().filter(|voter| self.is_reachable(voter.id)).count() > voters.len();
            let timeout = if has_majority { self.quorum_timeout() } else { MINORITY_TIMEOUT };
            // A barrier is refused at once while there is no leader.
            let confirmed = async {
                while node.read_barrier(timeout).await.is_err() {
                    tokio::time::sleep(MINORITY_TIMEOUT).await;
                }
            };
            let is_current = tokio::time::timeout(timeout, confirmed).await.is_ok();
            let has_caught_up = is_current || node.waiting().is_none();
            Some(Position { is_current, has_caught_up, applied: node.replication().applied.0 })
        })
    }

    /// The best of the replicas on `hosts`. This member's is preferred if it is current. A host that cannot be asked is passed
    /// over, since the position says whether the result may lack writes.
    pub(crate) async fn best(&self, group: GroupId, hosts: Vec<NodeId>) -> Option<(Position, NodeId)> {
        let mut best = self.local(group).await.map(|position| (position, self.me()));
        let mut others = FuturesUnordered::new();
        for host in hosts {
            if host != self.me() {
                others.push(async move { Some((self.ask(host, group).await.ok()??, host)) });
            }
        }
        while !best.is_some_and(|(position, _)| position.is_current)
            && let Some(answer) = others.next().await
        {
            best = best.max(answer);
        }
        best
    }

    /// Asks every host of `group`.
    pub fn all<'a>(&'a self, group: &'a Group) -> BoxFuture<'a, Positions> {
        Box::pin(async move {
            let hosts: Vec<_> = group.all_replicas().map(|replica| replica.member).collect();
            let questions: Vec<_> = hosts.iter().map(|host| self.ask(*host, group.id)).collect();
            let mut positions = Positions::default();
            for (host, answer) in hosts.into_iter().zip(join_all(questions).await) {
                match answer {
                    Ok(position) => positions.answers.extend(position.map(|position| (position, host))),
                    Err(cause) if self.is_reachable(host) && self.keyspaces.is_responsive(host) => {
                        positions.failures.push(CallError::Rpc { member: self.name_of(host), cause });
                    }
                    Err(_) => {}
                }
            }
            positions
        })
    }

    /// `None` if the member runs no replica.
    async fn ask(&self, member: NodeId, group: GroupId) -> Result<Option<Position>, rpc::CallError> {
        if member == self.me() {
            return Ok(self.local(group).await);
        }
        // A Byzantine member could claim to be ahead, and so become the source of a backup.
        if !self.keyspaces.default_store().trusts_peers() {
            return Err(rpc::CallError::NotSent(Cause::Disconnected));
        }
        self.host.rpc().call(member, &POSITION, &group, 2 * self.quorum_timeout()).await
    }

    pub(crate) fn quorum_timeout(&self) -> Duration {
        ELECTIONS_AWAITED * self.keyspaces.config().election_timeout
    }
}
