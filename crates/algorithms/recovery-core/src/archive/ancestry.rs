//! Where a timeline comes from, and what a cluster remembers of its own in replicated state.
//!
//! ```text
//!   production   ●━━━━━━━━━━━━━━━━━━━━━━━▶    it went on after the drill began, so neither supersedes the other
//!   drill              ╰━━━━━━━━━━▶
//!
//!   lost cluster ●━━━━━━━┫                    it never went on, so its successor supersedes it
//!   successor            ╰━━━━━━━━━━━━━━━▶
//! ```
//!
//! All of it is stored as JSON, so fields may be added but not renamed.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Contents, Head, Holding, Holdings, Index, Moment, Situation, WriterId};

/// How many writers a cluster remembers as its own, and how many handovers an index keeps.
pub(super) const WRITERS_KEPT: usize = 64;

/// What a cluster knows of its archive.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ancestry {
    /// Nothing yet.
    #[default]
    Unknown,
    /// It was started from a restore, and has no timeline yet.
    Restored {
        /// What was restored.
        parent: Parent,
        /// The end of that timeline when it was read.
        end_ms: i64,
    },
    /// It has a timeline.
    Archiving(Home),
}

/// The timeline of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// The members' `--backup-to`, when it was last opened.
    pub location: String,
    /// The id in that destination's marker file. `None` until one is written.
    pub destination: Option<String>,
    /// The timeline's name.
    pub timeline: String,
    /// As [`Index::origin`].
    pub origin: Option<Origin>,
    /// The cluster's last writers, ascending. Each is recorded here before it stores anything.
    pub writers: Vec<WriterId>,
    /// [`Situation::promotion`](super::Situation::promotion) when the timeline was begun.
    pub promotion: Option<u64>,
    /// [`Situation::log`](super::Situation::log) then.
    #[serde(default, skip_serializing_if = "crate::is_zero")]
    pub log: u64,
}

/// The start of a timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origin {
    /// Why it was begun.
    pub cause: Cause,
    /// What it forked from.
    pub parent: Option<Parent>,
    /// The wall clock when it was begun.
    pub wall_ms: i64,
    /// The ends of the other timelines in the destination, when its cluster began. It supersedes those that have not gone on since.
    pub seen: BTreeMap<String, i64>,
}

/// A timeline or a backup that another timeline forked from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parent {
    /// Its name in the destination.
    pub name: String,
    /// The writer of its head at the fork. Another cluster's head may take that one's place later.
    pub writer: Option<WriterId>,
    /// Up to this time of that head, it is known to be the history of the child's cluster.
    pub until_ms: Option<i64>,
}

/// Why a timeline was begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Its cluster had none.
    New,
    /// Its cluster was started from a restore.
    Restored,
    /// Another cluster wrote to the parent. One of the two runs on a copy of the other's disks.
    Foreign,
    /// The parent may have entries that the cluster's logs lack: after a repair, or on an old copy of the disks.
    Diverged,
    /// Nothing usable was left of the parent.
    Lost,
    /// `--backup-to` was changed.
    Moved,
    /// Its cluster was a mirror, and has been promoted.
    Promoted,
}

impl Ancestry {
    /// That of a cluster that is started from a backup, or from this moment of a timeline.
    pub fn restored_from(holding: &Holding, moment: Option<&Moment>) -> Ancestry {
        let end_ms = holding.index().map_or(holding.end_ms(), |index| index.end_ms);
        let writer = holding.head().map(|head| head.writer.clone());
        let until_ms = moment.map(|moment| moment.latest_ms.min(end_ms));
        Ancestry::Restored { parent: Parent { name: holding.name.clone(), writer, until_ms }, end_ms }
    }

    /// The origin of the first timeline of a cluster that has none. `holdings` is what the destination has now.
    pub fn first_origin(&self, holdings: &Holdings, wall_ms: i64) -> Origin {
        let mut seen = BTreeMap::new();
        for holding in holdings.all() {
            if let Contents::Timeline(head) = &holding.contents {
                seen.insert(holding.address(), head.index.end_ms);
            }
        }
        let Ancestry::Restored { parent, end_ms } = self else {
            return Origin { cause: Cause::New, parent: None, wall_ms, seen };
        };
        // What the parent has stored while it was being restored is not in this cluster.
        let is_parent = |address: &str| address.split('@').next() == Some(&parent.name);
        seen.retain(|address, _| !is_parent(address));
        seen.extend(parent.writer.as_ref().map(|writer| (format!("{}@{writer}", parent.name), *end_ms)));
        Origin { cause: Cause::Restored, parent: Some(parent.clone()), wall_ms, seen }
    }
}

impl Home {
    /// A new timeline, with its first writer and the index that this one stores first.
    pub fn begin(
        situation: &Situation,
        timeline: String,
        origin: Option<Origin>,
        random: u32,
    ) -> (Home, Head) {
        let writer = WriterId::after(None, random);
        let index = Index { origin: origin.clone(), disks: situation.disks.clone(), ..Index::default() };
        let writers = vec![writer.clone()];
        let Situation { location, promotion, log, .. } = situation.clone();
        let home = Home { location, destination: None, timeline, origin, writers, promotion, log };
        (home, Head { writer, index: index.into(), is_rebuilt: false })
    }

    /// The newest timeline from before cluster version 4 that was written with one of the cluster's disks. Such a cluster has no record of it.
    pub fn adopt(holdings: &Holdings, situation: &Situation) -> Option<Home> {
        let Situation { location, disks, promotion, log } = situation;
        let own = holdings.all().iter().filter_map(|holding| match &holding.contents {
            Contents::Timeline(head) if head.index.origin.is_none() => {
                head.index.disks.iter().any(|disk| disks.contains(disk)).then_some((holding, head))
            }
            _ => None,
        });
        let (holding, head) = own.max_by_key(|(holding, head)| (&holding.name, &head.writer))?;
        Some(Home {
            location: location.clone(),
            destination: None,
            timeline: holding.name.clone(),
            origin: None,
            writers: vec![head.writer.clone()],
            promotion: *promotion,
            log: *log,
        })
    }

    /// Adds the writer that takes over from `head`. It is greater than `greatest`, the greatest that has any file, and than all earlier ones.
    pub fn add_writer(&mut self, head: &Head, greatest: Option<&WriterId>, random: u32) -> WriterId {
        let writer = WriterId::after(self.writers.last().max(greatest), random);
        self.writers.push(writer.clone());
        if self.writers.len() > WRITERS_KEPT {
            // However many writers have stored nothing, the one that has must still be recognised.
            self.writers.remove(usize::from(self.writers[0] == head.writer));
        }
        writer
    }
}

impl Head {
    /// Up to which time this is the history of a cluster with these writers; `None` if none of them has a part in it.
    pub(super) fn shared_until(&self, own: &[WriterId]) -> Option<i64> {
        if own.contains(&self.writer) {
            return Some(self.index.end_ms);
        }
        let last_own = self.index.handovers.windows(2).rfind(|pair| own.contains(&pair[0].writer))?;
        Some(last_own[1].from_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writer_of_the_head_is_remembered_through_any_number_of_others() {
        let (mut home, head) = Home::begin(&Situation::default(), "t".into(), None, 1);
        let last = (0..200).map(|random| home.add_writer(&head, None, random)).last().unwrap();
        assert_eq!((home.writers.len(), home.writers.last()), (WRITERS_KEPT, Some(&last)));
        assert!(home.writers.contains(&head.writer) && home.writers.is_sorted());
    }
}
