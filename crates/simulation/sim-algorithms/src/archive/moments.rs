//! The one moment that a running cluster may get for a time, by the rules of `docs/reference/backups.md`.
//!
//! It is the last stored cut up to that time, in the cluster's timeline or in a parent up to the fork. A time in a gap gives the last
//! cut before the gap, and names the gap.

use recovery_core::archive::{Holdings, Index, Label, Moment, Own, WriterId};

use super::store::Timeline;
use super::succession::writer_at;

/// Whether the cluster's timeline, or a parent up to the fork, has the cut with which the index `promised` of `timeline` ends.
pub(super) fn is_in_ancestry(holdings: &Holdings, own: &Own, timeline: &str, promised: &Index) -> bool {
    let cut_ms = promised.end_ms;
    let mut name = own.timeline.as_str();
    let mut writers: &[WriterId] = &own.writers;
    let mut until_ms = Some(i64::MAX);
    loop {
        let mut indexes = holdings.all().iter().filter(|it| it.name == name).filter_map(|it| it.index());
        if name == timeline {
            let has_cut = |index: &Index| {
                index.handovers.iter().any(|it| writers.contains(&it.writer))
                    && writer_at(index, cut_ms) == writer_at(promised, cut_ms)
            };
            return until_ms.is_some_and(|until_ms| cut_ms <= until_ms) && indexes.any(has_cut);
        }
        let Some(parent) = indexes.find_map(|index| index.origin.as_ref()?.parent.as_ref()) else {
            return false;
        };
        name = &parent.name;
        writers = parent.writer.as_slice();
        until_ms = parent.until_ms;
    }
}

/// Whether `moment` is the last stored cut up to `label`, and names a gap exactly if `label` is in one. It reads every segment.
pub(super) fn is_last_cut(moment: &Moment, label: Label, index: &Index, timeline: &Timeline) -> bool {
    let mut gaps = index
        .gaps
        .iter()
        .filter(|gap| gap.keyspace.is_none())
        .filter_map(|gap| Some((gap.from_ms, gap.to_ms?)));
    let wanted_ms = if let Some(named) = &moment.gap {
        let around = gaps.find(|&(from_ms, to_ms)| {
            from_ms == named.from_ms
                && index.wall_ms(from_ms) < label.wall_ms
                && label.wall_ms < index.wall_ms(to_ms)
        });
        around.map(|(_, to_ms)| to_ms - 1)
    } else {
        let time_ms = moment.latest_ms;
        let is_in_gap = gaps.any(|(from_ms, to_ms)| from_ms < time_ms && time_ms < to_ms);
        (index.wall_ms(time_ms) == label.wall_ms && time_ms <= index.end_ms && !is_in_gap).then_some(time_ms)
    };
    let Some(wanted_ms) = wanted_ms else { return false };
    let pieces = index.pieces(0..u64::MAX);
    let cuts = pieces.iter().filter_map(|piece| timeline.segment(piece)).flat_map(|segment| &segment.cuts);
    cuts.map(|cut| cut.time_ms).filter(|time_ms| *time_ms <= wanted_ms).max() == Some(moment.time_ms)
}
