//! A keyspace as an RDB file: out of its shards and into them, wherever they run.

mod adopt;
pub(crate) mod edits;
pub(crate) mod fallback;
mod follow;

use futures_util::TryStreamExt;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use keyspaces::export::Exporter;
use keyspaces::{Keyspace, KeyspaceError, Keyspaces};
use redis_machine::reshard::Layout;
use redis_machine::{Import, PartsWriter, RdbFile, RdbKey, slot_of};
use service_kit::{ApiError, Host, Importer};
use serving::http::Body;
use serving::routes::Pending;

use crate::export::{LinkedShards, RdbExporter};
use crate::link::Link;
use crate::reshard::{ReshardError, current_layout};
use crate::shard::Mode;

/// Of a batch, and of a part of a large value.
const BATCH_BYTES: usize = 1 << 20;
/// What a part takes besides its key and bytes, generously, so that a batch of small keys is applied quickly.
const PART_OVERHEAD: usize = 200;

/// A Redis keyspace that exists.
pub struct RdbKeyspace<'a> {
    host: &'a Host,
    keyspaces: &'a Keyspaces,
    keyspace: Keyspace,
    /// Its shards when it was opened.
    pub layout: Layout,
}

/// Loads RDB files into Redis keyspaces.
pub struct RedisImporter {
    /// Reaches the shards.
    pub host: Host,
    /// Finds the keyspace.
    pub keyspaces: Keyspaces,
}

impl Importer for RedisImporter {
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>> {
        Box::pin(async move {
            Ok(RdbKeyspace::open(&self.host, &self.keyspaces, keyspace).await?.count().await? == (0, 0))
        })
    }

    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(
            async move { RdbKeyspace::open(&self.host, &self.keyspaces, keyspace).await?.import(data).await },
        )
    }
}

impl<'a> RdbKeyspace<'a> {
    /// Finds the keyspace.
    ///
    /// # Errors
    /// There is none, or the catalog is not available.
    pub async fn open(
        host: &'a Host,
        keyspaces: &'a Keyspaces,
        name: &str,
    ) -> Result<RdbKeyspace<'a>, ApiError> {
        let (keyspace, layout) = current_layout(keyspaces, name).await.map_err(|error| match error {
            ReshardError::NotRedis(_) | ReshardError::Keyspace(KeyspaceError::NotFound(_)) => {
                ApiError::not_found(format_args!("there is no Redis keyspace {name:?}"))
            }
            other => ApiError::unavailable(other),
        })?;
        Ok(RdbKeyspace { host, keyspaces, keyspace, layout })
    }

    /// The numbers of keys and of function libraries.
    ///
    /// # Errors
    /// A shard does not answer.
    pub fn count(&self) -> BoxFuture<'_, Result<(usize, usize), ApiError>> {
        Box::pin(async move {
            let (mut keys, mut libraries) = (0, 0);
            for shard in 0..self.layout.shard_count() {
                let statistics = self.link(shard).current_summary().await?.statistics;
                keys += statistics.keys.iter().map(|(keys, _)| keys).sum::<usize>();
                libraries = libraries.max(statistics.libraries);
            }
            Ok((keys, libraries))
        })
    }

    /// An RDB file, which is produced as it is read.
    ///
    /// # Errors
    /// A shard does not answer.
    pub fn export(&self) -> BoxFuture<'_, Result<Body, ApiError>> {
        Box::pin(async move {
            let shards =
                LinkedShards { host: self.host, keyspaces: self.keyspaces, keyspace: &self.keyspace };
            let export = RdbExporter.assemble(&shards).await.map_err(ApiError::unavailable)?;
            if !export.gaps.is_empty() {
                return Err(ApiError::unavailable(export.gaps.join("; ")));
            }
            Ok(StreamBody::new(export.data.map_ok(Frame::data)).boxed_unsync())
        })
    }

    /// Loads an RDB file. It is held in memory, as its data will be, and is verified before anything is written.
    ///
    /// # Errors
    /// It is damaged or does not fit the keyspace, or as for [`apply`](RdbKeyspace::apply).
    async fn import(&self, file: Body) -> Result<(), ApiError> {
        let bytes = file.collect().await.map_err(ApiError::invalid)?.to_bytes();
        let parsed = serving::spawn_blocking(|| RdbFile::parse(bytes)).await;
        let file = parsed.map_err(ApiError::unavailable)?.map_err(ApiError::invalid)?;
        check_databases(&file, self.layout.is_cluster()).map_err(ApiError::conflict)?;
        for import in import_batches(&file).flatten() {
            self.apply(import).await?;
        }
        Ok(())
    }

    /// Gives each shard its keys, and all of them the libraries and settings.
    ///
    /// # Errors
    /// The keyspace is being resharded, or a shard refuses or does not answer.
    pub fn apply(&self, mut common: Import) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            let RdbKeyspace { keyspace, layout, .. } = self;
            if layout.reshard.is_some() {
                return Err(ApiError::conflict(format_args!(
                    "keyspace {:?} is being resharded; import when that is done",
                    keyspace.name
                )));
            }
            // A keyspace can be above its quota when it is saved.
            let quota_bytes = if self.keyspaces.is_restoring() { u64::MAX } else { 0 };
            let mut writers = vec![PartsWriter::default(); layout.shard_count()];
            for part in std::mem::take(&mut common.parts).iter() {
                writers[layout.map.shard_of(slot_of(part.key))].push(&part);
            }
            for (shard, writer) in writers.into_iter().enumerate() {
                let import = Import { parts: writer.finish(), ..common.clone() };
                if import == Import::default() {
                    continue;
                }
                let mut request = redis_machine::Request::Import { import, quota_bytes };
                let outcome = self.link(shard).run(&mut request, Mode::Log).await?;
                if !outcome.replies.is_empty() {
                    let error = crate::name_true_limit(&outcome.replies, || self.link(shard).local());
                    let error =
                        error.unwrap_or_else(|| String::from_utf8_lossy(&outcome.replies).into_owned());
                    return Err(ApiError::conflict(error));
                }
            }
            Ok(())
        })
    }

    fn link(&self, shard: usize) -> Link {
        Link::new(self.host, self.keyspaces, &self.keyspace, shard, None)
    }
}

/// Refuses a file with several databases for a keyspace that is a Redis Cluster.
///
/// # Errors
/// Says which database has keys.
pub fn check_databases(file: &RdbFile, is_cluster: bool) -> Result<(), String> {
    match file.keys.iter().find(|key| key.db != 0 && is_cluster) {
        Some(key) => Err(format!(
            "the source has keys in database {}, but a keyspace with shards has only database 0",
            key.db
        )),
        None => Ok(()),
    }
}

/// As [`import_batches`], for some of the file's keys alone.
pub fn key_batches<'a>(
    file: &'a RdbFile,
    mut keys: impl Iterator<Item = &'a RdbKey> + Send,
) -> impl Iterator<Item = Vec<Import>> + Send {
    let of_parts = |parts| Import { parts, ..Import::default() };
    let (mut pending, mut pending_bytes) = (PartsWriter::default(), 0);
    let mut payload = Vec::new();
    std::iter::from_fn(move || {
        for key in keys.by_ref() {
            // Every part repeats the name.
            let part_bytes_max = BATCH_BYTES.max(key.name.len() / 2);
            if key.payload_len() > part_bytes_max {
                let parts = file.parts(key, part_bytes_max);
                return Some(parts.map(|part| of_parts([part].into_iter().collect())).collect());
            }
            pending_bytes += PART_OVERHEAD + key.name.len() + key.payload_len();
            pending.push(&file.whole_part(key, &mut payload));
            if pending_bytes >= BATCH_BYTES {
                break;
            }
        }
        pending_bytes = 0;
        let parts = std::mem::take(&mut pending).finish();
        (!parts.is_empty()).then(|| vec![of_parts(parts)])
    })
}

/// Splits a file into the imports that load it, in order. Each item holds whole values, so it may be repeated from its start.
pub fn import_batches(file: &RdbFile) -> impl Iterator<Item = Vec<Import>> + Send {
    let libraries = file
        .libraries
        .clone()
        .into_iter()
        .map(|code| vec![Import { libraries: vec![code], ..Import::default() }]);
    // Last, because a memory limit would get in the way of a full cache.
    let settings = vec![Import { settings: file.settings.clone(), ..Import::default() }];
    libraries.chain(key_batches(file, file.keys_in_stored_order().into_iter())).chain([settings])
}
