//! Lists the changes of one key, by replaying its keyspace.

use futures_util::future::BoxFuture;
use node::Summary;
use recovery_core::archive::index::Place;
use recovery_core::archive::{Moment, Reader};
use state_machine::Content;
use types::{Batch, ColdSort, Wire};

use crate::replay::failed;
use crate::{Error, Replayer};

impl Replayer {
    /// Every change of `key` in a keyspace after the wall-clock time `since_ms`, in order.
    ///
    /// # Errors
    /// A file is missing or damaged, or the keyspace has no log.
    pub fn changes_of<'a>(
        &'a self,
        keyspace: &'a str,
        key: &'a [u8],
        since_ms: Option<i64>,
    ) -> BoxFuture<'a, Result<Vec<Summary>, Error>> {
        Box::pin(async move {
            let (index, location) = (&self.index, self.timeline.location());
            let start_ms = index.start_ms.ok_or_else(|| Error::NoMoment(location.clone()))?;
            let groups: Vec<_> = index
                .streams
                .iter()
                .filter(|(_, it)| it.keyspace == keyspace)
                .map(|(group, _)| *group)
                .collect();
            if groups.is_empty() {
                return Err(Error::NoSuchKeyspace {
                    location,
                    name: keyspace.to_owned(),
                    wall_ms: index.wall_ms(index.end_ms),
                });
            }
            let since_ms = match since_ms.map(|wall_ms| (wall_ms, index.readings(wall_ms))) {
                Some((_, readings)) if !readings.is_empty() => readings[0].time_ms,
                Some((wall_ms, _)) if wall_ms > index.wall_ms(index.end_ms) => index.end_ms,
                _ => start_ms,
            };
            let key = key.to_vec();
            self.with_reader(move |reader, replayer| {
                let since =
                    reader.moment_at(replayer, since_ms)?.map_err(|_| replayer.unreachable(since_ms))?;
                let mut changes = Vec::new();
                for group in groups {
                    replayer.trace(reader, &since, group, &key, &mut changes)?;
                }
                changes.cold_sort_by_key(|change| change.time);
                Ok(changes)
            })
            .await
        })
    }

    fn trace(
        &mut self,
        reader: &mut Reader,
        since: &Moment,
        group: u64,
        key: &[u8],
        changes: &mut Vec<Summary>,
    ) -> Result<(), Error> {
        let stream = self.stream(group)?.clone();
        let from = since.positions.get(&group).map(|position| position.place);
        if from.is_none() && stream.ended_ms.is_some_and(|ended_ms| ended_ms <= since.time_ms) {
            return Ok(());
        }
        let whole = Moment { last_segment: u64::MAX, ..since.clone() };
        for lineage in from.map_or(0, |from| from.lineage)..=stream.lineage {
            let first = stream.bases.iter().find(|base| base.lineage == lineage).map(|base| base.slot);
            let Some(slot) = from.filter(|from| from.lineage == lineage).map(|from| from.slot).or(first)
            else {
                continue;
            };
            let place = Place { group, lineage, slot };
            let mut shard = self.shard_at(reader, &whole, place)?;
            let replay = &mut shard.replay;
            let route =
                self.route_after(reader, place, (lineage == stream.lineage).then_some(stream.slot))?;
            let fed = self.feed(&route, &stream.keyspace, |entries| {
                for entry in entries {
                    let found = replay.trace(key, entry).map_err(|error| failed(&stream.keyspace, error))?;
                    let Content::Commands(payload) = &entry.1 else { continue };
                    let time = || Batch::from_bytes(payload.clone()).unwrap_or_default().wall;
                    let slot = replay.machine().applied();
                    changes.extend(found.into_iter().map(|change| Summary { slot, time: time(), ..change }));
                }
                Ok(())
            })?;
            fed.map_err(|_| self.unreachable(self.index.end_ms))?;
        }
        Ok(())
    }
}
