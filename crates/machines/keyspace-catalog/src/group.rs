//! One consensus group as the catalog records it: its replicas, and the move that is under way.

use std::fmt;

use types::{ColdSort, NodeId, Reader, Wire, WireError};

use crate::member::{Member, find};

/// 2⁶⁴ divided by the golden ratio. Its multiples lie far apart, so replica ids collide no more often than member ids do.
const SERIAL_STRIDE: u64 = 0x9e37_79b9_7f4a_7c15;

/// Names a consensus group. Group 0 is the keyspace [`DEFAULT`](crate::DEFAULT).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u64);

/// One consensus group of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its id.
    pub id: GroupId,
    /// Ascending by member. The source of a move is listed until the move is finished, and its target from then on.
    pub replicas: Vec<Replica>,
    /// The highest [`Replica::serial`] that was ever given out.
    pub(crate) last_serial: u32,
    /// The move that is under way.
    pub moving: Option<Move>,
    /// The member that should lead it, if that matters.
    pub preferred_leader: Option<NodeId>,
    /// The members that bootstrap it; empty once it has committed an entry.
    pub initial_members: Vec<Member>,
}

/// One member's copy of a group.
///
/// No group accepts an id again that it has removed. A replica that returns to a member is therefore a new one, with a new id and new files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The member that runs it.
    pub member: NodeId,
    /// Which of the group's moves added it, from 1; 0 if no move did. In a group on every member: how many rebuilds had begun by then.
    pub serial: u32,
}

/// A change of a group's replicas. With both a source and a target, the target takes over the vote in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The replica that goes.
    pub from: Option<Replica>,
    /// The replica that comes.
    pub to: Option<Replica>,
    /// Whether the target is to be dropped, unless it votes already.
    pub is_cancelled: bool,
}

impl Replica {
    /// Its id in its group's configuration.
    pub fn id(self) -> NodeId {
        NodeId(self.member.0.wrapping_add(SERIAL_STRIDE.wrapping_mul(self.serial.into())))
    }
}

impl Group {
    /// A group that the voters among `hosts` bootstrap.
    pub(crate) fn new(id: GroupId, hosts: &[Member]) -> Group {
        let mut group = Group {
            id,
            replicas: Vec::new(),
            last_serial: 0,
            moving: None,
            preferred_leader: None,
            initial_members: hosts.iter().filter(|member| member.is_voter).cloned().collect(),
        };
        group.set_hosts(hosts);
        group
    }

    /// Whether it is bootstrapped.
    pub fn is_ready(&self) -> bool {
        self.initial_members.is_empty()
    }

    /// The members that requests should go to, ascending. The source of a move is left out, unless it is the only one.
    pub fn hosts(&self) -> Vec<NodeId> {
        let source = self.moving.and_then(|moving| moving.from).filter(|_| self.replicas.len() > 1);
        let staying = self.replicas.iter().filter(|replica| Some(**replica) != source);
        staying.map(|replica| replica.member).collect()
    }

    /// Every replica that should run, the target of a move included.
    pub fn all_replicas(&self) -> impl Iterator<Item = Replica> + '_ {
        self.replicas.iter().copied().chain(self.moving.and_then(|moving| moving.to))
    }

    /// The replica that `member` should run.
    pub fn replica_on(&self, member: NodeId) -> Option<Replica> {
        self.all_replicas().find(|replica| replica.member == member)
    }

    /// The id of each replica that should run, with the peer URLs of its host among the cluster's `members`.
    pub fn contacts(&self, members: &[Member]) -> Vec<Member> {
        let contact =
            |replica: Replica| Some(Member { id: replica.id(), ..find(members, replica.member)?.clone() });
        self.all_replicas().filter_map(contact).collect()
    }

    /// Whether a majority of its replicas are on members that are live. A move may have taken effect without being recorded, so
    /// that must also hold of the replicas after it.
    pub(crate) fn has_quorum(&self, is_live: impl Fn(NodeId) -> bool) -> bool {
        self.majorities(is_live) == [true; 2]
    }

    /// Gives each of `hosts` a replica. One whose replica was dropped gets a new one.
    pub(crate) fn set_hosts(&mut self, hosts: &[Member]) {
        let new = |member| Replica { member, serial: self.last_serial };
        self.replicas = hosts.iter().map(|host| self.replica_on(host.id).unwrap_or(new(host.id))).collect();
    }

    /// The replica that is leaving.
    pub(crate) fn source(&self) -> Option<Replica> {
        self.moving?.from
    }

    /// The `current` configuration of a group on every member, with the ids of the cluster's `members` for those of their replicas. A
    /// replica that is being dropped does not count as a voter.
    pub(crate) fn by_member(&self, current: &[Member], members: &[Member]) -> Vec<Member> {
        let of_member = |member: &Member| {
            let mut replicas =
                (0..=self.last_serial).rev().map(|serial| Replica { member: member.id, serial });
            replicas.find_map(|replica| {
                let found = find(current, replica.id())?;
                Some(Member {
                    id: member.id,
                    is_voter: found.is_voter && self.source() != Some(replica),
                    ..found.clone()
                })
            })
        };
        if self.last_serial == 0 { current.to_vec() } else { members.iter().filter_map(of_member).collect() }
    }

    /// Drops the replica of `member` from a group on every member, which then gives it a new one.
    pub(crate) fn begin_rebuild(&mut self, member: NodeId) {
        self.begin_move(Some(member), None);
        self.last_serial += 1;
    }

    pub(crate) fn begin_move(&mut self, from: Option<NodeId>, to: Option<NodeId>) {
        assert!(self.moving.is_none(), "group {} would lose track of its move", self.id);
        self.last_serial += u32::from(to.is_some());
        let to = to.map(|member| Replica { member, serial: self.last_serial });
        let from = from.and_then(|member| self.replica_on(member));
        self.moving = Some(Move { from, to, is_cancelled: false });
    }

    /// Cancels the move if its target is on a member that is no longer `suitable`.
    pub(crate) fn cancel_move_unless(&mut self, is_suitable: impl Fn(NodeId) -> bool) {
        if let Some(moving) = &mut self.moving {
            moving.is_cancelled |= moving.to.is_some_and(|to| !is_suitable(to.member));
        }
    }

    pub(crate) fn complete_move(&mut self) {
        if let Some(Move { from, to, .. }) = self.moving.take() {
            self.replicas.retain(|replica| Some(*replica) != from);
            self.replicas.extend(to);
            self.replicas.cold_sort();
        }
    }

    /// Forgets the replicas of members that left without moving them, which only `repair-quorum` does.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.replicas.retain(|replica| is_member(replica.member));
        let Some(moving) = &mut self.moving else { return };
        moving.from = moving.from.filter(|from| is_member(from.member));
        let is_possible = match moving.to {
            Some(to) => is_member(to.member),
            None => moving.from.is_some() && self.replicas.len() > 1,
        };
        if !is_possible {
            self.moving = None;
        }
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Wire for GroupId {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }

    fn decode(input: &mut Reader) -> Result<GroupId, WireError> {
        u64::decode(input).map(GroupId)
    }
}

types::wire_fields! {
    Group { id, replicas, last_serial, moving, preferred_leader, initial_members }
    Replica { member, serial }
    Move { from, to, is_cancelled }
}
