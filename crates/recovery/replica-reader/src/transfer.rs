//! Sends an export from one member to another: a frame with a header, and then the chunks.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use keyspaces::export::Export;
use tokio::io::{AsyncRead, AsyncWrite};
use types::Wire;

use crate::frames::{Framing, write};

/// An etcd keyspace is read once for its layout before its first byte is sent, which may take minutes.
const FRAMING: Framing = Framing { frame_bytes_max: 1 << 20, silence_max: Duration::from_secs(300) };

#[derive(Default)]
struct Header {
    error: Option<String>,
    covers: Bytes,
    gaps: Vec<String>,
}

types::wire_fields! { Header { error, covers, gaps } }

pub(crate) async fn send(export: io::Result<Export>, mut stream: impl AsyncWrite + Unpin) -> io::Result<()> {
    let Export { covers, gaps, data } = match export {
        Ok(export) => export,
        Err(error) => {
            return write(
                &mut stream,
                &Header { error: Some(error.to_string()), ..Header::default() }.to_bytes(),
            )
            .await;
        }
    };
    write(&mut stream, &Header { error: None, covers, gaps }.to_bytes()).await?;
    FRAMING.send(data, &mut stream).await
}

pub(crate) async fn receive(mut stream: impl AsyncRead + Unpin + Send + 'static) -> io::Result<Export> {
    let Header { error, covers, gaps } =
        Header::from_bytes(FRAMING.read(&mut stream).await?).map_err(io::Error::other)?;
    if let Some(error) = error {
        return Err(io::Error::other(error));
    }
    Ok(Export { covers, gaps, data: FRAMING.receive(stream) })
}

#[cfg(test)]
mod tests {
    use futures_util::stream::{self, StreamExt, TryStreamExt};

    use super::*;

    async fn decode(bytes: &[u8]) -> io::Result<(Vec<String>, Vec<u8>)> {
        let Export { gaps, data, .. } = receive(io::Cursor::new(bytes.to_vec())).await?;
        Ok((gaps, data.try_collect::<Vec<_>>().await?.concat()))
    }

    #[tokio::test]
    async fn an_export_that_is_cut_anywhere_is_an_error() {
        let data = stream::iter(["ab", "", "c"].map(|text| Ok(Bytes::from(text)))).boxed();
        let (gaps, mut sent) = (vec!["a gap".to_owned()], Vec::new());
        send(Ok(Export { gaps: gaps.clone(), ..Export::of(data) }), &mut sent).await.unwrap();
        assert_eq!(decode(&sent).await.unwrap(), (gaps, b"abc".to_vec()));
        for length in 0..sent.len() {
            assert!(decode(&sent[..length]).await.is_err(), "cut at {length}");
        }
    }

    #[tokio::test]
    async fn the_receiver_learns_why_an_export_has_failed() {
        let data = stream::iter([Ok(Bytes::from("ab")), Err(io::Error::other("table 7 is damaged"))]).boxed();
        let mut sent = Vec::new();
        send(Ok(Export::of(data)), &mut sent).await.unwrap_err();
        let error = decode(&sent).await.unwrap_err().to_string();
        assert_eq!(error, "the member with the replica has failed: table 7 is damaged");
    }
}
