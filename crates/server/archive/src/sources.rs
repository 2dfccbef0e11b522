//! Reads entries, checkpoints and digests from whichever replica has them. Followers are asked first, to spare the leader.
//!
//! The archive and the mirrors both read through this.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use backup::{Cluster, Cut};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use keyspaces::export::Chunks;
use keyspaces::{GroupId, RunningGroup};
use node::{Checkpoint, CommittedEntries};
use rpc::{Codec, Method, StreamMethod};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use types::{NodeId, Slot};

const ENTRIES: Method<Wanted, Option<CommittedEntries>> =
    Method::new("archive.entries", Codec::WIRE, Codec::WIRE);
const DIGEST: Method<Position, Digest> = Method::new("archive.digest", Codec::WIRE, Codec::WIRE);
const USER: Method<Connection, String> = Method::new("archive.user", Codec::WIRE, Codec::WIRE);
const CHECKPOINT: StreamMethod<Position> = StreamMethod::new("archive.checkpoint", Codec::WIRE);

/// One read keeps the disk thread from writing, so it is small.
const PIECE_BYTES: u64 = 256 << 10;
/// A follower hears of a commit with the next heartbeat.
const APPLY_TIMEOUT: Duration = Duration::from_millis(250);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const DIGEST_TIMEOUT: Duration = Duration::from_secs(1800);
const SILENCE_MAX: Duration = Duration::from_secs(120);
/// A reader that takes no chunk for this long is dropped, since its checkpoint keeps old files or memory.
const STALL_MAX: Duration = Duration::from_secs(600);
const CHUNK_BYTES_MAX: u32 = 1 << 30;
const PIPE_BYTES: usize = 256 << 10;

/// The reason of [`Read::Lost`] if the log has another entry than the reader.
pub const REPLACED: &str = "a repair has replaced entries that were archived";

/// Some entries of one group.
pub struct Wanted {
    /// The group.
    pub group: GroupId,
    /// The slot before the first.
    pub after: Slot,
    /// Of the entry that the reader has at `after`.
    pub fingerprint: Option<u64>,
    /// The slot of the last.
    pub last: Slot,
}

/// One slot of one group.
#[derive(Clone, Copy)]
pub(crate) struct Position {
    pub(crate) group: GroupId,
    pub(crate) slot: Slot,
}

struct Digest {
    slot: Slot,
    value: String,
}

struct Connection {
    group: GroupId,
    client: String,
}

types::wire_fields! {
    Wanted { group, after, fingerprint, last }
    Position { group, slot }
    Digest { slot, value }
    Connection { group, client }
}

/// The result of [`entries`].
pub enum Read {
    /// The first of the wanted entries, and the member that had them.
    Entries(CommittedEntries, NodeId),
    /// They will never be had, for this reason.
    Lost(&'static str),
    /// No replica has answered.
    Unavailable,
}

/// Answers the member that writes the archive.
pub(crate) fn serve(cluster: &Arc<Cluster>) {
    // The inner `None` says that the log is not the one that was archived.
    cluster.serve(&ENTRIES, |cluster, Wanted { group, after, fingerprint, last }| async move {
        let node = applied(&cluster, group, last).await?.node.clone();
        if fingerprint.is_some() {
            let known = node.committed_entries(after, after, 1).await?.records;
            if known.first().is_some_and(|record| Some(timeline::fingerprint(record)) != fingerprint) {
                return Some(None);
            }
        }
        node.committed_entries(after.next(), last, PIECE_BYTES).await.map(Some)
    });
    cluster.serve(&DIGEST, |cluster, Position { group, slot }| async move {
        let checkpoint = applied(&cluster, group, slot).await?.node.checkpoint().await?;
        let digest = move || {
            Some(Digest {
                slot: checkpoint.at().0,
                value: format!("{:032x}", checkpoint.digest(|_| true).ok()??),
            })
        };
        tokio::task::spawn_blocking(digest).await.ok()?
    });
    cluster.serve(&USER, |cluster, Connection { group, client }| async move {
        cluster.history_of_group(group)?.user_of(&client)
    });
    let served = cluster.clone();
    cluster.host().keep_serving(cluster.host().rpc().serve_streams(&CHECKPOINT, move |wanted| {
        let cluster = served.clone();
        Some(move |stream| send_checkpoint(cluster, wanted, stream))
    }));
}

/// The members with a replica of `group`: `preferred`, this one, the other followers, and the leader.
pub fn hosts(cluster: &Cluster, cut: &Cut, group: GroupId, preferred: Option<NodeId>) -> Vec<NodeId> {
    let mut hosts: Vec<_> = match cut.catalog.group(group) {
        Some((_, group)) => group.all_replicas().map(|replica| replica.member).collect(),
        None => cluster.host().members().iter().map(|member| member.id).collect(),
    };
    let leader = cut.points.iter().find(|point| point.group == group).map(|point| point.leader);
    hosts.sort_by_key(|host| {
        (Some(*host) != preferred, Some(*host) == leader, host.0 != cluster.host().member_id())
    });
    hosts
}

/// Prefers a replica that has executed the entries since its start, because only that can describe them.
/// Entries count as lost only if the leader lacks them too: a replica that is silent may still have them.
pub async fn entries(cluster: &Cluster, cut: &Cut, preferred: Option<NodeId>, wanted: Wanted) -> Read {
    let mut best = Read::Unavailable;
    for host in hosts(cluster, cut, wanted.group, preferred) {
        match cluster.call(host, &ENTRIES, &wanted, CALL_TIMEOUT).await {
            Some(None) => return Read::Lost(REPLACED),
            Some(Some(found)) if !found.records.is_empty() && found.is_summarized => {
                return Read::Entries(found, host);
            }
            _ if matches!(best, Read::Entries(..)) => {}
            Some(Some(found)) if !found.records.is_empty() => best = Read::Entries(found, host),
            Some(Some(_))
                if cut.points.iter().any(|point| (point.group, point.leader) == (wanted.group, host)) =>
            {
                best = Read::Lost("the log was compacted before it was archived");
            }
            _ => {}
        }
    }
    best
}

/// The user of a connection, which only the member that holds it knows.
pub(crate) async fn user_of(cluster: &Cluster, group: GroupId, client: String) -> Option<String> {
    let (question, members) = (Connection { group, client }, cluster.host().members());
    let calls: Vec<_> =
        members.iter().map(|member| cluster.call(member.id, &USER, &question, APPLY_TIMEOUT)).collect();
    futures_util::future::join_all(calls).await.into_iter().flatten().next()
}

/// The digest of a replica that has applied `slot`, and the slot that it is of.
pub(crate) async fn digest(
    cluster: &Cluster,
    hosts: Vec<NodeId>,
    group: GroupId,
    slot: Slot,
) -> Option<(Slot, String)> {
    for host in hosts {
        if let Some(found) = cluster.call(host, &DIGEST, &Position { group, slot }, DIGEST_TIMEOUT).await {
            return Some((found.slot, found.value));
        }
    }
    None
}

/// A checkpoint at `slot` or later, and its slot.
pub async fn checkpoint(
    cluster: &Arc<Cluster>,
    hosts: Vec<NodeId>,
    group: GroupId,
    slot: Slot,
) -> Option<(u64, Chunks)> {
    for host in hosts {
        let opened = async {
            if host.0 == cluster.host().member_id() {
                let (near, far) = tokio::io::duplex(PIPE_BYTES);
                send_checkpoint(cluster.clone(), Position { group, slot }, far);
                return receive_checkpoint(near).await;
            }
            receive_checkpoint(
                cluster
                    .host()
                    .rpc()
                    .open(host, &CHECKPOINT, &Position { group, slot }, CALL_TIMEOUT)
                    .await
                    .ok()?,
            )
            .await
        };
        if let Ok(Some(found)) = tokio::time::timeout(CALL_TIMEOUT, opened).await {
            return Some(found);
        }
    }
    None
}

async fn applied(cluster: &Cluster, group: GroupId, slot: Slot) -> Option<Arc<RunningGroup>> {
    let group = cluster.keyspaces().group(group)?;
    let reached = async {
        while group.node.replication().applied < slot {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(APPLY_TIMEOUT, reached).await.ok().map(|()| group)
}

/// Sends `slot:u64 (length:u32 chunk)* 0:u32`. A stream that ends earlier has failed.
fn send_checkpoint(
    cluster: Arc<Cluster>,
    Position { group, slot }: Position,
    mut out: impl AsyncWrite + Unpin + Send + 'static,
) {
    let host = cluster.host().clone();
    let send = async move {
        let node = applied(&cluster, group, slot).await?.node.clone();
        let mut checkpoint: Checkpoint = node.checkpoint().await?;
        drop(node);
        out.write_u64_le(checkpoint.at().0.0).await.ok()?;
        for index in 0.. {
            let (chunk, back) =
                tokio::task::spawn_blocking(move || (checkpoint.chunk(index), checkpoint)).await.ok()?;
            let (chunk, is_last) = chunk.ok()??;
            checkpoint = back;
            let write = async {
                out.write_u32_le(chunk.len() as u32).await?;
                out.write_all(&chunk).await
            };
            tokio::time::timeout(STALL_MAX, write).await.ok()?.ok()?;
            if is_last {
                break;
            }
        }
        out.write_u32_le(0).await.ok()
    };
    host.spawn(async move { _ = send.await });
}

async fn receive_checkpoint(mut input: impl AsyncRead + Unpin + Send + 'static) -> Option<(u64, Chunks)> {
    let slot = input.read_u64_le().await.ok()?;
    let chunks = stream::try_unfold(input, |mut input| async move {
        let read = async {
            let mut chunk =
                vec![0; input.read_u32_le().await.ok().filter(|length| *length <= CHUNK_BYTES_MAX)? as usize];
            input.read_exact(&mut chunk).await.ok().map(|_| Bytes::from(chunk))
        };
        let chunk = tokio::time::timeout(SILENCE_MAX, read).await.ok().flatten();
        let chunk =
            chunk.ok_or_else(|| io::Error::other("the member with the replica stopped sending it"))?;
        io::Result::Ok((!chunk.is_empty()).then_some((chunk, input)))
    });
    Some((slot, chunks.boxed()))
}
