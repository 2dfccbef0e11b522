//! RDB files into and out of Redis keyspaces.
//!
//! ```text
//!   files ─────▶ DumpFile (verified whole) ──┬──▶ upload.rs ──┬──▶ the keyspace's API ──▶ a file
//!   redis:// ─┬▶ Dump (in memory) ───────────┘                │
//!             ├▶ replication.rs ──▶ feed.rs ──────────────────┤
//!             └▶ scan/, where replication is refused ─────────┘
//! ```

mod census;
mod cluster;
mod config;
mod connection;
mod cut_over;
mod detach;
mod dump;
mod export;
pub mod fallback;
mod feed;
mod fence;
mod files;
mod follow;
mod info;
mod lifetimes;
mod lineage;
mod listeners;
mod once;
mod pieces;
mod plan;
mod prefix;
mod primary;
mod progress;
mod rehearsal;
mod replica;
mod replication;
mod scan;
mod slot_guard;
mod snapshots;
mod source;
mod upload;
mod users;
mod verify;
mod way_in;
mod writers;

pub use census::{NO_DATABASE, PROBED_DATABASES_MAX, is_past_last_database};
pub use cluster::SlotOwner;
pub use config::RedisConfig;
pub use connection::Connection;
pub use files::import_files;
pub use follow::{follow, promote};
pub use info::part;
pub use once::import_url;
pub use plan::RedisPlan;
pub use rehearsal::Rehearsed;
pub use replica::await_replica;
pub use source::{endpoint, is_url};
pub use users::RedisUser;
pub use way_in::WayIn;

use std::path::Path;

use api_types::rdb::Contents;
use backup_files::file::{chunks_of, save_chunks};
use backup_files::format::{BackupFile, Format, Restore, Verified};
use backup_files::prefix::ByPrefix;
use client::Client;
use encryption::Keyring;
use report::failure::{Failure, Outcome};
use tonic::async_trait;

use crate::target;
use dump::Dump;
use pieces::DumpFile;
use upload::upload_file;

/// The first byte of the payload of a string.
const RDB_STRING: u8 = 0;

type Target = target::Target<Contents>;

impl target::Contents for Contents {
    const MODEL: &str = redis_store::MODEL;
    const TITLE: &str = "Redis";
    const PATH: &str = api_types::rdb::PATH;
    const HOW_TO_EMPTY: &str = "use a new keyspace, or empty it with FLUSHALL and FUNCTION FLUSH";

    fn describe(&self) -> Option<String> {
        let Contents { keys, libraries, .. } = *self;
        (keys > 0 || libraries > 0).then(|| describe_contents(keys, libraries))
    }
}

/// Few keyspaces have functions, so they are named only if there are any.
fn describe_contents(keys: usize, libraries: usize) -> String {
    match libraries {
        0 => format!("{keys} keys"),
        1 => format!("{keys} keys and 1 function library"),
        _ => format!("{keys} keys and {libraries} function libraries"),
    }
}

/// Redis's own file format.
pub struct RdbFormat;

#[async_trait(?Send)]
impl Format for RdbFormat {
    fn model(&self) -> Option<&'static str> {
        Some(redis_store::MODEL)
    }

    fn matches_file(&self, path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        Dump::is_rdb(path, keys)
    }

    async fn matches_keyspace(&self, client: &Client) -> Result<bool, Failure> {
        Ok(Target::find(client).await?.is_some())
    }

    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        let body = Target::open(client).await?.get("rdb").await?;
        Ok(Box::new(save_chunks(chunks_of(body), path, keys, DumpFile::read).await?))
    }

    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        Ok(Box::new(DumpFile::read(path, keys)?))
    }
}

#[async_trait(?Send)]
impl BackupFile for DumpFile {
    fn model(&self) -> &str {
        redis_store::MODEL
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        self.totals.print(client, what, keyspace)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        Target::empty(client).await.map(drop)
    }

    async fn restore(&self, client: &Client, how: Restore) -> Result<(), Failure> {
        let target = if how.resumes { Target::open(client).await? } else { Target::empty(client).await? };
        upload_file(&target, self).await
    }

    fn keep_forever(&mut self) {
        (self.is_persistent, self.totals.expired) = (true, 0);
    }

    fn by_prefix(&self) -> Option<&dyn ByPrefix> {
        Some(self)
    }

    fn require_checksum(&self, name: &str) -> Result<(), Failure> {
        match self.totals.is_verified {
            true => Ok(()),
            false => Err(Failure::new(format_args!("{name} has no checksum: it is damaged"))),
        }
    }
}

fn warn_of_incomplete_import<E>(_: &E) {
    report::output::warning("the keyspace may hold an incomplete import; start again with an empty one");
}
