//! Sends chunks from one member to another: `(length:u32 bytes)* 0:u32`. A stream that ends earlier has failed.
//!
//! A sender that fails writes the length [`FAILED`], and one frame with the reason.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use keyspaces::export::Chunks;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const FAILED: u32 = u32::MAX;
/// A frame's buffer grows past this only as its bytes arrive.
const RESERVED_BYTES_MAX: u32 = 4 << 20;
/// A reader that takes no frame for this long is dropped, since what it reads keeps old files or memory.
const STALL_MAX: Duration = Duration::from_secs(600);

/// The limits of one kind of stream.
#[derive(Clone, Copy)]
pub(crate) struct Framing {
    /// A longer chunk is split.
    pub(crate) frame_bytes_max: u32,
    pub(crate) silence_max: Duration,
}

/// Why a stream has ended early.
#[derive(Debug, thiserror::Error)]
enum Broken {
    #[error("the member with the replica has failed: {0}")]
    Sender(String),
    #[error("the member with the replica stopped sending it: {0}")]
    Connection(#[source] io::Error),
    #[error("the member with the replica has sent nothing for {0:?}")]
    Silent(Duration),
    #[error("the member with the replica has sent a frame of {0} bytes")]
    TooLarge(u32),
}

impl Framing {
    /// Returns the error of `chunks`, too.
    pub(crate) async fn send(
        self,
        mut chunks: Chunks,
        out: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        loop {
            match chunks.try_next().await {
                Ok(Some(chunk)) => {
                    for frame in chunk.chunks(self.frame_bytes_max as usize) {
                        write(out, frame).await?;
                    }
                }
                Ok(None) => return write(out, b"").await,
                Err(error) => {
                    drop(chunks);
                    tracing::warn!("cannot read a replica for a backup, the archive or a mirror: {error}");
                    tokio::time::timeout(STALL_MAX, out.write_u32_le(FAILED)).await??;
                    return write(out, error.to_string().as_bytes()).await.and(Err(error));
                }
            }
        }
    }

    pub(crate) fn receive(self, input: impl AsyncRead + Unpin + Send + 'static) -> Chunks {
        let chunks = stream::try_unfold(input, move |mut input| async move {
            let frame = self.read(&mut input).await?;
            Ok((!frame.is_empty()).then_some((frame, input)))
        });
        chunks.boxed()
    }

    pub(crate) async fn read(self, input: &mut (impl AsyncRead + Unpin)) -> io::Result<Bytes> {
        let frame = async {
            let length = input.read_u32_le().await.map_err(Broken::Connection)?;
            if length != FAILED {
                return self.read_body(input, length).await;
            }
            let length = input.read_u32_le().await.map_err(Broken::Connection)?;
            Err(Broken::Sender(String::from_utf8_lossy(&self.read_body(input, length).await?).into_owned()))
        };
        let frame = tokio::time::timeout(self.silence_max, frame).await;
        frame.unwrap_or(Err(Broken::Silent(self.silence_max))).map_err(io::Error::other)
    }

    async fn read_body(self, input: &mut (impl AsyncRead + Unpin), length: u32) -> Result<Bytes, Broken> {
        if length > self.frame_bytes_max {
            return Err(Broken::TooLarge(length));
        }
        let mut frame = Vec::with_capacity(length.min(RESERVED_BYTES_MAX) as usize);
        input.take(length.into()).read_to_end(&mut frame).await.map_err(Broken::Connection)?;
        if frame.len() < length as usize {
            return Err(Broken::Connection(io::ErrorKind::UnexpectedEof.into()));
        }
        Ok(frame.into())
    }
}

pub(crate) async fn write(out: &mut (impl AsyncWrite + Unpin), frame: &[u8]) -> io::Result<()> {
    let write = async {
        out.write_u32_le(frame.len() as u32).await?;
        out.write_all(frame).await
    };
    tokio::time::timeout(STALL_MAX, write).await?
}
