//! Compares a keyspace with its fallback while clients write.
//!
//! The two snapshots are of different moments, so keys that are being written differ in them. Those *suspects* are read again, and only
//! the ones that still differ are left for the time when the keyspace is fenced.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use redis_machine::{DbKey, Difference, RdbFile};
use report::failure::Failure;

use super::keyspace::{DUMP_BATCH, Keyspace};
use super::remote::Remote;
use crate::rdb::dump::Dump;
use crate::rdb::primary::local_ms;

const DIFFERENCES_SHOWN: usize = 20;

/// A key that expires within this time may be gone on one side, whose clock is ahead.
const CLOCK_MARGIN_MS: i64 = 1_000;

const RECOPY_HINT: &str = "send it REPLICAOF NO ONE, and copy everything again with `althing fallback set URL --save FILE`; --force switches as it is";

pub(super) struct Comparison {
    /// How many keys the keyspace had.
    pub(super) keys: usize,
    suspects: Vec<Difference>,
    /// The server's count of replicated commands that failed, from before its snapshot.
    failed_commands: String,
}

impl Comparison {
    pub(super) async fn begin(keyspace: &Keyspace, server: &mut Remote) -> Result<Comparison, Failure> {
        let failed_commands = failed_commands(server).await?;
        let bytes = server.replicate(None).await?.snapshot().await.map_err(|error| server.failure(error))?;
        let ours = keyspace.export().await?;
        let Dump(theirs) = Dump::parse(bytes, "the fallback's data")?;
        if BTreeSet::from_iter(&ours.libraries) != BTreeSet::from_iter(&theirs.libraries) {
            return Err(Failure::new("the fallback has other functions than the keyspace").next(RECOPY_HINT));
        }
        let mut comparison =
            Comparison { keys: ours.keys.len(), suspects: differences(&ours, &theirs), failed_commands };
        keyspace.drain().await?;
        comparison.recheck(keyspace, server).await?;
        Ok(comparison)
    }

    /// Fails if anything differs. The keyspace must be drained, and fenced at least until `fence_ends`.
    pub(super) async fn finish(
        &mut self,
        keyspace: &Keyspace,
        server: &mut Remote,
        fence_ends: Instant,
    ) -> Result<(), Failure> {
        self.recheck(keyspace, server).await?;
        // Clients may be writing again, so a difference would prove nothing.
        if Instant::now() >= fence_ends {
            return Err(Failure::new("the fence has ended before the comparison was complete")
                .next("stop the writers of the largest keys, and run this again"));
        }
        for difference in self.suspects.iter().take(DIFFERENCES_SHOWN) {
            eprintln!("differs: {difference}");
        }
        if !self.suspects.is_empty() {
            return Err(Failure::new(format_args!(
                "the fallback differs from the keyspace in {} keys",
                self.suspects.len()
            ))
            .next(RECOPY_HINT));
        }
        // This covers the writes to keys that had been found equal.
        if failed_commands(server).await? != self.failed_commands {
            return Err(Failure::new("the fallback has failed to apply a write, which its log names")
                .next(RECOPY_HINT));
        }
        Ok(())
    }

    async fn recheck(&mut self, keyspace: &Keyspace, server: &mut Remote) -> Result<(), Failure> {
        let keys = BTreeSet::from_iter(self.suspects.drain(..).map(|it| DbKey { db: it.db, key: it.key }));
        for keys in Vec::from_iter(keys).chunks(DUMP_BATCH) {
            let ours = RdbFile::of_dumps(keyspace.dump(keys).await?).map_err(Failure::new)?;
            let theirs = RdbFile::of_dumps(server.dump(keys).await?).map_err(Failure::new)?;
            self.suspects.extend(differences(&ours, &theirs));
        }
        Ok(())
    }
}

async fn failed_commands(server: &mut Remote) -> Result<String, Failure> {
    Ok(server.info().await?.get("unexpected_error_replies").to_owned())
}

/// The keys whose values or expiry times differ, each once.
pub(super) fn differences(original: &RdbFile, copy: &RdbFile) -> Vec<Difference> {
    let now_ms = local_ms() + CLOCK_MARGIN_MS;
    let mut found = BTreeMap::new();
    for result in copy.compare(&[original], now_ms, &|_| false) {
        // A keyspace's file records no uses of keys, so it has times only where the expiry differs.
        let times = result.times.into_iter().map(|it| Difference {
            db: it.db,
            key: it.key,
            what: "its expiry time differs",
        });
        found.extend(times.chain(result.differences).map(|it| ((it.db, it.key.clone()), it)));
    }
    found.into_values().collect()
}
