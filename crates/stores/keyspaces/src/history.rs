//! How a model takes part in cuts and in the continuous archive: it captures a shard at one slot, and replays its log.
//!
//! A keyspace of a model without a [`History`] is exported as it is at the time, beside the cut.
//!
//! Not here: cuts (`backup`), and the archive's files (`timeline`).

use std::io;
use std::path::Path;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use node::{Keyring, ReplayedMachine, Summarizers, Summary};
use rpc::{Codec, Method};
use state_machine::Content;
use types::Epoch;

use crate::cluster::Keyspaces;
use crate::export::{Export, Request};
use crate::group::RunningGroup;

/// What a member's archive is told before a deletion. The answer says whether it has all of the keyspace's writes.
pub const DELETING: Method<Deletion, bool> = Method::new("keyspaces.deleting", Codec::WIRE, Codec::WIRE);

/// A keyspace that is about to be deleted.
#[derive(Clone, Debug)]
pub struct Deletion {
    /// Its name.
    pub keyspace: String,
    /// Who has asked for that.
    pub user: Option<String>,
}

types::wire_fields! { Deletion { keyspace, user } }

impl Keyspaces {
    /// Lets the continuous archive, if there is one, store the last writes of a keyspace that is about to be deleted. It waits for a
    /// few seconds at most. From now on the keyspace's writes wait, too.
    pub fn announce_deletion(&self, keyspace: &str, user: Option<&str>) -> BoxFuture<'_, ()> {
        let deletion = Deletion { keyspace: keyspace.to_owned(), user: user.map(str::to_owned) };
        Box::pin(async move { _ = self.rpc().call_local(&DELETING, &deletion).await })
    }
}

/// The past states of a model whose shards are consensus groups.
pub trait History: Send + Sync {
    /// The state that a running replica shows now. It is called between two entries, so it must take constant time.
    ///
    /// # Errors
    /// The state cannot be read.
    fn capture(&self, group: &RunningGroup) -> io::Result<Box<dyn Capture>>;

    /// An empty shard that entries can be replayed on. It may keep files in `directory`, which is new. Blocks.
    ///
    /// # Errors
    /// The directory cannot be used.
    fn replay(&self, directory: &Path, keys: Option<&Keyring>) -> io::Result<Box<dyn Replay>>;

    /// Whether a replayed shard lives in memory, and not in its directory.
    fn replays_in_memory(&self) -> bool;

    /// Adds what describes the mass changes of its machine. By default they show only as a fall in the number of keys.
    fn add_summarizer(&self, _summarizers: &mut Summarizers) {}

    /// The user behind a [`Summary::client`], if that client is this member's.
    fn user_of(&self, _client: &str) -> Option<String> {
        None
    }
}

/// One shard at one slot. Later writes do not show in it. Its methods may block.
pub trait Capture: Send + Sync {
    /// How many keys clients have stored in it. `keyspace` is its keyspace's name.
    ///
    /// # Errors
    /// The state cannot be read; likewise below.
    fn keys(&self, keyspace: &str) -> io::Result<u64>;

    /// Its revision or zxid, if the model has a number that a restore must not take back.
    fn revision(&self) -> Option<i64> {
        None
    }

    /// Its part of a backup file, as [`Exporter::running`](crate::export::Exporter::running) gives it. Of its prepared transactions,
    /// those in `committed` take effect, and the others are left out.
    fn export(&self, request: &Request, committed: &[Bytes]) -> io::Result<Export>;

    /// Whether it holds prepared transactions, so that its export depends on their decisions.
    fn has_prepared(&self) -> bool {
        false
    }

    /// Asked of the keyspace `system`: the prepared transactions of any keyspace that are decided to commit.
    fn commit_decisions(&self) -> io::Result<Vec<Bytes>> {
        Ok(Vec::new())
    }
}

/// One shard that is rebuilt from an archive. Its methods block.
pub trait Replay: Send {
    /// Takes the base and the entries.
    fn machine(&mut self) -> &mut dyn ReplayedMachine;

    /// Its state now.
    ///
    /// # Errors
    /// The state cannot be read or written; likewise below.
    fn capture(&self) -> io::Result<Box<dyn Capture>>;

    /// Applies the next entry, and says what it did to `key`. The caller fills in each summary's slot and time.
    fn trace(&mut self, key: &[u8], entry: &(Epoch, Content)) -> io::Result<Vec<Summary>>;
}
