//! The settings and the state of automatic repair and balancing. A cluster has them only with `Feature::SelfHealing`.

use types::{NodeId, WallTime};

use crate::catalog::Catalog;
use crate::error::PlacementError;
use crate::group::GroupId;
use crate::member::{Member, find};
use crate::reason::Reason;

/// Standbys that were announced and never added are forgotten once there are more than this.
const ANNOUNCED_MAX: usize = 8;

/// How much the cluster does unasked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// As before cluster version 3: replicas are balanced by their number, one at a time, and a dead member keeps its own.
    #[default]
    Off,
    /// Everything.
    On,
    /// Nothing. Drains, removals and changes of a keyspace's replicas go on.
    Paused,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Automation {
    pub(crate) mode: Mode,
    /// The members that were down for too long, ascending.
    pub(crate) dead: Vec<NodeId>,
    pub(crate) maintenance: Vec<Maintenance>,
    /// Ascending by group.
    pub(crate) pins: Vec<Pin>,
    /// Of the moves under way.
    pub(crate) reasons: Vec<MoveReason>,
    /// Members that are about to be added as standbys, oldest first.
    announced: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Maintenance {
    member: NodeId,
    until: WallTime,
}

/// A preferred leader that was not chosen by the number of leaders, and so is not changed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pin {
    pub(crate) group: GroupId,
    pub(crate) member: NodeId,
    /// When an operator's choice ends. `None` if the balancer chose.
    pub(crate) until: Option<WallTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MoveReason {
    pub(crate) group: GroupId,
    pub(crate) reason: Reason,
}

impl Catalog {
    /// How much the cluster does unasked.
    pub fn mode(&self) -> Mode {
        self.automation.mode
    }

    /// Changes that.
    #[must_use]
    pub fn with_mode(mut self, mode: Mode) -> Catalog {
        self.automation.mode = mode;
        self
    }

    /// The members whose replicas and votes go to others, because they were down for too long. They are still members.
    pub fn dead(&self) -> &[NodeId] {
        &self.automation.dead
    }

    /// Whether a member is among the [`dead`](Catalog::dead).
    pub fn is_dead(&self, member: NodeId) -> bool {
        self.automation.dead.contains(&member)
    }

    /// Lets a dead member hold replicas again. It must have removed its files of each ring that it is no longer in: their rows could
    /// bring back deleted keys.
    #[must_use]
    pub fn with_returned(mut self, member: NodeId) -> Catalog {
        self.automation.dead.retain(|dead| *dead != member);
        self
    }

    /// Until when nothing is taken from a member for being down.
    pub fn maintenance_until(&self, member: NodeId) -> Option<WallTime> {
        self.automation.maintenance.iter().find(|it| it.member == member).map(|it| it.until)
    }

    /// Begins, extends or ends the maintenance of a member.
    ///
    /// # Errors
    /// There is no such member.
    pub fn with_maintenance(
        mut self,
        member: NodeId,
        until: Option<WallTime>,
        members: &[Member],
    ) -> Result<Catalog, PlacementError> {
        find(members, member).ok_or(PlacementError::UnknownMember(member))?;
        self.automation.maintenance.retain(|it| it.member != member);
        self.automation.maintenance.extend(until.map(|until| Maintenance { member, until }));
        Ok(self)
    }

    /// Notes that `member` is about to be added to group 0 as a learner, and is to be a full member as soon as it is.
    #[must_use]
    pub fn with_announced_standby(mut self, member: NodeId) -> Catalog {
        let announced = &mut self.automation.announced;
        announced.push(member);
        announced.drain(..announced.len().saturating_sub(ANNOUNCED_MAX));
        self
    }

    /// Why a group's replica is moving.
    pub fn move_reason(&self, id: GroupId) -> Option<Reason> {
        let moving = self.group(id)?.1.moving?;
        let stored = self.automation.reasons.iter().find(|it| it.group == id).map(|it| it.reason);
        // None is stored in `Mode::Off`.
        Some(stored.unwrap_or(match (moving.from.map(|from| from.member), moving.to) {
            (None, _) => Reason::TooFew,
            (from, _) if from == self.leaving() => Reason::Removal,
            (_, None) => Reason::TooMany,
            (Some(from), _) if self.is_draining(from) => Reason::Drain,
            _ => Reason::Count,
        }))
    }

    /// Forgets what concerns former members and finished moves, and admits the announced standbys that have been added.
    pub(crate) fn follow_automation(&mut self, members: &[Member]) {
        let is_member = |id: &NodeId| find(members, *id).is_some();
        let mut automation = std::mem::take(&mut self.automation);
        automation.dead.retain(is_member);
        automation.maintenance.retain(|it| is_member(&it.member));
        let moving: Vec<_> =
            self.groups().filter(|(_, it)| it.moving.is_some()).map(|(_, it)| it.id).collect();
        automation.reasons.retain(|it| moving.contains(&it.group));
        for standby in automation.announced.extract_if(.., |id| is_member(id)) {
            self.record_mut(standby).is_full_member = true;
        }
        self.automation = automation;
    }
}

impl Automation {
    /// Ends the maintenances and the operators' pins whose time is over.
    pub(crate) fn expire(&mut self, now: WallTime) {
        self.maintenance.retain(|it| it.until > now);
        self.pins.retain(|pin| pin.until.is_none_or(|until| until > now));
    }

    pub(crate) fn pin(&self, group: GroupId) -> Option<Pin> {
        self.pins.binary_search_by_key(&group, |pin| pin.group).ok().map(|position| self.pins[position])
    }

    pub(crate) fn set_pin(&mut self, pin: Pin) {
        match self.pins.binary_search_by_key(&pin.group, |pin| pin.group) {
            Ok(position) => self.pins[position] = pin,
            Err(position) => self.pins.insert(position, pin),
        }
    }
}

impl Mode {
    /// As the API and the commands spell it.
    pub fn word(self) -> &'static str {
        match self {
            Mode::Off => "off",
            Mode::On => "on",
            Mode::Paused => "paused",
        }
    }
}

types::wire_enum!(Mode as "mode of automation" {
    0 => Off,
    1 => On,
    2 => Paused,
});

types::wire_fields! {
    Automation { mode, dead, maintenance, pins, reasons, announced }
    Maintenance { member, until }
    Pin { group, member, until }
    MoveReason { group, reason }
}
