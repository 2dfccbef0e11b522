//! Reads that visit many nodes. They run on a copy of the nodes, without the replica's lock.
//!
//! The copy is taken, the watch is set and the reply's place in the output is fixed in one step. So the client sees the same order of
//! replies and events as if the read had taken no time.

use std::sync::Arc;

use bytes::Bytes;

use crate::clients::Output;
use crate::data::{Credentials, Nodes, Tree};
use crate::protocol::{Read, Request, Zxid};
use crate::renewal::ConnectionId;
use crate::replica::Replica;

/// A read that visits more nodes than this is long. A node with data counts once more for each KiB.
const QUICK_NODES_MAX: usize = 1_000;

/// A connection's next request, for [`Replica::answer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongRead {
    pub(crate) connection: ConnectionId,
    pub(crate) packet: Bytes,
}

/// What a long read sees.
pub(crate) struct Frozen {
    tree: Tree,
    zxid: Zxid,
    credentials: Arc<Credentials>,
    ensemble: Arc<str>,
}

impl Replica {
    /// Answers a long read, on any thread. A multiRead fails once its reply exceeds `reply_bytes_max`.
    pub fn answer(&self, read: &LongRead, reply_bytes_max: usize) {
        if let Some(frozen) = read.begin(self) {
            read.finish(self, &frozen, reply_bytes_max);
        }
    }
}

impl LongRead {
    /// `None` if the connection gets no further replies.
    pub(crate) fn begin(&self, replica: &Replica) -> Option<Frozen> {
        let (xid, request) = Request::decode(&self.packet).ok()?;
        let shared = &mut *replica.lock();
        let credentials = shared.clients.reserve_reply(&shared.state, self.connection, xid, &request)?;
        Some(Frozen {
            tree: shared.state.tree.for_reading(),
            zxid: shared.state.zxid,
            credentials,
            ensemble: shared.clients.ensemble.clone(),
        })
    }

    pub(crate) fn finish(&self, replica: &Replica, frozen: &Frozen, reply_bytes_max: usize) {
        let mut reply = Output::default();
        if let Ok((xid, Request::Read(read))) = Request::decode(&self.packet) {
            reply.reply(read.name(), xid, frozen.zxid, |out| {
                crate::clients::read_copy(
                    (&frozen.tree, &frozen.ensemble),
                    &frozen.credentials,
                    &read,
                    reply_bytes_max,
                    out,
                )
            });
        }
        if let Some(link) = replica.lock().clients.links.get_mut(&self.connection) {
            link.output.insert_reserved(reply);
        }
    }
}

/// Whether [`is_long`] needs to be asked.
pub(crate) fn may_be_long(read: &Read<'_>) -> bool {
    matches!(read, Read::GetChildren { .. } | Read::GetAllChildrenNumber { .. } | Read::Multi(_))
}

pub(crate) fn is_long(nodes: &Nodes, packet: &[u8]) -> bool {
    matches!(Request::decode(packet), Ok((_, Request::Read(read))) if visited(nodes, &read) > QUICK_NODES_MAX)
}

/// Estimates the reply to a read that follows writes of at most `written_bytes` each, which may have replaced a node's data.
pub(crate) fn reply_bytes(nodes: &Nodes, packet: &[u8], written_bytes: usize) -> usize {
    match Request::decode(packet) {
        Ok((_, Request::Read(read))) => estimate(nodes, &read, written_bytes),
        _ => packet.len(),
    }
}

fn estimate(nodes: &Nodes, read: &Read<'_>, written_bytes: usize) -> usize {
    /// A header with a `Stat`, or a child's name.
    const ITEM_BYTES: usize = 100;
    /// For the reads whose work or reply is not known in advance.
    const UNKNOWN_BYTES: usize = 128 << 10;
    match read {
        Read::GetData { path, .. } => {
            let stored_bytes = nodes.get(path).and_then(|node| node.data()).map_or(0, |data| data.len());
            ITEM_BYTES + stored_bytes.max(written_bytes)
        }
        Read::GetChildren { .. } => visited(nodes, read) * ITEM_BYTES,
        Read::Multi(reads) => reads.iter().map(|read| estimate(nodes, read, written_bytes)).sum(),
        Read::GetEphemerals { .. } | Read::GetAllChildrenNumber { .. } | Read::SetWatches(_) => UNKNOWN_BYTES,
        _ => ITEM_BYTES,
    }
}

fn visited(nodes: &Nodes, read: &Read<'_>) -> usize {
    let children = |path: &str| nodes.get(path).map_or(0, |node| node.metadata.num_children as usize);
    match read {
        Read::GetChildren { path, .. } => 1 + children(path),
        // Its reply is so short that a full output would never end a run of these.
        Read::GetAllChildrenNumber { path } if children(path) > 0 => usize::MAX,
        Read::GetData { path, .. } => {
            1 + nodes.get(path).and_then(|node| node.data()).map_or(0, |data| data.len() >> 10)
        }
        Read::Multi(reads) if reads.len() > QUICK_NODES_MAX => reads.len(),
        Read::Multi(reads) => reads.iter().map(|read| visited(nodes, read)).fold(0, usize::saturating_add),
        _ => 1,
    }
}
