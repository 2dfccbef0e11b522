//! Proves a timeline: replays its bases and entries, and compares the states with the digests that running replicas have computed.

use futures_util::TryStreamExt;
use report::failure::{Failure, chain};

use crate::index::Base;
use crate::replay::Replayer;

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
    /// The latest moment up to which every group has matched a digest. `None` if some group has none yet.
    pub proved_ms: Option<i64>,
    /// The bases that were loaded, and the copies of keyspaces without a log that were read.
    pub bases: u64,
    /// The entries that were replayed.
    pub entries: u64,
    /// The digests that matched.
    pub digests: u64,
}

impl Replayer {
    /// Replays one shard at a time.
    ///
    /// # Errors
    /// A file is missing or damaged, or a state differs from the cluster's.
    pub async fn verify(&self, depth: Depth) -> Result<Proof, Failure> {
        self.moment_at(self.index.end_ms).await?;
        if depth == Depth::Window {
            self.read_headers().await?;
        }
        let first_of = move |count: usize| if depth == Depth::Window { 0 } else { count.saturating_sub(1) };
        let mut proof = Proof { proved_ms: Some(self.index.end_ms), ..Proof::default() };
        for copied in
            self.index.copied.values().filter(|copied| depth == Depth::Window || copied.ended_ms.is_none())
        {
            for copy in &copied.copies[first_of(copied.copies.len())..] {
                self.timeline.read_file(&copy.file).map_ok(drop).try_collect::<()>().await?;
                proof.bases += 1;
            }
        }
        self.blocking(move |replayer| {
            for (&group, stream) in replayer
                .index
                .streams
                .iter()
                .filter(|(_, it)| depth == Depth::Window || it.ended_ms.is_none())
            {
                // Until a group was created, there is nothing of it to prove.
                let created_ms =
                    stream.bases.first().filter(|base| base.file.is_none()).map(|base| base.taken_ms - 1);
                let mut proved_ms =
                    created_ms.filter(|ms| replayer.index.start_ms.is_some_and(|start_ms| start_ms <= *ms));
                for (at, base) in stream.bases.iter().enumerate().skip(first_of(stream.bases.len())) {
                    let next = stream
                        .bases
                        .get(at + 1)
                        .filter(|next| next.lineage == base.lineage)
                        .map(|next| next.slot);
                    // An earlier lineage ends where its entries do.
                    let last = (base.lineage == stream.lineage).then_some(stream.slot);
                    replayer.verify_base(
                        group,
                        base,
                        next.map(|next| last.map_or(next, |last| last.min(next))).or(last),
                        &mut proof,
                    )?;
                    proved_ms = proved_ms.max(base.digest.as_ref().map(|digest| digest.moment_ms));
                }
                if stream.ended_ms.is_none() {
                    proof.proved_ms = proof.proved_ms.min(proved_ms);
                }
            }
            Ok(proof)
        })
        .await
    }

    fn verify_base(
        &self,
        group: u64,
        base: &Base,
        last: Option<u64>,
        proof: &mut Proof,
    ) -> Result<(), Failure> {
        let mut shard = self.load(group, base)?;
        if let Some(recorded) = &base.digest {
            self.advance(&mut shard, Some(recorded.slot), u64::MAX)?;
            let found = format!(
                "{:032x}",
                shard.replay.machine().digest().map_err(|error| Failure::new(chain(&error)))?
            );
            if found != recorded.value {
                let (location, keyspace) = (self.timeline.location(), &self.stream(group)?.keyspace);
                return Err(Failure::new(format_args!(
                    "{location} is wrong: keyspace {keyspace} replays to the digest {found} at slot {}, and the cluster had {}",
                    recorded.slot, recorded.value
                )));
            }
            proof.digests += 1;
        }
        self.advance(&mut shard, last, u64::MAX)?;
        proof.bases += 1;
        proof.entries += shard.replay.machine().applied().0 - base.slot;
        Ok(())
    }
}
