//! Puts an RDB file together from all shards of a keyspace, wherever they are.

use std::io;
use std::time::{Duration, Instant};

use budget::memory::{View, ViewOwner};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use keyspaces::export::{Chunks, Export, Exporter, Request, Shards, Stopped};
use keyspaces::{GroupId, Keyspace, Keyspaces, RunningGroup};
use node::OfflineMember;
use redis_machine::RdbTrailer;
use redis_machine::reshard::{SlotRange, SlotSet};
use service_kit::Host;
use types::Wire;

use crate::binding::RedisBinding;
use crate::layout::layout_of;
use crate::link::{Download, Link};
use crate::pieces::{ExportScope, Pieces};
use crate::shard::{Shard, TIMEOUT};

/// Before the shards are asked again for slots that were between two of them.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Writes RDB files. Each slot is in a file once, as it was at some moment while the export began.
#[derive(Debug)]
pub(crate) struct RdbExporter;

/// The shards as clients reach them: each needs its quorum, and a partial file is `Unsupported`.
pub(crate) struct LinkedShards<'a> {
    pub(crate) host: &'a Host,
    pub(crate) keyspaces: &'a Keyspaces,
    pub(crate) keyspace: &'a Keyspace,
}

impl Exporter for RdbExporter {
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        id: GroupId,
        request: &'a Request,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            let group = keyspaces.group(id);
            let shard = group.as_deref().and_then(RunningGroup::machine::<Shard>).ok_or_else(deleted)?;
            let scope = decode_scope(&request.scope)?;
            Pieces::of_replica(shard, &scope).await.map(local_part).map_err(io::Error::other)
        })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        let state = OfflineMember::replay(stopped.replica, RedisBinding::default(), stopped.keys);
        let export = state.map_err(io::Error::other)?.lock().export();
        let hold = |chunks| View::open(ViewOwner::Backup, &[], chunks);
        Ok(local_part(Pieces::of_state(export, &decode_scope(&stopped.scope)?, hold)))
    }

    fn assemble<'a>(&'a self, shards: &'a dyn Shards) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(assemble(shards))
    }
}

impl Shards for LinkedShards<'_> {
    fn keyspace(&self) -> Option<Keyspace> {
        let (_, catalog) = self.keyspaces.stored_catalog().ok()?;
        Some(catalog.group(self.keyspace.groups[0].id)?.0.clone())
    }

    fn export<'a>(
        &'a self,
        keyspace: Option<&'a Keyspace>,
        shard: usize,
        scope: Bytes,
    ) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move {
            let link = Link::new(self.host, self.keyspaces, keyspace.ok_or_else(deleted)?, shard, None);
            let scope = decode_scope(&scope)?;
            let (slots, download) = link
                .export(&scope)
                .await
                .map_err(|error| io::Error::new(io::ErrorKind::Unsupported, error))?;
            Ok(part(&slots, download))
        })
    }
}

async fn assemble(shards: &dyn Shards) -> io::Result<Export> {
    let (mut parts, mut gaps, mut missing) = (Vec::new(), Vec::new(), SlotSet::from(SlotRange::ALL));
    let started = Instant::now();
    for round in 0.. {
        let keyspace = shards.keyspace().ok_or_else(deleted)?;
        let layout = layout_of(&keyspace).ok_or_else(|| io::Error::other("its layout cannot be read"))?;
        let mut failures = Vec::new();
        for shard in 0..layout.shard_count() {
            let (assumed, has_preamble) = (layout.map.slots_of(shard), parts.is_empty());
            // A shard that has lost its latest writes may still claim slots that have left it, so the layout's choice comes first.
            let wanted = if round == 0 { missing.intersection(&assumed) } else { missing.clone() };
            let scope = ExportScope { assumed, wanted, has_preamble };
            let part = match shards.export(Some(&keyspace), shard, scope.to_bytes()).await {
                Ok(part) => part,
                Err(error) if error.kind() == io::ErrorKind::Unsupported || layout.shard_count() == 1 => {
                    return Err(error);
                }
                Err(error) => {
                    failures.push(format!("shard {shard} is missing: {error}"));
                    continue;
                }
            };
            let slots = SlotSet::from_bytes(part.covers).map_err(io::Error::other)?;
            missing = missing.without(&slots);
            if has_preamble || !slots.is_empty() {
                gaps.extend(part.gaps);
                parts.push(part.data);
            }
            if missing.is_empty() {
                return Ok(Export { gaps, ..file(parts) });
            }
        }
        if parts.is_empty() {
            return Err(io::Error::other(failures.join("; ")));
        }
        // Slots that are on their way to another shard arrive only if both have a quorum.
        let is_stuck = round > 0 && !(failures.is_empty() && gaps.is_empty());
        if is_stuck || started.elapsed() > 2 * TIMEOUT {
            if failures.is_empty() {
                failures.push(format!(
                    "{} slots are between two shards, because a reshard is held up",
                    missing.len()
                ));
            }
            gaps.extend(failures);
            break;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(Export { gaps, ..file(parts) })
}

/// The parts, and a trailer with their checksum.
fn file(parts: Vec<Chunks>) -> Export {
    let body: Chunks = stream::iter(parts).flatten().boxed();
    let chunks = stream::try_unfold(Some((body, RdbTrailer::default())), |state| async move {
        let Some((mut body, mut trailer)) = state else { return Ok(None) };
        let Some(chunk) = body.try_next().await? else { return Ok(Some((trailer.finish().into(), None))) };
        trailer.follow(&chunk);
        Ok(Some((chunk, Some((body, trailer)))))
    });
    Export::of(chunks.boxed())
}

pub(crate) fn decode_scope(scope: &Bytes) -> io::Result<ExportScope> {
    ExportScope::from_bytes(scope.clone()).map_err(io::Error::other)
}

pub(crate) fn local_part((slots, pieces): (SlotSet, Pieces)) -> Export {
    part(&slots, Download::Local(pieces))
}

fn part(slots: &SlotSet, download: Download) -> Export {
    let pieces = stream::try_unfold(download, |mut download| async move {
        let piece = download.next().await.map_err(io::Error::other)?;
        Ok((!piece.is_empty()).then_some((piece, download)))
    });
    Export { covers: slots.to_bytes(), ..Export::of(pieces.boxed()) }
}

fn deleted() -> io::Error {
    io::Error::other("the keyspace was deleted")
}
