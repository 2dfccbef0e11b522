//! Puts single keys of a backup into a keyspace that is in use.
//!
//! It runs `RESTORE` and `UNLINK`, so tracking clients, blocked pops, notifications and followers see each key as they see a client's write.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use redis_machine::limits::DATABASES;
use redis_machine::{Batch, Commands, DbKey, DumpedKey, Request, slot_of};
use service_kit::ApiError;

use super::RdbKeyspace;
use crate::reply::Reply;
use crate::shard::Mode;

/// Changes of whole keys. Sending them twice does no harm.
#[derive(Debug, Default)]
pub struct KeyEdits {
    /// Whether `restored` overwrites the keys that exist. Otherwise those stay as they are.
    pub overwrites: bool,
    /// The keys to write.
    pub restored: Vec<DumpedKey>,
    /// The keys to delete.
    pub deleted: Vec<DbKey>,
}

types::wire_fields! {
    KeyEdits { overwrites, restored, deleted }
}

impl RdbKeyspace<'_> {
    /// Applies `edits`, in one entry for each shard and database.
    ///
    /// # Errors
    /// The keyspace is being resharded, or a shard refuses or does not answer. Some keys may have changed.
    pub fn edit_keys(&self, edits: KeyEdits) -> BoxFuture<'_, Result<(), ApiError>> {
        Box::pin(async move {
            if self.layout.reshard.is_some() {
                return Err(ApiError::conflict(
                    "the keyspace is being resharded; try again when that is done",
                ));
            }
            let databases = if self.layout.is_cluster() { 1 } else { DATABASES };
            let mut batches = BTreeMap::<_, (Commands, usize)>::new();
            let mut add = |db: u8, args: &[&[u8]]| {
                if usize::from(db) >= databases {
                    return Err(ApiError::conflict(format_args!("the keyspace has no database {db}")));
                }
                let (commands, count) =
                    batches.entry((self.layout.map.shard_of(slot_of(args[1])), db)).or_default();
                commands.push(args);
                *count += 1;
                Ok(())
            };
            for DumpedKey { db, name, expires_ms, payload } in &edits.restored {
                // To `RESTORE`, 0 is no expiry time.
                let expiry = expires_ms.map_or(0, |ms| ms.max(1)).to_string();
                let mut args = vec![&b"RESTORE"[..], name, expiry.as_bytes(), payload, b"ABSTTL"];
                args.extend(edits.overwrites.then_some(&b"REPLACE"[..]));
                add(*db, &args)?;
            }
            for DbKey { db, key } in &edits.deleted {
                add(*db, &[b"UNLINK", key])?;
            }
            for ((shard, db), (commands, count)) in batches {
                let batch = Batch { db, shard: self.layout.position(shard), commands, ..Batch::default() };
                let outcome = self.link(shard).run(&mut Request::Batch(batch), Mode::Log).await?;
                check_replies(&outcome.replies, count)?;
            }
            Ok(())
        })
    }
}

fn check_replies(mut replies: &[u8], count: usize) -> Result<(), ApiError> {
    for _ in 0..count {
        match Reply::decode(&mut replies) {
            // `BUSYKEY`: a client has created the key since the plan was made, and its write stays.
            Ok(Reply::Error(error)) if !error.starts_with("BUSYKEY") => {
                return Err(ApiError::conflict(error));
            }
            Ok(_) => {}
            Err(_) => return Err(ApiError::unavailable("a shard has not answered for every key")),
        }
    }
    Ok(())
}
