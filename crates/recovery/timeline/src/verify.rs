//! Proves a timeline: replays its bases and entries, and compares the states with the digests that running replicas have computed.
//!
//! A restore goes around damage where it can. A verification reports all that it meets.

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use recovery_core::archive::index::{Base, Place, Stream};
use recovery_core::archive::{FileName, Reader, When};

use crate::replay::{Shard, failed};
use crate::{Error, Replayer};

const PIECES_IN_FLIGHT: usize = 16;

/// How much to verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// What the newest moment needs.
    Newest,
    /// Every file of the window.
    Window,
}

/// What a verification has found sound.
#[derive(Clone, Copy, Debug, Default)]
pub struct Proof {
    /// The latest time of the timeline up to which every group has matched a digest. `None` if some group has none yet.
    pub proved_ms: Option<i64>,
    /// The bases that were loaded, and the copies of keyspaces without a log that were read.
    pub bases: u64,
    /// The entries that were replayed.
    pub entries: u64,
    /// The digests that matched.
    pub digests: u64,
}

impl Depth {
    /// The items to verify, of some that are oldest first.
    fn of<T>(self, items: &[T]) -> &[T] {
        if self == Depth::Window { items } else { &items[items.len().saturating_sub(1)..] }
    }

    fn includes(self, ended_ms: Option<i64>) -> bool {
        self == Depth::Window || ended_ms.is_none()
    }
}

impl Replayer {
    /// Replays one shard at a time.
    ///
    /// # Errors
    /// A file is missing or damaged, or a state differs from the cluster's.
    pub fn verify(&self, depth: Depth) -> BoxFuture<'_, Result<Proof, Error>> {
        Box::pin(async move {
            self.moment(&When::Newest, None).await?;
            if depth == Depth::Window {
                self.check_pieces().await?;
            }
            let mut proof = Proof { proved_ms: Some(self.index.end_ms), ..Proof::default() };
            for copied in self.index.copied.values().filter(|copied| depth.includes(copied.ended_ms)) {
                for copy in depth.of(&copied.copies) {
                    self.timeline.read_base(&copy.file).map_ok(drop).try_collect::<()>().await?;
                    proof.bases += 1;
                }
            }
            self.with_reader(move |reader, replayer| {
                let index = replayer.index.clone();
                for (group, stream) in
                    index.streams.iter().filter(|(_, stream)| depth.includes(stream.ended_ms))
                {
                    let proved_ms = replayer.verify_stream(reader, *group, stream, depth, &mut proof)?;
                    if stream.ended_ms.is_none() {
                        proof.proved_ms = proof.proved_ms.min(proved_ms);
                    }
                }
                Ok(proof)
            })
            .await
        })
    }

    /// Checks the header of every piece that is kept, and its copy of the index.
    async fn check_pieces(&self) -> Result<(), Error> {
        let (timeline, listing) = (self.timeline.clone(), self.timeline.listing().await?);
        let check = move |file: FileName| {
            let (timeline, size) = (timeline.clone(), listing.get(&file).copied().unwrap_or(0));
            async move { timeline.index_in(&file, size).await.map(drop) }
        };
        let files = self.index.pieces(0..u64::MAX).into_iter().map(FileName::Log);
        stream::iter(Vec::from_iter(files)).map(check).buffered(PIECES_IN_FLIGHT).boxed().try_collect().await
    }

    /// Returns the time up to which it is proved.
    fn verify_stream(
        &mut self,
        reader: &mut Reader,
        group: u64,
        stream: &Stream,
        depth: Depth,
        proof: &mut Proof,
    ) -> Result<Option<i64>, Error> {
        // Until a group was created, there is nothing of it to prove.
        let created_ms =
            stream.bases.first().filter(|base| base.file.is_none()).map(|base| base.taken_ms - 1);
        let mut proved_ms =
            created_ms.filter(|ms| self.index.start_ms.is_some_and(|start_ms| start_ms <= *ms));
        let bases = depth.of(&stream.bases);
        for (position, base) in bases.iter().enumerate() {
            let next =
                bases.get(position + 1).filter(|next| next.lineage == base.lineage).map(|next| next.slot);
            // An earlier lineage ends where its entries do.
            let last = (base.lineage == stream.lineage).then_some(stream.slot);
            self.verify_base(reader, group, base, next.into_iter().chain(last).min(), proof)?;
            proved_ms = proved_ms.max(base.digest.as_ref().map(|digest| digest.moment_ms));
        }
        Ok(proved_ms)
    }

    fn verify_base(
        &mut self,
        reader: &mut Reader,
        group: u64,
        base: &Base,
        last: Option<u64>,
        proof: &mut Proof,
    ) -> Result<(), Error> {
        let mut shard = self.load(group, base)?.map_err(|_| self.unreachable(base.taken_ms))?;
        let keyspace = self.stream(group)?.keyspace.clone();
        let mut place = Place { group, lineage: base.lineage, slot: base.slot };
        if let Some(recorded) = &base.digest {
            place = self.advance(reader, &mut shard, place, Some(recorded.slot))?;
            let found = format!(
                "{:032x}",
                shard.replay.machine().digest().map_err(|error| failed(&keyspace, error))?
            );
            if found != recorded.value {
                let (location, expected) = (self.timeline.location(), recorded.value.clone());
                return Err(Error::WrongDigest { location, keyspace, slot: recorded.slot, found, expected });
            }
            proof.digests += 1;
        }
        proof.entries += self.advance(reader, &mut shard, place, last)?.slot - base.slot;
        proof.bases += 1;
        Ok(())
    }

    fn advance(
        &mut self,
        reader: &mut Reader,
        shard: &mut Shard,
        from: Place,
        last: Option<u64>,
    ) -> Result<Place, Error> {
        let route = self.route_after(reader, from, last)?;
        self.apply(shard, &route)?.map(|()| route.place).map_err(|_| self.unreachable(self.index.end_ms))
    }
}
