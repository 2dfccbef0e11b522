//! Spreads the leaders over the members, or over those of a keyspace's leader zone.
//!
//! The catalog names a preferred leader for each group, without regard to who is up or leads now. A leader hands over only to a member
//! that ranks strictly better, so leadership does not go back and forth.

use std::collections::BTreeMap;

use types::{ColdSort, NodeId, WallTime};

use crate::automation::{Mode, Pin};
use crate::catalog::Catalog;
use crate::error::PlacementError;
use crate::group::{Group, GroupId};
use crate::keyspace::Keyspace;
use crate::member::{Member, votes};
use crate::reason::Reason;

/// How many groups prefer each member.
#[derive(Default)]
struct Tally(BTreeMap<NodeId, usize>);

impl Catalog {
    /// The voter among `candidates` that the `leader` of a group, or of group 0, should hand over to. `handicap` counts what would
    /// slow each one down as a leader: the members that are up and that it does not reach, and a slow disk.
    ///
    /// The members whose commits are `slow` may merely be far away, so an operator's leader zone or choice of a leader counts for more.
    pub fn better_leader(
        &self,
        id: GroupId,
        leader: NodeId,
        candidates: &[NodeId],
        slow: &[NodeId],
        handicap: impl Fn(NodeId) -> usize,
    ) -> Option<NodeId> {
        let (listed, is_paused) = (self.group(id), self.mode() == Mode::Paused);
        let chosen = self.automation.pin(id).filter(|pin| pin.until.is_some()).map(|pin| pin.member);
        let rank = |member: NodeId| {
            let (handicap, is_departing) =
                (if is_paused { 0 } else { handicap(member) }, self.is_departing(member));
            let is_slow = !is_paused && slow.contains(&member) && chosen != Some(member);
            let Some((keyspace, group)) = listed else {
                return (handicap, is_departing, false, false, is_slow, false);
            };
            let source = group.moving.and_then(|moving| moving.from);
            (
                handicap,
                is_departing,
                source.is_some_and(|source| source.member == member),
                keyspace.leader_zone.is_some() && self.zone(member) != keyspace.leader_zone.as_deref(),
                is_slow,
                !is_paused && group.preferred_leader != Some(member),
            )
        };
        candidates
            .iter()
            .copied()
            .min_by_key(|member| rank(*member))
            .filter(|best| rank(*best) < rank(leader))
    }

    /// Makes `member` the preferred leader of a group until `until`, whatever the balance. A group that prefers nobody is left as it is.
    ///
    /// # Errors
    /// The member may not lead the group.
    pub fn with_leader(
        &self,
        id: GroupId,
        member: NodeId,
        until: WallTime,
        members: &[Member],
    ) -> Result<Catalog, PlacementError> {
        let mut next = self.clone();
        let Some((keyspace, group)) = self.group(id).filter(|(_, it)| it.preferred_leader.is_some()) else {
            return Ok(next);
        };
        if !self.leader_choices(keyspace, group, members).contains(&member) {
            return Err(PlacementError::CannotLead(member));
        }
        next.automation.set_pin(Pin { group: id, member, until: Some(until) });
        next.balance_leaders(members);
        Ok(next)
    }

    /// Why a group has its preferred leader.
    pub fn leader_reason(&self, id: GroupId) -> Reason {
        self.automation.pin(id).filter(|pin| pin.until.is_none()).map_or(Reason::Count, |_| Reason::Requests)
    }

    /// Changes preferred leaders until each is allowed, and none has a less busy alternative.
    pub(crate) fn balance_leaders(&mut self, members: &[Member]) {
        let mut pins = Vec::new();
        let mut choices_of = |keyspace: &Keyspace, group: &Group| {
            let choices = self.leader_choices(keyspace, group, members);
            let Some(pin) = self.automation.pin(group.id) else { return choices };
            let is_arriving =
                group.moving.and_then(|moving| moving.to).is_some_and(|to| to.member == pin.member);
            if is_arriving || choices.contains(&pin.member) {
                pins.push(pin);
            }
            // Until the new leader has its replica, the old one stays.
            let kept = if is_arriving { group.preferred_leader } else { Some(pin.member) };
            kept.filter(|kept| choices.contains(kept)).map_or(choices, |kept| vec![kept])
        };
        let choices: Vec<Vec<_>> = self
            .keyspaces
            .iter()
            .map(|it| it.groups.iter().map(|group| choices_of(it, group)).collect())
            .collect();
        pins.cold_sort_by_key(|pin| pin.group);
        self.automation.pins = pins;
        let mut total = Tally::of(self.groups().map(|(_, group)| group));
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for (keyspace, choices) in self.keyspaces.iter_mut().zip(&choices) {
                has_changed |= balance_keyspace(keyspace, choices, &mut total);
            }
        }
    }

    /// The members that a group may prefer. A keyspace of one shard that nobody has placed prefers none.
    pub(crate) fn leader_choices(
        &self,
        keyspace: &Keyspace,
        group: &Group,
        members: &[Member],
    ) -> Vec<NodeId> {
        if !keyspace.is_placed() && keyspace.leader_zone.is_none() && keyspace.groups.len() == 1 {
            return Vec::new();
        }
        let mut choices = group.hosts();
        choices.retain(|host| !self.is_departing(*host) && (keyspace.is_placed() || votes(members, *host)));
        let is_in_zone = |host: &NodeId| self.zone(*host) == keyspace.leader_zone.as_deref();
        if keyspace.leader_zone.is_some() && choices.iter().any(is_in_zone) {
            choices.retain(is_in_zone);
        }
        choices
    }
}

/// Gives each group the choice that leads least of this keyspace, and then least in `total`. Returns whether any changed.
fn balance_keyspace(keyspace: &mut Keyspace, choices: &[Vec<NodeId>], total: &mut Tally) -> bool {
    let mut own = Tally::of(&keyspace.groups);
    let mut has_changed = false;
    for (group, choices) in keyspace.groups.iter_mut().zip(choices) {
        let current = group.preferred_leader;
        own.remove(current);
        total.remove(current);
        let cost = |member: &NodeId| (own.on(*member), total.on(*member), Some(*member) != current);
        group.preferred_leader = choices.iter().copied().min_by_key(cost);
        own.add(group.preferred_leader);
        total.add(group.preferred_leader);
        has_changed |= group.preferred_leader != current;
    }
    has_changed
}

impl Tally {
    fn of<'a>(groups: impl IntoIterator<Item = &'a Group>) -> Tally {
        let mut tally = Tally::default();
        groups.into_iter().for_each(|group| tally.add(group.preferred_leader));
        tally
    }

    fn on(&self, member: NodeId) -> usize {
        self.0.get(&member).copied().unwrap_or(0)
    }

    fn add(&mut self, member: Option<NodeId>) {
        if let Some(member) = member {
            *self.0.entry(member).or_default() += 1;
        }
    }

    fn remove(&mut self, member: Option<NodeId>) {
        if let Some(count) = member.and_then(|member| self.0.get_mut(&member)) {
            *count -= 1;
        }
    }
}
