//! Counts and digests of running replicas, which the index keeps for events, revisions and verifications.

use std::collections::BTreeMap;

use super::Writer;
use crate::archive::index::{Revision, StateDigest, Stream};
use crate::archive::millis;

/// What a replica has said of its state.
#[derive(Clone, Debug)]
pub struct Measured<T> {
    /// Its group.
    pub group: u64,
    /// The last slot that it had applied.
    pub slot: u64,
    /// What it has said.
    pub value: T,
}

/// The size of a replica's state.
#[derive(Clone, Copy, Debug)]
pub struct Count {
    /// As [`Stream::keys`].
    pub keys: u64,
    /// As [`Stream::size_bytes`].
    pub size_bytes: u64,
    /// Its revision or zxid, if its model has one.
    pub revision: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct Measurements {
    pub(super) counts: Series<Count>,
    pub(super) digests: Series<String>,
    /// Where each stream stood when its last count was asked for.
    counted: BTreeMap<u64, Asked>,
}

/// Where a stream stood when its replica was asked.
#[derive(Clone, Copy, Debug)]
struct Asked {
    lineage: u32,
    slot: u64,
    time_ms: i64,
}

/// A replica may be ahead of the archive, so its answer waits until the entries up to its slot are recorded.
#[derive(Debug)]
pub(super) struct Series<T> {
    asked: BTreeMap<u64, Asked>,
    waiting: BTreeMap<u64, (Asked, Measured<T>)>,
}

impl<T> Default for Series<T> {
    fn default() -> Series<T> {
        Series { asked: BTreeMap::new(), waiting: BTreeMap::new() }
    }
}

impl<T> Series<T> {
    pub(super) fn receive(&mut self, answers: Vec<Measured<T>>) {
        for answer in answers {
            self.waiting
                .extend(self.asked.remove(&answer.group).map(|asked| (answer.group, (asked, answer))));
        }
    }

    /// Returns each group with the least slot that its replica must have applied.
    fn ask<'a>(&mut self, due: impl Iterator<Item = (u64, &'a Stream)>, time_ms: i64) -> Vec<(u64, u64)> {
        let due = due.filter(|(group, stream)| stream.broken.is_none() && !self.waiting.contains_key(group));
        self.asked =
            due.map(|(group, it)| (group, Asked { lineage: it.lineage, slot: it.slot, time_ms })).collect();
        self.asked.iter().map(|(group, asked)| (*group, asked.slot)).collect()
    }

    fn take_ready(&mut self, streams: &BTreeMap<u64, Stream>) -> Vec<(Asked, Measured<T>)> {
        let is_current = |group: &u64, asked: &Asked| {
            streams.get(group).is_some_and(|it| it.lineage == asked.lineage && it.ended_ms.is_none())
        };
        self.waiting.retain(|group, (asked, _)| is_current(group, asked));
        let (ready, waiting): (BTreeMap<_, _>, _) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(group, (_, it))| it.slot <= streams[group].slot);
        self.waiting = waiting;
        ready.into_values().collect()
    }
}

impl Writer {
    pub(super) fn ask_for_counts(&mut self) -> Vec<(u64, u64)> {
        let (index, Measurements { counts, counted, .. }) = (&self.recorder.index, &mut self.measurements);
        counted.retain(|group, _| index.streams.contains_key(group));
        let has_changed =
            |(group, stream): &(u64, &Stream)| counted.get(group).is_none_or(|last| last.slot != stream.slot);
        counts.ask(index.live_streams().filter(has_changed), index.end_ms)
    }

    pub(super) fn ask_for_digests(&mut self) -> Vec<(u64, u64)> {
        let index = &self.recorder.index;
        let age_max_ms = millis(self.settings.base_interval.min(self.settings.verify_interval / 2));
        let is_due = |(_, stream): &(u64, &Stream)| {
            let is_old =
                |it: &StateDigest| it.slot < stream.slot && index.end_ms - it.moment_ms >= age_max_ms;
            stream
                .base()
                .is_some_and(|base| base.ready_ms.is_some() && base.digest.as_ref().is_none_or(is_old))
        };
        self.measurements.digests.ask(index.live_streams().filter(is_due), index.end_ms)
    }

    pub(super) fn record_measurements(&mut self) {
        for (asked, Measured { group, slot, value }) in
            self.measurements.counts.take_ready(&self.recorder.index.streams)
        {
            let last = self.measurements.counted.insert(group, asked);
            let Some(stream) = self.recorder.index.streams.get_mut(&group) else { continue };
            stream.has_uncounted_entries = slot < stream.slot;
            stream.size_bytes = value.size_bytes;
            stream.revision =
                value.revision.map(|value| Revision { value, slot: asked.slot, time_ms: asked.time_ms });
            // Until this is stored, a restore cannot tell the cluster from an empty one.
            self.recorder.is_urgent |= stream.keys == 0 && value.keys > 0 && last.is_none();
            self.recorder.set_keys(group, value.keys, last.map(|last| (last.slot, last.time_ms)));
        }
        for (asked, Measured { group, slot, value }) in
            self.measurements.digests.take_ready(&self.recorder.index.streams)
        {
            let bases =
                self.recorder.index.streams.get_mut(&group).into_iter().flat_map(|stream| &mut stream.bases);
            if let Some(base) = bases.rev().find(|base| base.lineage == asked.lineage && base.slot <= slot) {
                base.digest = Some(StateDigest { slot, value, moment_ms: asked.time_ms });
            }
        }
    }
}
