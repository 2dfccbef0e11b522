//! Decides from a listing of the destination whether a backup is due, and which ones to delete.
//!
//! **Invariant:** only this cluster's complete backups count towards retention, and only its own are deleted. An empty cluster that is
//! started with the flags of a lost one must not push out the backups that it is about to be restored from.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use destination::Stored;

/// A backup without a manifest is being written if one of its files is younger than this.
pub(super) const WRITER_SILENCE_MAX: Duration = Duration::from_secs(60);
/// After this long it is deleted.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// What a destination holds at one moment.
pub(super) struct Holdings<'a> {
    all: &'a [Stored],
    /// This cluster's finished backups, newest first.
    own: Vec<&'a Stored>,
    now: SystemTime,
}

impl<'a> Holdings<'a> {
    /// `all` is sorted by age, oldest first. A backup is the cluster's own if it shares a disk with the cluster, or with a later own one.
    pub(super) fn new(all: &'a [Stored], disks: Vec<String>, now: SystemTime) -> Holdings<'a> {
        let (mut disks, mut own) = (BTreeSet::from_iter(disks), Vec::new());
        // One that was named by a clock far ahead must not hold up the schedule.
        for stored in all.iter().rev().filter(|stored| stored.begun <= now + WRITER_SILENCE_MAX) {
            if let Some(manifest) = &stored.manifest
                && manifest.disks.iter().any(|disk| disks.contains(disk))
            {
                disks.extend(manifest.disks.clone());
                own.push(stored);
            }
        }
        Holdings { all, own, now }
    }

    /// When the newest complete backup was begun.
    pub(super) fn newest(&self) -> Option<SystemTime> {
        self.own.iter().find(|stored| stored.is_complete()).map(|stored| stored.begun)
    }

    /// Whether the newest backup has gaps.
    pub(super) fn is_degraded(&self) -> bool {
        self.own.first().is_some_and(|stored| !stored.is_complete())
    }

    /// A partial backup counts too: a cluster that is in trouble must not be asked for more backups than a healthy one.
    pub(super) fn is_due(&self, interval: Duration) -> bool {
        let is_running = |stored: &Stored| {
            let silence = self.now.duration_since(stored.modified).unwrap_or_else(|ahead| ahead.duration());
            stored.manifest.is_none() && silence < WRITER_SILENCE_MAX
        };
        self.own.first().is_none_or(|newest| newest.begun + interval <= self.now)
            && !self.all.iter().any(is_running)
    }

    /// All but the newest `keep` complete backups, and as many partial ones that are newer than those.
    pub(super) fn expired(&self, keep: usize) -> Vec<&'a Stored> {
        let (complete, partial): (Vec<_>, Vec<_>) =
            self.own.iter().copied().partition(|stored| stored.is_complete());
        let newer = partial.iter().filter(|stored| Some(stored.begun) > self.newest()).count();
        let abandoned = self
            .all
            .iter()
            .filter(|stored| stored.is_unfinished && stored.modified + ABANDONED_AFTER < self.now);
        complete
            .into_iter()
            .skip(keep)
            .chain(partial.into_iter().skip(newer.min(keep)))
            .chain(abandoned)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use api_types::backup::manifest::Manifest;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    fn at(hour: u32) -> SystemTime {
        SystemTime::UNIX_EPOCH + hour * HOUR
    }

    fn disks(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    fn backup(hour: u32, letters: &str, format: u32) -> Stored {
        let manifest = Some(Manifest { format, disks: disks(letters), ..Manifest::default() });
        Stored {
            name: hour.to_string(),
            begun: at(hour),
            modified: at(hour),
            size_bytes: 0,
            manifest,
            is_unfinished: false,
        }
    }

    fn expired(all: &[Stored], letters: &str, keep: usize) -> Vec<String> {
        Holdings::new(all, disks(letters), at(30))
            .expired(keep)
            .iter()
            .map(|stored| stored.name.clone())
            .collect()
    }

    #[test]
    fn retention_follows_replaced_members_and_spares_another_cluster() {
        let all = [(1, "xyz"), (2, "abc"), (3, "cde"), (4, "def")]
            .map(|(hour, on)| backup(hour, on, Manifest::COMPLETE));
        assert_eq!(expired(&all, "fgh", 1), ["3", "2"]);
        assert_eq!(expired(&all, "pqr", 1), [""; 0]);
    }

    #[test]
    fn partial_backups_never_push_out_a_complete_one() {
        let all = [1, 2, 3, 4, 5]
            .map(|hour| backup(hour, "a", if hour == 2 { Manifest::COMPLETE } else { Manifest::PARTIAL }));
        assert_eq!(expired(&all, "a", 2), ["3", "1"]);
        assert_eq!([5, 6].map(|hour| Holdings::new(&all, disks("a"), at(hour)).is_due(HOUR)), [false, true]);
    }

    #[test]
    fn only_a_recent_backup_or_a_live_writer_holds_up_the_next() {
        let is_due = |stored, hour| Holdings::new(&[stored], disks("a"), at(hour)).is_due(2 * HOUR);
        let unfinished = |hour| Stored { manifest: None, is_unfinished: true, ..backup(hour, "", 0) };
        assert_eq!(
            [1, 6, 7].map(|hour| is_due(backup(5, "a", Manifest::COMPLETE), hour)),
            [true, false, true]
        );
        assert_eq!([1, 5, 6].map(|hour| is_due(unfinished(5), hour)), [true, false, true]);
        assert_eq!(expired(&[unfinished(1), unfinished(20)], "a", 1), ["1"]);
    }
}
