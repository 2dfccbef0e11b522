//! Compares the keys of one prefix with an RDB file, and writes some of them back.
//!
//! Both sides are read piece by piece. Memory holds the keys of the prefix, with their values, once for each side.

use std::collections::{BTreeMap, BTreeSet};

use backup_files::prefix::{ByPrefix, Change, Comparison, Difference};
use bytes::Bytes;
use client::Client;
use client::api::unless_not_found;
use redis_machine::limits::COMMAND_BYTES_MAX;
use redis_machine::{DbKey, DumpedKey, RdbFile, RdbKey};
use redis_store::KeyEdits;
use report::failure::Failure;
use tonic::async_trait;
use types::Wire;

use super::export::{self, Export};
use super::pieces::DumpFile;
use super::upload::upload_keys;
use super::{RDB_STRING, Target};

/// A request is sent once it holds this much, so that no entry holds a shard for long.
const BATCH_BYTES: usize = 1 << 20;
/// What a key takes besides its name and value, generously.
const KEY_OVERHEAD_BYTES: usize = 200;
/// A larger key does not fit into one request beside a batch, and is imported in parts.
const WHOLE_KEY_BYTES_MAX: usize = COMMAND_BYTES_MAX - 2 * BATCH_BYTES;

/// Gathers edits into requests.
struct Sender<'a> {
    target: &'a Target,
    edits: KeyEdits,
    size_bytes: usize,
}

#[async_trait(?Send)]
impl ByPrefix for DumpFile {
    async fn compare(&self, client: &Client, prefix: &[u8]) -> Result<Comparison, Failure> {
        let target = Target::open(client).await?;
        let now_ms = target.contents.time_ms;
        let (mut saved, mut pieces) = (Vec::new(), self.pieces());
        while let Some(piece) = pieces.next_piece()? {
            saved.extend(keys_of(piece, prefix));
        }
        let (mut present, mut export) = (Vec::new(), Export::start(&target).await?);
        while let Some(piece) = export.next_piece().await? {
            present.extend(keys_of(piece, prefix));
        }
        compare(saved, present, now_ms)
    }

    async fn undo(&self, client: &Client, _: &[u8], differences: &[Difference]) -> Result<(), Failure> {
        let target = Target::open(client).await?;
        let planned = BTreeMap::from_iter(differences.iter().map(|it| ((it.db, &it.key[..]), it.change)));
        let (mut creating, mut overwriting) = (Sender::new(&target, false), Sender::new(&target, true));
        let mut pieces = self.pieces();
        while let Some(piece) = pieces.next_piece()? {
            for key in &piece.keys {
                match planned.get(&(key.db, &key.name[..])) {
                    Some(Change::Missing) => creating.restore(piece, key).await?,
                    Some(Change::Changed) => overwriting.restore(piece, key).await?,
                    Some(Change::Added) | None => {}
                }
            }
        }
        for Difference { db, key, .. } in differences.iter().filter(|it| it.change == Change::Added) {
            overwriting.edits.deleted.push(DbKey { db: *db, key: key.clone() });
            overwriting.grow(key.len()).await?;
        }
        creating.flush().await?;
        overwriting.flush().await
    }

    fn why_skipped(&self) -> &'static str {
        "their time to live has run out"
    }
}

impl<'a> Sender<'a> {
    fn new(target: &'a Target, overwrites: bool) -> Sender<'a> {
        Sender { target, edits: KeyEdits { overwrites, ..KeyEdits::default() }, size_bytes: 0 }
    }

    async fn restore(&mut self, file: &RdbFile, key: &RdbKey) -> Result<(), Failure> {
        let dumped = dump(file, key);
        let size_bytes = dumped.name.len() + dumped.payload.len();
        if size_bytes <= WHOLE_KEY_BYTES_MAX {
            self.edits.restored.push(dumped);
            return self.grow(size_bytes).await;
        }
        // An import always overwrites, so the check that `RESTORE` makes is made just before it.
        let name = [DbKey { db: key.db, key: key.name.clone() }];
        if self.edits.overwrites || export::dump(self.target, &name).await?.is_empty() {
            upload_keys(self.target, file, &[key]).await?;
        }
        Ok(())
    }

    async fn grow(&mut self, size_bytes: usize) -> Result<(), Failure> {
        self.size_bytes += KEY_OVERHEAD_BYTES + size_bytes;
        if self.size_bytes >= BATCH_BYTES { self.flush().await } else { Ok(()) }
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        if self.size_bytes == 0 {
            return Ok(());
        }
        let body = self.edits.to_bytes();
        *self = Sender::new(self.target, self.edits.overwrites);
        unless_not_found(self.target.post("keys", &[body]).await)?.ok_or_else(|| {
            Failure::new("the keyspace is gone, or the member runs a release that cannot restore a prefix")
                .next("name an upgraded member with --endpoints")
        })
    }
}

fn keys_of<'a>(file: &'a RdbFile, prefix: &'a [u8]) -> impl Iterator<Item = DumpedKey> + 'a {
    file.keys.iter().filter(move |key| key.name.starts_with(prefix)).map(|key| dump(file, key))
}

fn dump(file: &RdbFile, key: &RdbKey) -> DumpedKey {
    let whole = file.parts(key, usize::MAX).next().expect("a payload is never empty");
    DumpedKey { db: key.db, name: key.name.clone(), expires_ms: key.expires_ms, payload: whole.bytes }
}

fn compare(
    mut saved: Vec<DumpedKey>,
    mut present: Vec<DumpedKey>,
    now_ms: i64,
) -> Result<Comparison, Failure> {
    let has_expired = |key: &DumpedKey| key.expires_ms.is_some_and(|ms| ms < now_ms);
    let id = |key: &DumpedKey| (key.db, key.name.clone());
    present.retain(|key| !has_expired(key));
    let is_present = BTreeSet::from_iter(present.iter().map(id));
    let expired = saved.extract_if(.., |key| has_expired(key));
    let skipped = expired.filter(|key| !is_present.contains(&id(key))).count() as u64;
    let is_string = BTreeMap::from_iter(saved.iter().map(|key| (id(key), key.payload[0] == RDB_STRING)));

    let [saved, present] = [saved, present].map(RdbFile::of_dumps);
    let (saved, present) = (saved.map_err(Failure::new)?, present.map_err(Failure::new)?);
    let found = present.compare(&[&saved], now_ms, &|_| false).swap_remove(0);
    let mut differing = BTreeSet::from_iter(found.differences.into_iter().map(|it| (it.db, it.key)));
    differing.extend(found.times.into_iter().map(|it| (it.db, it.key)));
    // A stale string is a HyperLogLog with other bytes. A stale stream differs only in when its consumers were seen.
    differing.extend(found.stale.iter().map(|key| (key.db, key.name.clone())).filter(|id| is_string[id]));

    let same =
        is_present.iter().filter(|id| is_string.contains_key(*id) && !differing.contains(*id)).count() as u64;
    let difference = |id: (u8, Bytes)| {
        let change = match (is_string.contains_key(&id), is_present.contains(&id)) {
            (true, true) => Change::Changed,
            (true, false) => Change::Missing,
            (false, _) => Change::Added,
        };
        Difference { db: id.0, key: id.1, change, revision: 0 }
    };
    Ok(Comparison { differences: differing.into_iter().map(difference).collect(), same, skipped })
}
