//! Reads a keyspace's data: whole, piece by piece, or by key.

use backup_files::file::SILENCE_MAX;
use http_body_util::BodyExt;
use redis_machine::{DbKey, DumpedKey, RdbFile};
use report::failure::Failure;
use tonic::body::Body;
use types::Wire;

use super::Target;
use super::detach::off_thread;

const PIECE_BYTES: usize = 1 << 20;

/// A download that is under way. While it is not read, it may hold up other answers on its connection.
pub(super) struct Export {
    /// `None` once it has ended.
    body: Option<Body>,
    /// The file's header, and what follows the current piece.
    unread: Vec<u8>,
    current: RdbFile,
}

pub(super) async fn whole(target: &Target) -> Result<RdbFile, Failure> {
    let body = target.get("rdb").await?.collect().await.map_err(Failure::new)?;
    off_thread(|| RdbFile::parse(body.to_bytes())).await.map_err(Failure::new)
}

/// Those of `keys` that exist.
pub(super) async fn dump(target: &Target, keys: &[DbKey]) -> Result<Vec<DumpedKey>, Failure> {
    let body = target.call("fallback/keys", keys.to_vec().to_bytes()).await?;
    Wire::from_bytes(body.collect().await.map_err(Failure::new)?.to_bytes()).map_err(Failure::new)
}

impl Export {
    pub(super) async fn start(target: &Target) -> Result<Export, Failure> {
        Ok(Export { body: Some(target.get("rdb").await?), unread: Vec::new(), current: RdbFile::default() })
    }

    /// A piece has no keys while a large value arrives.
    pub(super) async fn next_piece(&mut self) -> Result<Option<&RdbFile>, Failure> {
        if self.body.is_none() {
            return Ok(None);
        }
        let wanted = PIECE_BYTES.max(2 * self.unread.len());
        while self.unread.len() < wanted
            && let Some(body) = &mut self.body
        {
            match tokio::time::timeout(SILENCE_MAX, body.frame()).await.map_err(unreadable)? {
                Some(frame) => {
                    self.unread.extend_from_slice(&frame.map_err(unreadable)?.into_data().unwrap_or_default())
                }
                None => self.body = None,
            }
        }
        // This leaves out the last bytes, which may be the checksum.
        let (records, _) =
            RdbFile::locate_records(&self.unread, self.unread.len() as u64).map_err(unreadable)?;
        let start = records.start as usize;
        let records = self.unread[start..records.end as usize].to_vec();
        let (piece, len) =
            self.current.parse_next(records.into(), self.body.is_none()).map_err(unreadable)?;
        self.unread.drain(start..start + len);
        self.current = piece;
        Ok(Some(&self.current))
    }
}

fn unreadable(why: impl std::fmt::Display) -> Failure {
    Failure::new(format_args!("cannot read the keyspace: {why}"))
}
