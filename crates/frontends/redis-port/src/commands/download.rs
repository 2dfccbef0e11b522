//! What `redis-cli --rdb` gets: the whole keyspace as an RDB file, and no stream of writes after it.

use http_body_util::BodyExt;
use redis_machine::Error;
use redis_store::RdbKeyspace;
use serving::http::Body;
use types::Rng;

use crate::session::Session;

/// A file that is being sent. Its length is not known in advance, so a random mark ends it.
pub(crate) struct Download {
    file: Body,
    mark: String,
}

impl Download {
    /// Writes the start of the reply to `SYNC`, or an error.
    pub(crate) async fn start(session: &mut Session) -> Option<Download> {
        let hub = &session.hub;
        let file =
            async { RdbKeyspace::open(&hub.host, &hub.keyspaces, &hub.name).await?.export().await }.await;
        let file = file.inspect_err(|error| session.out.error(&Error::new(error))).ok()?;
        let mut rng = Rng::new(hub.next_seed());
        let mark = format!("{:020}{:020}", rng.next_u64(), rng.next_u64());
        session.out.bytes.extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
        Some(Download { file, mark })
    }

    /// Appends the next part, and returns whether more follows. After a failure the mark is left out, so the client fails too.
    pub(crate) async fn write_next(&mut self, out: &mut Vec<u8>) -> bool {
        match self.file.frame().await {
            Some(Ok(frame)) => {
                out.extend_from_slice(&frame.into_data().unwrap_or_default());
                return true;
            }
            Some(Err(error)) => tracing::warn!("cannot send an RDB file: {error}"),
            None => out.extend_from_slice(self.mark.as_bytes()),
        }
        false
    }
}
