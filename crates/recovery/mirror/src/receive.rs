//! Moves the source's checkpoints, entries and cuts into the relay log.

use std::hash::Hasher;

use bytes::Bytes;
use futures_util::TryStreamExt;
use keyspaces::GroupId;
use recovery_core::mirror::{Moment, Part};
use replica_reader::Cut;
use state_machine::mirror::Action;
use timeline::time::now_ms;
use types::sync::lock;
use types::{Fingerprinter, Slot};

use crate::conform::{self, Keyspaces};
use crate::driver::Session;
use crate::error::{Error, Refusal};
use crate::parts::{default_shard, rings_of, shards_of};
use crate::protocol::{Fetch, Fetched, Run};
use crate::relay::{Appender, Head, Item, Kind, PIECE_BYTES, Position, Ring};
use crate::source::{Base, Source};
use crate::{RETRY_DELAY, Result};

/// One step holds a shard of the mirror for about as long as this many bytes of entries take to apply.
const STEP_BYTES: usize = 512 << 10;
/// One write of the relay log.
const FLUSH_BYTES: usize = 2 << 20;
/// The first copy is applied as it comes, so the relay log need not hold more than this of it.
const FIRST_COPY_BYTES_AHEAD: u64 = 32 << 20;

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

    /// Returns once the relay log ends with a cut that was taken after this call.
    pub(crate) async fn receive_cut(&self, source: &Source) -> Result<()> {
        let mut turn = self.turn().await?;
        let mut unfinished = None;
        let mut own_ms = 0;
        loop {
            if unfinished.is_none() {
                own_ms = now_ms();
            }
            let Fetched { cut, version, runs, lost } =
                source.fetch(&Fetch { cut: unfinished.take(), ..turn.request() }).await?;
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
                for run in runs {
                    turn.push_run(run).await?;
                }
            }
            if let Some(part) = shards.iter().find(|part| turn.position(GroupId(part.id)).is_none()) {
                if lost.contains(&GroupId(part.id)) {
                    tracing::warn!(shard = %part.shard, "the source no longer has the next entries, so the mirror copies the shard again");
                }
                turn.copy_shard(source, &cut, part).await?;
            } else if let Some(ring) = turn.appender.head.rings.iter().position(|ring| !ring.is_copied) {
                turn.copy_ring(source, ring).await?;
            } else if turn.has_reached(&cut) {
                let own_ms = if matches!(source, Source::Live(_)) { own_ms } else { cut.time_ms };
                if turn.appender.head.moment.is_none_or(|last| last.own_ms != own_ms) {
                    turn.appender.push_cut(Moment { source_ms: cut.time_ms, own_ms });
                }
                return turn.flush().await;
            } else {
                unfinished = Some(cut);
            }
            turn.flush().await?;
        }
    }
}

impl Turn<'_> {
    pub(crate) fn position(&self, group: GroupId) -> Option<&Position> {
        self.appender.head.positions.iter().find(|position| position.cursor.group == group)
    }

    fn has_reached(&self, cut: &Cut) -> bool {
        cut.points
            .iter()
            .all(|point| self.position(point.group).is_none_or(|position| position.cursor.slot == point.slot))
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
        if item.body.len() > PIECE_BYTES && self.session.mirror.is_upgraded() {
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
        if self.appender.pending_bytes() < FLUSH_BYTES {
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
            if bytes < STEP_BYTES && cursor.slot != last && compared != Some(cursor.slot) {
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
        let mut pages = source.pages(self.session, &ring).await?;
        while let Some(body) = pages.try_next().await? {
            self.push(Item { kind: Kind::Page, shard: ring.shard.clone(), body }).await?;
            self.flush_if_large().await?;
        }
        self.appender.head.rings[index].is_copied = true;
        Ok(())
    }
}

pub(crate) fn hash_of(bytes: &Bytes) -> u64 {
    let mut hasher = Fingerprinter::default();
    hasher.write(bytes);
    hasher.finish()
}
