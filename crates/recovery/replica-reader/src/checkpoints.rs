//! Reads a checkpoint from whichever replica has reached a slot. The stream is `slot:u64`, and then the chunks, one in each frame.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt};
use keyspaces::GroupId;
use keyspaces::export::Chunks;
use node::Checkpoint;
use rpc::{Cause, Codec, StreamMethod};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use types::{NodeId, Slot};

use crate::cluster::{Cluster, first_answer};
use crate::error::{CallError, NoAnswer, ReplicaError};
use crate::frames::Framing;

const CHECKPOINT: StreamMethod<AtLeast> = StreamMethod::new("archive.checkpoint", Codec::WIRE);

const FRAMING: Framing = Framing { frame_bytes_max: 1 << 30, silence_max: Duration::from_secs(120) };
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);
const PIPE_BYTES: usize = 256 << 10;

/// Asks for the state of a group at `slot` or later.
#[derive(Clone, Copy)]
pub(crate) struct AtLeast {
    pub(crate) group: GroupId,
    pub(crate) slot: Slot,
}

types::wire_fields! { AtLeast { group, slot } }

impl Cluster {
    pub(crate) fn serve_checkpoints(self: &Arc<Self>) {
        let served = self.clone();
        self.host().keep_serving(self.host().rpc().serve_streams(&CHECKPOINT, move |wanted: AtLeast| {
            let cluster = served.clone();
            Ok(move |stream| {
                cluster.host().clone().spawn(async move {
                    match cluster.local_checkpoint(wanted).await {
                        Ok(checkpoint) => send(checkpoint, stream).await,
                        Err(error) => error.log(wanted.group),
                    }
                });
            })
        }));
    }

    /// A checkpoint of `group` at `slot` or later, and its slot, from the first of `hosts` that has one.
    ///
    /// # Errors
    /// None has. A checkpoint that cannot be read to its end yields an error with the cause.
    pub fn checkpoint<'a>(
        &'a self,
        hosts: &'a [NodeId],
        group: GroupId,
        slot: Slot,
    ) -> BoxFuture<'a, Result<(Slot, Chunks), NoAnswer>> {
        Box::pin(async move {
            let open = |host| async move {
                let opened =
                    tokio::time::timeout(OPEN_TIMEOUT, self.checkpoint_on(host, AtLeast { group, slot }));
                opened.await.map_err(|_| self.call_error(host, rpc::CallError::Unknown(Cause::TimedOut)))?
            };
            Ok(first_answer(group, hosts, open).await?.1)
        })
    }

    pub(crate) async fn local_checkpoint(&self, wanted: AtLeast) -> Result<Checkpoint, ReplicaError> {
        let node = self.replica_at(wanted.group, wanted.slot).await?.node.clone();
        node.checkpoint().await.ok_or(ReplicaError::Stopped)
    }

    async fn checkpoint_on(&self, host: NodeId, wanted: AtLeast) -> Result<(Slot, Chunks), CallError> {
        let received = if host == self.me() {
            let checkpoint =
                self.local_checkpoint(wanted).await.map_err(|error| self.replica_error(host, error))?;
            // Through a pipe, so that a reader that stalls loses the checkpoint.
            let (near, far) = tokio::io::duplex(PIPE_BYTES);
            self.host().spawn(send(checkpoint, far));
            receive(near).await
        } else {
            let stream = self.host().rpc().open(host, &CHECKPOINT, &wanted, OPEN_TIMEOUT).await;
            receive(stream.map_err(|cause| self.call_error(host, cause))?).await
        };
        received.map_err(|error| self.replica_error(host, format_args!("it has sent no checkpoint: {error}")))
    }
}

async fn send(checkpoint: Checkpoint, mut out: impl AsyncWrite + Unpin) {
    let sent = async {
        out.write_u64_le(checkpoint.at().0.0).await?;
        FRAMING.send(chunks_of(checkpoint), &mut out).await
    };
    if let Err(error) = sent.await {
        tracing::debug!("a checkpoint for the archive or a mirror has ended early: {error}");
    }
}

async fn receive(mut input: impl AsyncRead + Unpin + Send + 'static) -> io::Result<(Slot, Chunks)> {
    Ok((Slot(input.read_u64_le().await?), FRAMING.receive(input)))
}

fn chunks_of(checkpoint: Checkpoint) -> Chunks {
    let chunks = stream::try_unfold(Some((checkpoint, 0)), |next| async move {
        let Some((mut checkpoint, index)) = next else { return Ok(None) };
        let (read, checkpoint) =
            serving::spawn_blocking(move || (checkpoint.chunk(index), checkpoint)).await?;
        let missing = || io::Error::other(format!("the checkpoint has no chunk {index}"));
        let (chunk, is_last) = read.map_err(io::Error::other)?.ok_or_else(missing)?;
        Ok(Some((chunk, (!is_last).then_some((checkpoint, index + 1)))))
    });
    chunks.boxed()
}
