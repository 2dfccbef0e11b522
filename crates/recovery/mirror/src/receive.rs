//! Moves the source's checkpoints, entries and cuts into the relay log.

use std::hash::Hasher;

use bytes::Bytes;
use futures_util::future::try_join;
use futures_util::{FutureExt, TryStreamExt};
use keyspaces::GroupId;
use recovery_core::mirror::{Moment, Part};
use replica_reader::Cut;
use sim_hooks::{knob, reached};
use state_machine::mirror::Action;
use timeline::time::now_ms;
use types::sync::lock;
use types::{Fingerprinter, Slot, assert_invariant};

use crate::conform::{self, Keyspaces};
use crate::driver::Session;
use crate::error::{Error, Refusal};
use crate::parts::{default_shard, rings_of, shards_of};
use crate::protocol::{Cursor, Fetch, Fetched, Run};
use crate::relay::{Appender, Head, Item, Kind, PIECE_BYTES, Position, ReceivedCopy, Ring};
use crate::source::{Base, Pass, Source};
use crate::{RETRY_DELAY, Result};

knob! {
    /// One step holds a shard of the mirror for about as long as this many bytes of entries take to apply.
    const STEP_BYTES: usize = 512 << 10, simulated: 1 << 10..=16 << 10;
    /// One write of the relay log.
    const FLUSH_BYTES: usize = 2 << 20, simulated: 2 << 10..=64 << 10;
}
/// The first copy is applied as it comes, so the relay log need not hold more than this of it.
const FIRST_COPY_BYTES_AHEAD: u64 = 32 << 20;
/// A larger answer is stored before the next one is fetched, so that two very large entries are never in memory together.
const OVERLAPPED_BYTES_MAX: usize = 16 << 20;

/// The session's turn to append. If it is dropped with rows that are not stored, the next turn starts from what is.
pub(crate) struct Turn<'a> {
    session: &'a Session,
    _guard: tokio::sync::MutexGuard<'a, ()>,
    pub(crate) appender: Appender,
}

impl Session {
    pub(crate) async fn turn(&self) -> Result<Turn<'_>> {
        let guard = self.appending.lock().await;
        Ok(Turn { session: self, _guard: guard, appender: self.relay.appender(self.role.relay).await? })
    }

    /// Returns once the relay log ends with a cut that was taken after this call. If the entries up to that cut take several answers,
    /// `on_progress` is called after each but the last is stored.
    pub(crate) async fn receive_cut(&self, source: &Source, on_progress: &(dyn Fn() + Sync)) -> Result<()> {
        let mut turn = self.turn().await?;
        let mut next_answer = None;
        let mut own_ms = 0;
        loop {
            let Fetched { cut, version, mut runs, lost } = match next_answer.take() {
                Some(answer) => answer,
                None => {
                    own_ms = now_ms();
                    source.fetch(&turn.request()).await?
                }
            };
            if version > self.mirror.keyspaces().default_store().version() {
                return Err(Refusal::NewerSource(version).into());
            }
            let shards = shards_of(&cut.catalog);
            let is_kept = |it: &Position| {
                shards.contains(&Part { shard: it.shard.clone(), id: it.cursor.group.0 })
                    && !lost.contains(&it.cursor.group)
            };
            turn.appender.head.positions.retain(is_kept);
            // Group 0 is copied first, so that no other data is ever served under this cluster's own users.
            if turn.position(GroupId(0)).is_some() {
                turn.push_keyspaces(&cut);
            } else {
                runs.clear();
            }
            let uncopied_shard = shards.iter().find(|part| turn.position(GroupId(part.id)).is_none());
            let uncopied_ring = turn.appender.head.rings.iter().position(|ring| !ring.is_copied);
            if uncopied_shard.is_none()
                && uncopied_ring.is_none()
                && let Some(request) = request_for_rest(turn.request(), &runs, &cut)
            {
                reached!("a cut takes a mirror several answers");
                let size_bytes = runs.iter().map(Run::size_bytes).sum();
                let store = async {
                    turn.push_runs(runs).await?;
                    turn.flush().await.inspect(|()| on_progress())
                };
                next_answer = Some(store_and_fetch(size_bytes, store, source.fetch(&request)).await?);
                continue;
            }
            turn.push_runs(runs).await?;
            if let Some(part) = uncopied_shard {
                if lost.contains(&GroupId(part.id)) {
                    reached!("a mirror copies a shard again, since its source has compacted the log");
                    tracing::warn!(shard = %part.shard, "the source no longer has the next entries, so the mirror copies the shard again");
                }
                turn.copy_shard(source, &cut, part).await?;
            } else if let Some(ring) = uncopied_ring {
                turn.copy_ring(source, ring).await?;
            } else {
                check_whole(&turn.appender.head, &cut);
                let own_ms = if matches!(source, Source::Live(_)) { own_ms } else { cut.time_ms };
                // An archive that has ended repeats its last cut, and the pages of its last copies arrive after that.
                let Head { moment, sequence, .. } = turn.appender.head;
                if moment.is_none_or(|last| last.own_ms != own_ms) || self.relay.awaits_cut(sequence)? {
                    turn.appender.push_cut(Moment { source_ms: cut.time_ms, own_ms });
                }
                return turn.flush().await;
            }
            turn.flush().await?;
        }
    }
}

impl Turn<'_> {
    pub(crate) fn position(&self, group: GroupId) -> Option<&Position> {
        self.appender.head.positions.iter().find(|position| position.cursor.group == group)
    }

    fn request(&self) -> Fetch {
        let head = &self.appender.head;
        let role = &self.session.role;
        let cursors = head.positions.iter().map(|position| position.cursor).collect();
        let lag_ms = head.moment.map(|moment| (now_ms() - moment.own_ms).max(0).cast_unsigned());
        Fetch { mirror: role.cluster, timeline: role.timeline, cursors, cut: None, lag_ms }
    }

    /// Appends `item`. It may flush, so the head must describe the items before it.
    pub(crate) async fn push(&mut self, item: Item) -> Result<()> {
        if item.body.len() > PIECE_BYTES.get() {
            reached!("an item of the relay log is stored in pieces");
            return self.session.relay.push_in_pieces(&mut self.appender, item).await;
        }
        self.appender.push(&item);
        Ok(())
    }

    pub(crate) async fn flush(&mut self) -> Result<()> {
        self.session.relay.flush(&mut self.appender).await?;
        self.session.has_received.notify_one();
        Ok(())
    }

    async fn flush_if_large(&mut self) -> Result<()> {
        if self.appender.pending_bytes() < FLUSH_BYTES.get() {
            return Ok(());
        }
        self.flush().await?;
        let Head { moment, bytes, .. } = self.appender.head;
        while moment.is_none()
            && bytes - self.session.relay.progress()?.value.bytes() > FIRST_COPY_BYTES_AHEAD
        {
            tokio::time::sleep(RETRY_DELAY / 10).await;
        }
        Ok(())
    }

    fn push_keyspaces(&mut self, cut: &Cut) {
        let head = &mut self.appender.head;
        let hash = hash_of(&conform::definitions(&cut.catalog));
        if std::mem::replace(&mut head.keyspaces, hash) == hash {
            return;
        }
        let known = std::mem::take(&mut head.rings);
        let mut emptied = Vec::new();
        for part in rings_of(&cut.catalog) {
            let known = known.iter().find(|ring| ring.part == part).cloned();
            emptied.extend(known.is_none().then(|| part.shard.keyspace.clone()));
            head.rings.push(known.unwrap_or(Ring { part, is_copied: false }));
        }
        self.appender.push(&Item::new(
            Kind::Keyspaces,
            &default_shard(),
            &Keyspaces { catalog: cut.catalog.clone(), emptied },
        ));
    }

    async fn push_runs(&mut self, runs: Vec<Run>) -> Result<()> {
        for run in runs {
            self.push_run(run).await?;
        }
        Ok(())
    }

    /// A step ends where digests are to be compared.
    async fn push_run(&mut self, Run { group, payloads, fingerprint }: Run) -> Result<()> {
        let Some(index) =
            self.appender.head.positions.iter().position(|position| position.cursor.group == group)
        else {
            return Ok(());
        };
        let Position { shard, mut cursor } = self.appender.head.positions[index].clone();
        let compared = lock(&self.session.wanted_digests).get(&shard).map(|wanted| wanted.slot);
        let last = cursor.slot.plus(payloads.len() as u64);
        // A running source's fingerprint fits only the run's last entry. An archive's is its lineage, which fits them all.
        let inner_fingerprint = cursor.fingerprint.filter(|_| !self.session.role.has_live_peer());
        let mut step = Vec::new();
        let mut bytes = 0;
        for payload in payloads {
            cursor.slot = cursor.slot.next();
            bytes += payload.len();
            step.push(payload);
            if bytes < STEP_BYTES.get() && cursor.slot != last && compared != Some(cursor.slot) {
                continue;
            }
            let first = Slot(cursor.slot.0 + 1 - step.len() as u64);
            let item = Item::new(Kind::Step, &shard, &Action::Entries(first, std::mem::take(&mut step)));
            self.push(item).await?;
            if compared == Some(cursor.slot) {
                self.appender.push(&Item::new(Kind::Digest, &shard, &cursor.slot));
            }
            bytes = 0;
            cursor.fingerprint = if cursor.slot == last { fingerprint } else { inner_fingerprint };
            self.appender.head.positions[index].cursor = cursor;
            self.flush_if_large().await?;
        }
        Ok(())
    }

    /// The shard gets its position with the last chunk, so a copy that breaks off begins again.
    async fn copy_shard(&mut self, source: &Source, cut: &Cut, Part { shard, id }: &Part) -> Result<()> {
        let point = cut
            .points
            .iter()
            .find(|point| point.group.0 == *id)
            .ok_or_else(|| Error::IncompleteCut(shard.clone()))?;
        let Base { cursor, chunks } = source.base(self.request(), point.group, point.slot).await?;
        lock(&self.session.wanted_digests).remove(shard);
        self.appender.push(&Item::new(
            Kind::Step,
            shard,
            &if chunks.is_some() { Action::Clear } else { Action::ClearAndFollow },
        ));
        if let Some(mut chunks) = chunks {
            while let Some(chunk) = chunks.try_next().await? {
                let item = Item::new(Kind::Step, shard, &Action::Load(chunk));
                self.push(item).await?;
                self.flush_if_large().await?;
            }
        }
        self.appender.head.positions.push(Position { shard: shard.clone(), cursor });
        tracing::info!(%shard, slot = cursor.slot.0, "the mirror has received a copy of a shard");
        Ok(())
    }

    async fn copy_ring(&mut self, source: &Source, index: usize) -> Result<()> {
        let ring = self.appender.head.rings[index].part.clone();
        let Pass { mut pages, copy_ms } = source.pass(self.session, &ring).await?;
        if let Some(time_ms) = copy_ms {
            self.begin_copy(&ring, time_ms).await?;
        }
        while let Some(body) = pages.try_next().await? {
            self.push(Item { kind: Kind::Page, shard: ring.shard.clone(), body }).await?;
            self.flush_if_large().await?;
        }
        self.appender.head.rings[index].is_copied = true;
        if let Some(time_ms) = copy_ms {
            self.finish_copy(&ring, time_ms).await?;
        }
        Ok(())
    }

    /// Comes before the first page of an archive's copy. It refuses an older copy than the last, whose pages would delete the later keys.
    pub(crate) async fn begin_copy(&mut self, ring: &Part, time_ms: i64) -> Result<()> {
        let relay = &self.session.relay;
        let received = relay.received_copies(self.appender.head.relay)?;
        if received.iter().any(|it| it.ring == ring.id && it.time_ms > time_ms) {
            return Err(Error::OlderCopy { keyspace: ring.shard.keyspace.clone() });
        }
        relay.store_copy(&mut self.appender, ReceivedCopy { ring: ring.id, time_ms, is_whole: false }).await
    }

    pub(crate) async fn finish_copy(&mut self, ring: &Part, time_ms: i64) -> Result<()> {
        let copy = ReceivedCopy { ring: ring.id, time_ms, is_whole: true };
        self.session.relay.store_copy(&mut self.appender, copy).await
    }
}

/// A cut is stored only once the relay log has each shard up to exactly that cut, and a copy of each ring.
fn check_whole(head: &Head, cut: &Cut) {
    for Part { shard, id } in shards_of(&cut.catalog) {
        let position = head.positions.iter().find(|position| position.cursor.group.0 == id);
        let received = position.map(|position| position.cursor.slot);
        // An archive's cut leaves out a shard that had no leader.
        let wanted = cut.points.iter().find(|point| point.group.0 == id).map(|point| point.slot);
        let is_whole = received.is_some() && (wanted.is_none() || received == wanted);
        assert_invariant!(is_whole, WholeCutsOnly, "shard {shard} is at {received:?} in a cut at {wanted:?}");
    }
    let uncopied = head.rings.iter().find(|ring| !ring.is_copied).map(|ring| &ring.part);
    assert_invariant!(uncopied.is_none(), WholeCutsOnly, "a cut is stored before the copy of {uncopied:?}");
}

/// Moves the cursors of `request` past `runs`, and aims it at `cut`. `None` if the runs reach that cut.
fn request_for_rest(mut request: Fetch, runs: &[Run], cut: &Cut) -> Option<Fetch> {
    for run in runs.iter().filter(|run| !run.payloads.is_empty()) {
        if let Some(cursor) = request.cursors.iter_mut().find(|cursor| cursor.group == run.group) {
            cursor.slot = cursor.slot.plus(run.payloads.len() as u64);
            cursor.fingerprint = run.fingerprint;
        }
    }
    let misses_cut =
        |cursor: &Cursor| cut.points.iter().any(|it| it.group == cursor.group && it.slot != cursor.slot);
    let is_unfinished = request.cursors.iter().any(misses_cut);
    is_unfinished.then(|| Fetch { cut: Some(cut.clone()), ..request })
}

/// Stores an answer of `size_bytes`, and keeps the link busy with the next one meanwhile. A failed fetch does not interrupt the store.
async fn store_and_fetch<T>(
    size_bytes: usize,
    store: impl Future<Output = Result<()>>,
    fetch: impl Future<Output = Result<T>>,
) -> Result<T> {
    if size_bytes > OVERLAPPED_BYTES_MAX {
        store.await?;
        return fetch.await;
    }
    let (fetched, ()) = try_join(fetch.map(Ok), store).await?;
    fetched
}

pub(crate) fn hash_of(bytes: &Bytes) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write(bytes);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::{pending, ready};
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use keyspaces::Catalog;
    use replica_reader::Point;
    use types::NodeId;

    use super::*;

    #[test]
    fn the_next_request_begins_after_the_entries_that_have_arrived() {
        let groups = [GroupId(0), GroupId(1)];
        let points = groups.map(|group| Point { group, slot: Slot(9), leader: NodeId(1) }).into();
        let cut = Cut { time_ms: 0, catalog: Catalog::default(), points };
        let cursors_after = |counts: [usize; 2]| {
            let cursors = groups.map(|group| Cursor { group, slot: Slot(5), fingerprint: Some(1) }).into();
            let request = Fetch { mirror: 1, timeline: 1, cursors, cut: None, lag_ms: None };
            let runs = [0, 1].map(|index: usize| Run {
                group: groups[index],
                payloads: vec![Bytes::new(); counts[index]],
                fingerprint: Some(2),
            });
            let rest = request_for_rest(request, &runs, &cut)?;
            Some(Vec::from_iter(rest.cursors.iter().map(|it| (it.slot.0, it.fingerprint))))
        };
        assert_eq!(cursors_after([3, 0]), Some(vec![(8, Some(2)), (5, Some(1))]));
        assert_eq!(cursors_after([4, 3]), Some(vec![(9, Some(2)), (8, Some(2))]));
        assert_eq!(cursors_after([4, 4]), None);
    }

    #[test]
    fn a_cut_is_whole_only_if_each_shard_ends_exactly_at_it() {
        let points = vec![Point { group: GroupId(0), slot: Slot(9), leader: NodeId(1) }];
        let cut = Cut { time_ms: 0, catalog: Catalog::default(), points };
        for (slot, is_whole) in [(Some(9), true), (Some(8), false), (Some(10), false), (None, false)] {
            let cursor = slot.map(|slot| Cursor { group: GroupId(0), slot: Slot(slot), fingerprint: None });
            let positions = Vec::from_iter(cursor.map(|cursor| Position { shard: default_shard(), cursor }));
            let head = Head { positions, ..Head::default() };
            let checked = catch_unwind(AssertUnwindSafe(|| check_whole(&head, &cut)));
            assert_eq!(checked.is_ok(), is_whole, "{slot:?}");
        }
    }

    #[test]
    fn the_next_answer_is_fetched_during_a_store_unless_the_stored_one_is_very_large() {
        for (size_bytes, overlaps) in [(OVERLAPPED_BYTES_MAX, true), (OVERLAPPED_BYTES_MAX + 1, false)] {
            let has_fetched = Cell::new(false);
            let fetch = async { Ok(has_fetched.replace(true)) };
            assert!(store_and_fetch(size_bytes, pending(), fetch).now_or_never().is_none());
            assert_eq!(has_fetched.get(), overlaps);
        }
    }

    #[test]
    fn a_failed_store_ends_the_fetch_but_a_failed_fetch_waits_for_the_store() {
        let failed = || ready(Err(Error::RoleChanged));
        assert!(matches!(store_and_fetch::<()>(0, failed(), pending()).now_or_never(), Some(Err(_))));
        assert!(store_and_fetch(0, pending(), failed()).now_or_never().is_none());
    }
}
