//! Whether a member of a source may acknowledge writes after its start. A mirror may have been promoted while it was down.

use std::collections::BTreeMap;
use std::time::Duration;

use super::followers::Followers;
use super::role::{Change, Phase, Role};
use super::succession::Successor;

/// How long a restarted member waits for its mirrors, so that a dead one does not stop a healthy source.
pub const RESTART_WAIT: Duration = Duration::from_secs(5);

/// A source's question to one of its mirrors. Both ids are random, so only those two clusters can ask it.
#[derive(Clone, Copy, Debug)]
pub struct Inquiry {
    /// The mirror's [`Role::cluster`].
    pub mirror: u64,
    /// The source's timeline.
    pub timeline: u64,
}

types::wire_fields! { Inquiry { mirror, timeline } }

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The cluster there is not that mirror, or no longer knows that timeline.
    Unknown,
    /// It follows, and can take writes only after a switchover or a later command of its operator.
    Follows,
    /// It is being promoted by force.
    Forcing,
    /// It has taken the source's place.
    Succeeded(Successor),
}

/// What a restarted member does with its clients' writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// They wait.
    Hold,
    /// They go on, to be executed or refused as the role says.
    Release,
    /// The same, although these mirrors have not confirmed that they follow.
    ReleaseUnconfirmed(Vec<u64>),
    /// They wait, and this is stored.
    Supersede(Change),
}

impl Role {
    /// A mirror's answer to `inquiry`.
    pub fn standing(&self, inquiry: Inquiry) -> Standing {
        if self.cluster != inquiry.mirror {
            return Standing::Unknown;
        }
        match self.phase {
            Phase::Mirror | Phase::Switching if self.timeline == inquiry.timeline => Standing::Follows,
            Phase::Forcing if self.timeline == inquiry.timeline => Standing::Forcing,
            _ => self.as_successor_of(inquiry.timeline).map_or(Standing::Unknown, Standing::Succeeded),
        }
    }

    /// Decides from what the `followers` have said since the member's start. `is_read_only` is whether group 0 refuses writes by itself,
    /// and `waited` is the time since the member learned the current role.
    pub fn admission(
        &self,
        is_read_only: bool,
        followers: &Followers,
        standings: &BTreeMap<u64, Standing>,
        waited: Duration,
    ) -> Admission {
        match self.phase {
            Phase::Primary => {}
            // The role is stored before the groups are frozen.
            Phase::Frozen | Phase::Superseded if !is_read_only => return Admission::Hold,
            _ => return Admission::Release,
        }
        let mut unconfirmed = Vec::new();
        for mirror in followers.mirrors() {
            match standings.get(&mirror.id) {
                Some(Standing::Succeeded(successor)) => {
                    return Admission::Supersede(self.yield_to(*successor, mirror.urls.clone()));
                }
                Some(Standing::Follows) => {}
                Some(Standing::Forcing | Standing::Unknown) | None => unconfirmed.push(mirror.id),
            }
        }
        match unconfirmed[..] {
            [] => Admission::Release,
            _ if waited < RESTART_WAIT => Admission::Hold,
            _ => Admission::ReleaseUnconfirmed(unconfirmed),
        }
    }
}

types::wire_enum!(Standing as "standing of a mirror" {
    0 => Unknown,
    1 => Follows,
    2 => Forcing,
    3 => Succeeded(successor),
});

#[cfg(test)]
mod tests {
    use super::super::followers::tests::followed_by;
    use super::super::role::tests::{NEXT_TIMELINE, TIMELINE, WEST, east, promoted_west, urls, west};
    use types::Wire;

    use super::*;

    const SUCCESSOR: Successor = Successor { timeline: NEXT_TIMELINE, forced_at_ms: None };

    #[test]
    fn only_the_named_mirror_answers_for_the_named_timeline() {
        let cases = [
            (west(Phase::Mirror), Standing::Follows),
            (west(Phase::Switching), Standing::Follows),
            (west(Phase::Forcing), Standing::Forcing),
            (promoted_west(Phase::Opening), Standing::Succeeded(SUCCESSOR)),
            (promoted_west(Phase::Primary), Standing::Succeeded(SUCCESSOR)),
            (Role { timeline: 99, ..west(Phase::Mirror) }, Standing::Unknown),
            (Role { cluster: 1, ..promoted_west(Phase::Primary) }, Standing::Unknown),
        ];
        for (role, expected) in cases {
            let standing = role.standing(Inquiry { mirror: WEST, timeline: TIMELINE });
            assert_eq!(Standing::from_bytes(standing.to_bytes()), Ok(expected), "{role:?}");
        }
    }

    #[test]
    fn a_primary_waits_for_every_mirror_but_not_for_ever() {
        use Standing::{Follows, Forcing, Succeeded, Unknown};
        let primary = east(Phase::Primary);
        let superseded = Admission::Supersede(primary.yield_to(SUCCESSOR, urls("west")));
        let early = RESTART_WAIT / 2;
        let cases = [
            (vec![(1, Follows), (2, Follows)], early, Admission::Release),
            (vec![(1, Follows)], early, Admission::Hold),
            (vec![(1, Follows), (2, Forcing)], early, Admission::Hold),
            (vec![(1, Follows), (2, Unknown)], early, Admission::Hold),
            (vec![(1, Follows)], RESTART_WAIT, Admission::ReleaseUnconfirmed(vec![2])),
            (vec![(2, Succeeded(SUCCESSOR))], early, superseded.clone()),
            (vec![(2, Succeeded(SUCCESSOR))], RESTART_WAIT, superseded),
        ];
        for (standings, waited, expected) in cases {
            let standings = BTreeMap::from_iter(standings);
            let found = primary.admission(false, &followed_by(&[1, 2]), &standings, waited);
            assert_eq!(found, expected, "{standings:?} after {waited:?}");
        }
    }

    #[test]
    fn a_stopped_source_holds_writes_until_its_groups_refuse_them() {
        let cases = [
            (Phase::Superseded, false, Admission::Hold),
            (Phase::Superseded, true, Admission::Release),
            (Phase::Frozen, false, Admission::Hold),
            (Phase::Mirror, true, Admission::Release),
            (Phase::Primary, false, Admission::Release),
        ];
        for (phase, is_read_only, expected) in cases {
            let found =
                east(phase).admission(is_read_only, &followed_by(&[]), &BTreeMap::new(), RESTART_WAIT);
            assert_eq!(found, expected, "{phase}");
        }
    }
}
