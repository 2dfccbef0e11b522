//! The changes that take one group's configuration towards what the catalog wants.
//!
//! ```text
//!   a move:   AddLearner ──▶ catches up ──▶ Replace ──▶ the catalog lists the target, and retires the source
//!                  └── cancelled ──▶ RemoveLearner ──▶ the catalog retires the target
//! ```
//!
//! A delayed `Replace` can race with the cancellation. Both need the target to be a learner, so exactly one of them takes effect, and the
//! catalog records whichever did.

use std::collections::BTreeSet;

use types::{ColdSort, NodeId};

use crate::group::{Group, Move, Replica};
use crate::member::{Member, find, votes};

/// One change of a group's configuration. It names replica ids, and takes effect whole or not at all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupChange {
    /// Add a member without a vote. A delayed addition of a member that has left since then must not make it a voter.
    AddLearner(Member),
    /// Make a learner a voter; the group refuses until it has caught up.
    Promote(NodeId),
    /// Make a voter a learner.
    Demote(NodeId),
    /// Remove a member for good.
    Remove(NodeId),
    /// Remove a member for good; the group refuses if it votes.
    RemoveLearner(NodeId),
    /// Promote and remove in one step. A step between would have one voter more, and might not survive the loss of a zone.
    Replace {
        /// The learner.
        promote: NodeId,
        /// The voter.
        remove: NodeId,
    },
    /// Promote and demote in one step.
    Swap {
        /// The learner.
        promote: NodeId,
        /// The voter.
        demote: NodeId,
    },
    /// Replace a member's peer URLs.
    Describe(Member),
}

/// The changes for a group that runs on every member, from its `current` members towards a replica on each `staying` member. Each stands alone, so one
/// that is refused does not hold up the others.
pub(crate) fn follow_members(
    group: &Group,
    staying: &[Member],
    current: &[Member],
    live: &BTreeSet<NodeId>,
) -> Vec<GroupChange> {
    let kept = || group.replicas.iter().filter(|replica| group.source() != Some(**replica));
    let contact =
        |replica: &Replica| Some(Member { id: replica.id(), ..find(staying, replica.member)?.clone() });
    let mut wanted: Vec<_> = kept().filter_map(contact).collect();
    wanted.cold_sort_by_key(|member| member.id);
    let live = kept().filter(|replica| live.contains(&replica.member)).map(|replica| replica.id()).collect();
    let (wanted, live) = (&wanted[..], &live);
    let unwanted = current.iter().filter(|member| !member.is_voter && find(wanted, member.id).is_none());
    let mut changes: Vec<_> = unwanted.map(|member| GroupChange::Remove(member.id)).collect();
    let absent = wanted.iter().filter(|member| find(current, member.id).is_none());
    changes.extend(absent.cloned().map(GroupChange::AddLearner));
    changes.extend(describe(wanted, current));
    changes.extend(follow_voters(wanted, current, live, group.source().map(Replica::id)));
    changes
}

/// The replica that is `rebuilt` goes last, because the removal of a dead voter may need its vote.
fn follow_voters(
    wanted: &[Member],
    current: &[Member],
    live: &BTreeSet<NodeId>,
    rebuilt: Option<NodeId>,
) -> Vec<GroupChange> {
    let voters_only_in = |these: &[Member], those: &[Member]| -> Vec<NodeId> {
        let voters = these.iter().filter(|member| member.is_voter).map(|member| member.id);
        voters.filter(|voter| !votes(those, *voter)).collect()
    };
    let (missing, surplus) = (voters_only_in(wanted, current), voters_only_in(current, wanted));
    let unwanted = surplus.iter().copied().filter(|voter| find(wanted, *voter).is_none());
    let removed = unwanted.min_by_key(|voter| Some(*voter) == rebuilt);
    let successor = missing.iter().copied().find(|member| live.contains(member));
    match (successor, removed, surplus.first()) {
        (Some(promote), Some(remove), _) => vec![GroupChange::Replace { promote, remove }],
        (Some(promote), None, Some(&demote)) => vec![GroupChange::Swap { promote, demote }],
        (None, Some(remove), _) => vec![GroupChange::Remove(remove)],
        (None, None, Some(&demote)) if missing.is_empty() => vec![GroupChange::Demote(demote)],
        _ => missing.into_iter().map(GroupChange::Promote).collect(),
    }
}

/// The changes for a placed group, whose hosts are among the cluster's `members`.
pub(crate) fn follow_placement(group: &Group, members: &[Member], current: &[Member]) -> Vec<GroupChange> {
    let wanted = group.contacts(members);
    // A delayed `AddLearner` can bring back a replica that the catalog has retired.
    let strays = current.iter().filter(|member| find(&wanted, member.id).is_none());
    let mut changes: Vec<_> = strays.map(|stray| GroupChange::RemoveLearner(stray.id)).collect();
    changes.extend(describe(&wanted, current));
    changes.extend(group.moving.and_then(|moving| advance(moving, &wanted, current)));
    changes
}

fn advance(moving: Move, wanted: &[Member], current: &[Member]) -> Option<GroupChange> {
    let source = moving.from.map(Replica::id).filter(|source| find(current, *source).is_some());
    let Some(target) = moving.to.map(Replica::id) else { return source.map(GroupChange::Remove) };
    match (find(current, target), moving.is_cancelled) {
        (None, false) => find(wanted, target).cloned().map(GroupChange::AddLearner),
        (None, true) | (Some(Member { is_voter: true, .. }), _) => None,
        (Some(_), true) => Some(GroupChange::RemoveLearner(target)),
        (Some(_), false) => Some(match source {
            Some(remove) => GroupChange::Replace { promote: target, remove },
            None => GroupChange::Promote(target),
        }),
    }
}

/// Records the end of a group's move, if its `current` configuration shows it.
pub(crate) fn settle_move(group: &mut Group, current: &[Member]) {
    let Some(Move { from, to, is_cancelled }) = group.moving else { return };
    let is_absent = |end: Option<Replica>| end.is_none_or(|replica| find(current, replica.id()).is_none());
    // A memory-only target that has replaced the source is without its vote for a while after each restart.
    let has_arrived = |to: Replica| votes(current, to.id()) || from.is_some() && !is_absent(Some(to));
    if is_absent(from) && to.is_none_or(has_arrived) {
        group.complete_move();
    } else if is_cancelled && is_absent(to) {
        group.moving = None;
    }
}

fn describe(wanted: &[Member], current: &[Member]) -> Vec<GroupChange> {
    let has_moved =
        |member: &&Member| find(current, member.id).is_some_and(|now| now.peer_urls != member.peer_urls);
    wanted.iter().filter(has_moved).cloned().map(GroupChange::Describe).collect()
}
