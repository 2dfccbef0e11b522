//! How a model turns replicas into a backup file, whether they run or are stopped, and with or without a quorum.
//!
//! Not here: the choice of the replicas, and where the file goes (`backup`).

pub mod pages;

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use keyspace_catalog::{GroupId, Keyspace};
use node::Keyring;
use sim_hooks::knob;
use tokio::sync::mpsc;
use types::NodeId;

use crate::cluster::Keyspaces;

knob! {
    /// The largest piece of a stream.
    const CHUNK_BYTES: usize = 256 << 10, simulated: 512..=8 << 10;
}

/// Bytes that are produced as they are read. A stream that cannot be completed yields an error.
pub type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// A keyspace's file, or one shard's part of it.
pub struct Export {
    /// Which keys a part covers, in the model's own format.
    pub covers: Bytes,
    /// What it lacks or may lack, for people. Empty if it has every write that was acknowledged before it was begun.
    pub gaps: Vec<String>,
    /// Its bytes.
    pub data: Chunks,
}

/// Asks a running replica for its part.
#[derive(Clone, Debug)]
pub struct Request {
    /// The keyspace's name.
    pub keyspace: String,
    /// Which keys are wanted, in the model's own format.
    pub scope: Bytes,
    /// Whether it is for a client that has shown no credentials, because authentication is off.
    pub is_anonymous: bool,
}

types::wire_fields! { Request { keyspace, scope, is_anonymous } }

/// Asks stopped members for a part. All directories are copies, and may be changed.
#[derive(Debug)]
pub struct Stopped<'a> {
    /// `None` for `default`.
    pub keyspace: Option<&'a Keyspace>,
    /// As [`Request::scope`].
    pub scope: Bytes,
    /// The directory of the shard's best replica. For a keyspace without groups, that of group 0.
    pub replica: &'a Path,
    /// The data directory of each member.
    pub members: &'a [(NodeId, PathBuf)],
    /// The cluster's id.
    pub cluster: u64,
    /// What decrypts the directories.
    pub keys: Option<&'a Keyring>,
}

/// The best replica of each shard of one keyspace.
pub trait Shards: Sync {
    /// The keyspace as it is now; `None` if it is `default`, or was deleted.
    fn keyspace(&self) -> Option<Keyspace>;

    /// The part of a shard of `keyspace`.
    fn export<'a>(
        &'a self,
        keyspace: Option<&'a Keyspace>,
        shard: usize,
        scope: Bytes,
    ) -> BoxFuture<'a, io::Result<Export>>;
}

/// Writes the backup files of one model.
pub trait Exporter: Send + Sync {
    /// What this member's replica has applied. `id` is that of its group or ring.
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        id: GroupId,
        request: &'a Request,
    ) -> BoxFuture<'a, io::Result<Export>>;

    /// What a stopped replica holds. Blocks.
    ///
    /// # Errors
    /// Its files cannot be read.
    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export>;

    /// The whole file. By default that is the part of the first shard.
    fn assemble<'a>(&'a self, shards: &'a dyn Shards) -> BoxFuture<'a, io::Result<Export>> {
        Box::pin(async move { shards.export(shards.keyspace().as_ref(), 0, Bytes::new()).await })
    }
}

impl Export {
    /// An export without gaps.
    pub fn of(data: Chunks) -> Export {
        Export { covers: Bytes::new(), gaps: Vec::new(), data }
    }

    /// What `write` produces, on a thread that may block. Its writes fail once the reader has left.
    pub fn written_by(write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static) -> Export {
        let (sender, mut receiver) = mpsc::channel(2);
        let writer = supervisor::spawn_blocking(move || {
            let mut out = BufWriter::with_capacity(CHUNK_BYTES.get(), Sender(sender));
            write(&mut out).and_then(|()| out.flush())
        });
        let end = stream::once(async { writer.await?.map(|()| Bytes::new()) });
        Export::of(stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok).chain(end).boxed())
    }
}

struct Sender(mpsc::Sender<Bytes>);

impl Write for Sender {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES.get())];
        self.0.blocking_send(Bytes::copy_from_slice(chunk)).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
