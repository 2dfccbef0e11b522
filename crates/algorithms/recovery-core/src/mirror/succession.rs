//! The source's side of a promotion: it freezes for a switchover and learns the outcome, or is superseded by force.
//!
//! A frozen source never decides by itself, so it stays frozen while it cannot ask its mirror. Calls can arrive late or twice.

use super::role::{Change, Phase, Role};
use super::start::Versions;

/// Why a cluster does not take part in a switchover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YieldRefusal {
    /// Each must be able to execute the other's log.
    #[error("the source has version {}, and the mirror {}: finish the upgrade first", .0.source, .0.mirror)]
    UnequalVersions(Versions),
    /// The caller follows another timeline.
    #[error("the cluster there is not this mirror's source")]
    OtherTimeline,
    /// It is in this phase, or is frozen for another switchover.
    #[error("the source's role is {0}")]
    NotPrimary(Phase),
}

/// What a frozen source concludes from its mirror's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Ask again.
    Undecided,
    /// Another cluster has answered at the mirror's address.
    Stranger,
    /// The mirror has gone on to another history, and no longer shows how the switchover ended.
    Forgotten,
    /// The mirror has given up or was forced. Store this.
    Ended(Change),
    /// The mirror has committed, and takes writes. Begin the relay log where it was opened, and then store this.
    Committed(Change),
}

/// A cluster that has taken another's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Successor {
    /// The timeline that it has begun.
    pub timeline: u64,
    /// The time of the last cut that it has of the other.
    pub forced_at_ms: Option<i64>,
}

types::wire_fields! { Successor { timeline, forced_at_ms } }

/// What a cluster does when another says that it has taken its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Supersession {
    /// Nothing: it takes no writes on that timeline.
    Unaffected,
    /// Store this, unless an earlier call has. Then freeze every group before answering.
    Stop(Option<Change>),
    /// Store this. It was about to take the same place.
    GiveUp(Change),
    /// Its own promotion must end first.
    Busy,
}

impl Role {
    /// Checks that this cluster may stop writing for the switchover of `mirror`.
    ///
    /// # Errors
    /// It may not.
    pub fn check_may_yield(&self, mirror: &Role, versions: Versions) -> Result<(), YieldRefusal> {
        // A call for an earlier switchover must not replace a later one: its outcome would thaw this cluster.
        let is_same_or_later = self.successor == mirror.cluster && self.switchover <= mirror.switchover;
        match self.phase {
            _ if versions.source != versions.mirror => Err(YieldRefusal::UnequalVersions(versions)),
            _ if self.timeline != mirror.timeline => Err(YieldRefusal::OtherTimeline),
            Phase::Primary => Ok(()),
            Phase::Frozen if is_same_or_later => Ok(()),
            phase => Err(YieldRefusal::NotPrimary(phase)),
        }
    }

    /// Freezes for the switchover of `mirror`, which answers at `urls`. `None` if an earlier call has done that.
    ///
    /// # Errors
    /// As for [`check_may_yield`](Role::check_may_yield).
    pub fn freeze_for(
        &self,
        mirror: &Role,
        versions: Versions,
        urls: Vec<String>,
        now_ms: i64,
    ) -> Result<Option<Change>, YieldRefusal> {
        self.check_may_yield(mirror, versions)?;
        if self.phase == Phase::Frozen && self.switchover == mirror.switchover {
            return Ok(None);
        }
        Ok(Some(self.change_to(Role {
            successor: mirror.cluster,
            switchover: mirror.switchover,
            frozen_ms: now_ms,
            peer: urls,
            ..self.reset_to(Phase::Frozen)
        })))
    }

    /// How the switchover has ended for which this cluster is frozen, given the role that its mirror has answered with.
    pub fn outcome(&self, mirror: &Role) -> Outcome {
        if mirror.cluster != self.successor {
            return Outcome::Stranger;
        }
        let is_same_switchover = mirror.switchover == self.switchover;
        if let Some(successor) = mirror.as_successor_of(self.timeline) {
            return match mirror.phase {
                _ if successor.forced_at_ms.is_some() => {
                    Outcome::Ended(self.yield_to(successor, self.peer.clone()))
                }
                Phase::Primary if is_same_switchover => Outcome::Committed(self.follow(successor)),
                _ => Outcome::Undecided,
            };
        }
        match mirror.phase {
            // It may have committed, and then have handed over to a third cluster.
            _ if mirror.timeline != self.timeline => Outcome::Forgotten,
            Phase::Mirror | Phase::Switching
                if mirror.generation > self.switchover && !is_same_switchover =>
            {
                Outcome::Ended(self.change_to(self.reset_to(Phase::Primary)))
            }
            _ => Outcome::Undecided,
        }
    }

    /// Reacts to `caller`, which answers at `urls` and says that it was promoted by force.
    pub fn supersede(&self, caller: &Role, urls: Vec<String>) -> Supersession {
        let Some(successor) = caller.as_successor_of(self.timeline) else { return Supersession::Unaffected };
        match self.phase {
            Phase::Primary | Phase::Frozen => Supersession::Stop(Some(self.yield_to(successor, urls))),
            Phase::Superseded => Supersession::Stop(None),
            Phase::Switching => {
                Supersession::GiveUp(self.give_up("its source was promoted by force".to_owned()))
            }
            Phase::Opening | Phase::Forcing => Supersession::Busy,
            Phase::Mirror => Supersession::Unaffected,
        }
    }

    pub(super) fn as_successor_of(&self, timeline: u64) -> Option<Successor> {
        self.succeeds(timeline)
            .then_some(Successor { timeline: self.timeline, forced_at_ms: self.forced_at_ms })
    }

    /// Stops writing for good.
    pub(super) fn yield_to(&self, successor: Successor, peer: Vec<String>) -> Change {
        let Successor { timeline: peer_timeline, forced_at_ms } = successor;
        self.change_to(Role { peer_timeline, forced_at_ms, peer, ..self.reset_to(Phase::Superseded) })
    }

    fn follow(&self, successor: Successor) -> Change {
        self.change_to(Role {
            timeline: successor.timeline,
            log: self.log,
            relay: self.generation + 1,
            peer: self.peer.clone(),
            ..self.reset_to(Phase::Mirror)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::role::tests::{WEST, east, promoted_west, urls, west};
    use super::*;

    const EQUAL: Versions = Versions { source: 4, mirror: 4 };
    /// The generation in which west began to switch.
    const SWITCHOVER: u64 = 5;

    #[test]
    fn a_source_freezes_once_for_each_switchover_and_never_for_an_earlier_one() {
        use YieldRefusal::{NotPrimary, OtherTimeline};
        let cases = [
            (east(Phase::Primary), switching(SWITCHOVER), Ok(Some(SWITCHOVER))),
            (frozen(), switching(SWITCHOVER), Ok(None)),
            (frozen(), switching(7), Ok(Some(7))),
            (frozen(), switching(3), Err(NotPrimary(Phase::Frozen))),
            (frozen(), Role { cluster: 1, ..switching(7) }, Err(NotPrimary(Phase::Frozen))),
            (east(Phase::Superseded), switching(7), Err(NotPrimary(Phase::Superseded))),
            (east(Phase::Primary), Role { timeline: 99, ..switching(7) }, Err(OtherTimeline)),
        ];
        for (source, mirror, expected) in cases {
            let found = source.freeze_for(&mirror, EQUAL, urls("west"), 0);
            assert_eq!(found.map(|next| Some(next?.role().switchover)), expected, "{mirror:?} at {source:?}");
        }
        let unequal = Versions { source: 3, mirror: 4 };
        let found = east(Phase::Primary).check_may_yield(&switching(SWITCHOVER), unequal);
        assert_eq!(found, Err(YieldRefusal::UnequalVersions(unequal)));
    }

    #[test]
    fn a_frozen_source_thaws_only_if_its_mirror_has_given_up() {
        let committed = |phase| Role { switchover: SWITCHOVER, ..promoted_west(phase) };
        let later = |phase| Role { generation: 6, ..west(phase) };
        let cases = [
            (switching(SWITCHOVER), "Undecided"),
            (Role { generation: 4, ..west(Phase::Mirror) }, "Undecided"),
            (later(Phase::Forcing), "Undecided"),
            (later(Phase::Mirror), "Ended as primary"),
            (switching(7), "Ended as primary"),
            (committed(Phase::Opening), "Undecided"),
            (committed(Phase::Primary), "Committed as mirror"),
            (Role { forced_at_ms: Some(1), ..promoted_west(Phase::Opening) }, "Ended as superseded"),
            (Role { timeline: 99, ..later(Phase::Mirror) }, "Forgotten"),
            (Role { cluster: 1, ..later(Phase::Mirror) }, "Stranger"),
        ];
        for (mirror, expected) in cases {
            let found = match frozen().outcome(&mirror) {
                Outcome::Ended(next) => format!("Ended as {}", next.role().phase),
                Outcome::Committed(next) => format!("Committed as {}", next.role().phase),
                other => format!("{other:?}"),
            };
            assert_eq!(found, expected, "{mirror:?}");
        }
    }

    #[test]
    fn only_the_replaced_timeline_is_superseded() {
        let forced = Role { forced_at_ms: Some(1), ..promoted_west(Phase::Primary) };
        let cases = [
            (east(Phase::Primary), "Stop as superseded"),
            (frozen(), "Stop as superseded"),
            (east(Phase::Superseded), "Stop(None)"),
            (east(Phase::Switching), "GiveUp as mirror"),
            (east(Phase::Forcing), "Busy"),
            (east(Phase::Mirror), "Unaffected"),
            (Role { timeline: 99, ..east(Phase::Primary) }, "Unaffected"),
        ];
        for (role, expected) in cases {
            let found = match role.supersede(&forced, urls("west")) {
                Supersession::Stop(Some(next)) => format!("Stop as {}", next.role().phase),
                Supersession::GiveUp(next) => format!("GiveUp as {}", next.role().phase),
                other => format!("{other:?}"),
            };
            assert_eq!(found, expected, "{role:?}");
        }
        let unpromoted = west(Phase::Mirror);
        assert_eq!(east(Phase::Primary).supersede(&unpromoted, urls("west")), Supersession::Unaffected);
    }

    fn frozen() -> Role {
        Role { successor: WEST, switchover: SWITCHOVER, ..east(Phase::Frozen) }
    }

    fn switching(generation: u64) -> Role {
        Role { generation, switchover: generation, ..west(Phase::Switching) }
    }
}
