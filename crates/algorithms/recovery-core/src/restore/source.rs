//! Whether the chosen timeline or backup has the moment that the operator means.
//!
//! ```text
//!   first cluster    ●━━━━━━┯━━┫
//!   second cluster          ╰━━━━━━━━━━━━━┫     its settings still name the fork, and would lose all of this
//! ```
//!
//! A timeline's origin says which moment it was restored from. Scheduled backups have no origin, so a later cluster's backups are
//! assumed to come from a restore.

use crate::archive::{Cause, Holding, Holdings, Label, Origin, Parent};

/// A setting that keeps a restore from taking the destination's newest moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pin {
    /// The location names one timeline or backup.
    Name,
    /// A time.
    Time(Label),
    /// An age such as "10m ago", which names another time at each use.
    Age,
}

/// The newest history that is lost if `pin` is left over from an earlier restore. `chosen` is what the pin leads to.
pub fn lost_by_repeat<'a>(holdings: &'a Holdings, chosen: &Holding, pin: Pin) -> Option<&'a Holding> {
    let all = || holdings.all().iter().filter(|it| it.start_ms().is_some() && !it.is_empty_successor);
    // `chosen` may be from a listing of its own, in which clusters have other labels.
    let writer = |holding: &Holding| holding.head().map(|head| head.writer.clone());
    let chosen = holdings
        .all()
        .iter()
        .find(|it| it.name == chosen.name && writer(it) == writer(chosen))
        .unwrap_or(chosen);
    let has_used_pin = |holding: &&Holding| match (holding.origin(), pin) {
        (Some(origin @ Origin { cause: Cause::Restored, parent: Some(parent), .. }), _) => {
            is_by_pin(origin, parent, chosen, pin)
        }
        (Some(_), _) => false,
        (None, Pin::Age) => all().any(|earlier| succeeds(holding, earlier)),
        (None, _) => succeeds(holding, chosen),
    };
    let clusters: Vec<_> = all().filter(has_used_pin).map(|holding| &holding.cluster).collect();
    // A drill that production has outlived holds nothing that would be missed.
    let has_more = |it: &Holding| {
        it.end_ms() > chosen.end_ms()
            || chosen.is_followed_by(it)
            || (it.name == chosen.name && it.head().is_some())
    };
    let is_repeat = all().any(|it| clusters.contains(&&it.cluster) && has_more(it));
    all().rfind(|it| is_repeat && has_more(it))
}

/// If a backup was chosen for a time only because the archive lacks that time, the timeline that should have had it.
pub fn lacking_timeline<'a>(holdings: &'a Holdings, chosen: &Holding, wall_ms: i64) -> Option<&'a Holding> {
    let is_later = |it: &Holding| it.head().is_some() && !it.is_empty_successor && chosen.is_followed_by(it);
    holdings.all().iter().rfind(|it| chosen.head().is_none() && it.begun_ms <= wall_ms && is_later(it))
}

/// Whether to wait for a time of the last few seconds, which a running cluster is about to store.
pub fn is_on_its_way(chosen: &Holding, wall_ms: i64, now_ms: i64, waited_ms: i64) -> bool {
    let end_ms = chosen.end_ms();
    chosen
        .index()
        .is_some_and(|index| end_ms < wall_ms && waited_ms.max(now_ms - end_ms) < 2 * index.interval_ms)
}

/// The complete backup of the same cluster that is next if the backup `chosen` is damaged.
pub fn older_backup<'a>(holdings: &'a Holdings, chosen: &Holding) -> Option<&'a Holding> {
    let backups = || holdings.all().iter().filter(|it| it.head().is_none());
    let chosen = backups().find(|it| it.name == chosen.name)?;
    backups().rfind(|it| it.is_complete() && it.cluster == chosen.cluster && it.end_ms() < chosen.end_ms())
}

fn succeeds(later: &Holding, earlier: &Holding) -> bool {
    later.cluster != earlier.cluster && earlier.is_followed_by(later)
}

/// Whether the restore of `origin` took what `pin` gives. For an age that is any moment but its parent's last.
fn is_by_pin(origin: &Origin, parent: &Parent, chosen: &Holding, pin: Pin) -> bool {
    match (pin, chosen.index()) {
        (Pin::Age, _) => {
            let seen = origin.seen.iter().find(|(address, _)| address.starts_with(&parent.name));
            seen.is_none_or(|(_, end_ms)| parent.until_ms < Some(*end_ms))
        }
        _ if parent.name != chosen.name => false,
        (_, None) => true,
        (Pin::Name, Some(index)) => parent.until_ms == Some(index.end_ms),
        (Pin::Time(label), Some(index)) => {
            index.readings(label.wall_ms).iter().any(|it| parent.until_ms == Some(it.time_ms))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::archive::index::Stream;
    use crate::archive::{Backup, Head, Index, WriterId};

    const MINUTE: i64 = 60_000;

    #[test]
    fn a_setting_that_has_founded_a_cluster_is_not_used_again() {
        let first = timeline("a", 0, 50, None);
        let from_past = [first.clone(), timeline("b", 60, 90, Some((20, 50)))];
        assert_eq!(lost(&from_past, 0, at(20)), "b");
        assert_eq!(lost(&from_past, 1, Pin::Age), "b");
        for (chosen, pin) in [(0, at(21)), (1, at(70)), (0, Pin::Name), (1, Pin::Name)] {
            assert_eq!(lost(&from_past, chosen, pin), "", "{pin:?}");
        }
        let from_end = [first, timeline("b", 60, 90, Some((50, 50))), timeline("c", 95, 99, None)];
        assert_eq!(lost(&from_end, 0, Pin::Name), "c");
        assert_eq!(lost(&from_end, 0, at(20)), "");
        assert_eq!(lost(&from_end, 1, Pin::Age), "");
    }

    #[test]
    fn a_drill_can_be_repeated_while_production_goes_on() {
        let all = [timeline("a", 0, 90, None), timeline("b", 30, 40, Some((20, 30)))];
        assert_eq!([at(20), Pin::Age, Pin::Name].map(|pin| lost(&all, 0, pin)), ["", "", ""]);
    }

    #[test]
    fn a_successor_that_nobody_has_promoted_is_not_lost_either() {
        let mut all = [backup("a1", 10), backup("b1", 30)];
        all[1].is_drill = true;
        assert_eq!(lost(&all, 0, Pin::Name), "b1");
    }

    #[test]
    fn a_later_clusters_backups_count_as_restored() {
        let all = [backup("a1", 10), backup("a2", 20), backup("b1", 30), backup("b2", 40)];
        assert_eq!(lost(&all[..2], 0, at(15)), "");
        assert_eq!([at(15), Pin::Name].map(|pin| lost(&all, 0, pin)), ["b2", "b2"]);
        assert_eq!([at(35), Pin::Name, Pin::Age].map(|pin| lost(&all, 2, pin)), ["", "", "b2"]);
        let holdings = Holdings::new(all.to_vec());
        assert_eq!(all.map(|it| name(older_backup(&holdings, &it))), ["", "a1", "", "b1"]);
    }

    #[test]
    fn an_old_backup_does_not_stand_in_for_a_moment_that_has_expired() {
        let mut expired = timeline("a", 60, 90, None);
        expired.begun_ms = 20 * MINUTE;
        let holdings = Holdings::new(vec![backup("a1", 10), expired]);
        let lacking = |minute: i64| name(lacking_timeline(&holdings, &holdings.all()[0], minute * MINUTE));
        assert_eq!([15, 50].map(lacking), ["", "a"]);
    }

    fn lost(all: &[Holding], chosen: usize, pin: Pin) -> String {
        name(lost_by_repeat(&Holdings::new(all.to_vec()), &all[chosen], pin))
    }

    fn name(holding: Option<&Holding>) -> String {
        holding.map(Holding::address).unwrap_or_default()
    }

    fn at(minute: i64) -> Pin {
        Pin::Time(Label::at(minute * MINUTE))
    }

    /// `restored` has the minute of timeline `a` that it was restored from, and where `a` ended then.
    fn timeline(name: &str, start: i64, end: i64, restored: Option<(i64, i64)>) -> Holding {
        let origin = Origin {
            cause: restored.map_or(Cause::New, |_| Cause::Restored),
            parent: restored.map(|(until, _)| Parent {
                name: "a".into(),
                writer: None,
                until_ms: Some(until * MINUTE),
            }),
            wall_ms: start * MINUTE,
            seen: restored.iter().map(|(_, end)| ("a".to_owned(), end * MINUTE)).collect(),
        };
        let index = Index {
            disks: vec![name.to_owned()],
            start_ms: Some(start * MINUTE),
            end_ms: end * MINUTE,
            streams: [(0, Stream { keys: 1, ..Stream::default() })].into(),
            origin: Some(origin),
            ..Index::default()
        };
        let head = Head {
            writer: WriterId::parse("0000000001.00000000").unwrap(),
            index: index.into(),
            is_rebuilt: false,
        };
        Holding::of_timeline(name, start * MINUTE, vec![head]).next().unwrap()
    }

    /// The first letter of its name is its cluster.
    fn backup(name: &str, minute: i64) -> Holding {
        let disks = vec![name[..1].to_owned()];
        let backup =
            Backup { moment_ms: Some(minute * MINUTE), is_complete: true, disks, ..Backup::default() };
        Holding::of_backup(name, minute * MINUTE, backup)
    }
}
