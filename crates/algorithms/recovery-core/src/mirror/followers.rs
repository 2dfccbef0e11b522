//! The mirrors that a source remembers across restarts.
//!
//! The list changes only on an event: a mirror appears, moves, falls behind, catches up or is forgotten. Its position is not stored, since
//! that would write to group 0 at each call.

use serde::{Deserialize, Serialize};

use super::role::{Phase, Role};

/// It is stored as JSON: fields may be added, and are never renamed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Followers {
    /// The timeline that they follow.
    timeline: u64,
    mirrors: Vec<Follower>,
}

/// One mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Follower {
    /// Its [`Role::cluster`].
    pub id: u64,
    /// Its client URLs. A mirror of release 0.4.0 sends none.
    pub urls: Vec<String>,
    /// Set while it is behind: the time up to which it was known to have all writes.
    pub behind_since_ms: Option<i64>,
}

/// What one member has heard from a mirror since the member started.
#[derive(Clone, Copy, Debug)]
pub enum Contact {
    /// Nothing.
    Silent {
        /// The time since that start.
        uptime_ms: u64,
    },
    /// It was making its first copy.
    Copying,
    /// It had a cut.
    Following {
        /// The age of that cut now.
        lag_ms: u64,
    },
}

/// A mirror is behind when its lag exceeds its delay by this much.
pub const BEHIND_MS: u64 = 30_000;

impl Followers {
    /// How many mirrors a source remembers.
    pub const COUNT_MAX: usize = 16;

    /// Those of the stored followers that count under `role`. A promotion or a new source makes them all obsolete.
    pub fn under(self, role: &Role) -> Followers {
        let is_source = matches!(role.phase, Phase::Primary | Phase::Frozen);
        match is_source && self.timeline == role.timeline {
            true => self,
            false => Followers { timeline: role.timeline, mirrors: Vec::new() },
        }
    }

    /// In the order in which they first called.
    pub fn mirrors(&self) -> &[Follower] {
        &self.mirrors
    }

    /// The list after a call of the mirror `id`. In a full list it replaces the one that has been behind for longest. `None` if nothing changes.
    pub fn with_caller(&self, id: u64, urls: &[String]) -> Option<Followers> {
        let mut next = self.clone();
        if let Some(known) = next.mirrors.iter_mut().find(|mirror| mirror.id == id) {
            // During an upgrade, only some of its members send them.
            if !urls.is_empty() {
                known.urls = urls.to_vec();
            }
            return (next != *self).then_some(next);
        }
        if next.mirrors.len() >= Followers::COUNT_MAX {
            let behind = self.mirrors.iter().filter(|mirror| mirror.behind_since_ms.is_some());
            next = next.without(behind.min_by_key(|mirror| mirror.behind_since_ms)?.id)?;
        }
        next.mirrors.push(Follower { id, urls: urls.to_vec(), behind_since_ms: None });
        Some(next)
    }

    /// The list with each mirror marked as behind, or as caught up. `None` if nothing changes.
    pub fn with_contacts(&self, now_ms: i64, contact_of: impl Fn(u64) -> Contact) -> Option<Followers> {
        let mut next = self.clone();
        for mirror in &mut next.mirrors {
            let lag_ms = mirror.lag_ms(contact_of(mirror.id), now_ms).filter(|lag_ms| *lag_ms > BEHIND_MS);
            let since_ms = |lag_ms| mirror.behind_since_ms.unwrap_or(now_ms.saturating_sub_unsigned(lag_ms));
            mirror.behind_since_ms = lag_ms.map(since_ms);
        }
        (next != *self).then_some(next)
    }

    /// The list without the mirror `id`. `None` if it has no such mirror.
    pub fn without(&self, id: u64) -> Option<Followers> {
        let mut next = self.clone();
        next.mirrors.remove(self.mirrors.iter().position(|mirror| mirror.id == id)?);
        Some(next)
    }
}

impl Follower {
    /// The age of the last cut that it has; a lower bound if it has not called this member. `None` during its first copy.
    pub fn lag_ms(&self, contact: Contact, now_ms: i64) -> Option<u64> {
        match (contact, self.behind_since_ms) {
            (Contact::Copying, _) => None,
            (Contact::Following { lag_ms }, _) => Some(lag_ms),
            (Contact::Silent { uptime_ms }, None) => Some(uptime_ms),
            (Contact::Silent { uptime_ms }, Some(since_ms)) => {
                // It stays behind even if the clock has gone back.
                let marked_ms = now_ms.saturating_sub(since_ms).max(0).cast_unsigned();
                Some(marked_ms.max(BEHIND_MS + 1).max(uptime_ms))
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::super::role::tests::{NEXT_TIMELINE, WEST, east, urls};
    use super::*;

    const NOW_MS: i64 = 1_000_000;

    #[test]
    fn a_call_changes_the_list_only_if_it_brings_news() {
        let known = followed_by(&[WEST]);
        assert_eq!(known.with_caller(WEST, &urls("west")), None);
        assert_eq!(known.with_caller(WEST, &[]), None);
        assert_eq!(known.with_caller(WEST, &urls("moved")).unwrap().mirrors()[0].urls, urls("moved"));
        assert_eq!(known.with_caller(1, &[]).unwrap().without(1), Some(known.clone()));
        assert_eq!(known.without(1), None);
    }

    #[test]
    fn a_full_list_gives_up_only_a_mirror_that_is_behind() {
        let full = followed_by(&Vec::from_iter(1..=Followers::COUNT_MAX as u64));
        assert_eq!(full.with_caller(WEST, &[]), None);
        let lag_ms = |id| if id == 3 { 2 * BEHIND_MS } else { 0 };
        let marked = full.with_contacts(NOW_MS, |id| Contact::Following { lag_ms: lag_ms(id) }).unwrap();
        assert_eq!(marked.with_caller(WEST, &[]).unwrap().without(WEST), full.without(3));
    }

    #[test]
    fn a_mirror_stays_behind_across_a_restart_until_it_calls() {
        let restarted = Contact::Silent { uptime_ms: 5 };
        let cases = [
            (None, Contact::Following { lag_ms: BEHIND_MS }, None),
            (None, Contact::Following { lag_ms: 40_000 }, Some(NOW_MS - 40_000)),
            (None, restarted, None),
            (None, Contact::Silent { uptime_ms: 40_000 }, Some(NOW_MS - 40_000)),
            (Some(7), restarted, Some(7)),
            (Some(NOW_MS + 7), restarted, Some(NOW_MS + 7)),
            (Some(7), Contact::Following { lag_ms: 40_000 }, Some(7)),
            (Some(7), Contact::Following { lag_ms: 400 }, None),
            (Some(7), Contact::Copying, None),
        ];
        for (before, contact, after) in cases {
            let mut stored = followed_by(&[WEST]);
            stored.mirrors[0].behind_since_ms = before;
            let next = stored.with_contacts(NOW_MS, |_| contact);
            let expected = (before != after).then_some(after);
            assert_eq!(next.map(|it| it.mirrors[0].behind_since_ms), expected, "{before:?} and {contact:?}");
        }
    }

    #[test]
    fn followers_count_only_while_the_cluster_is_their_source() {
        let promoted_again = Role { timeline: NEXT_TIMELINE, ..east(Phase::Primary) };
        let cases = [
            (east(Phase::Frozen), 1),
            (east(Phase::Superseded), 0),
            (east(Phase::Mirror), 0),
            (promoted_again, 0),
        ];
        for (role, count) in cases {
            assert_eq!(followed_by(&[WEST]).under(&role).mirrors().len(), count, "{role:?}");
        }
    }

    pub(crate) fn followed_by(ids: &[u64]) -> Followers {
        let none = Followers::default().under(&east(Phase::Primary));
        ids.iter().fold(none, |known, id| known.with_caller(*id, &urls("west")).unwrap())
    }
}
