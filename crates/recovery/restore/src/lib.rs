//! Restores a cluster or one keyspace from a backup, or from a moment of the archive.
//!
//! ```text
//!   source: a destination ──▶ chosen: a verified directory ──┬──▶ whole_cluster
//!                                                            └──▶ one_keyspace, or a prefix of it
//! ```
//!
//! It writes through a cluster's API, for `althing snapshot restore` and `althing serve --restore-from` alike.
//!
//! Not here: which steps are taken (`recovery_core::restore`), the files' formats (`backup-files`, `migrate`), and flags.

mod catalog;
mod chosen;
mod cut_off;
mod one_keyspace;
mod planted;
mod ports;
mod prefix;
pub mod remote;
mod session;
pub mod source;
pub mod target;
#[cfg(test)]
mod tests;
mod unfilled;
mod users;
mod version;
mod whole_cluster;

use backup_files::format::Formats;
use encryption::Keyring;

pub use catalog::record_fork;
pub use chosen::{Chosen, Prepared, bump_of, bumps_of_backup, restore_directory};
pub use cut_off::{cut_off_from, warn_of_cut_off};
pub use one_keyspace::restore_keyspace;
pub use prefix::Prefix;
pub use session::{Session, USER_PREFIX};
pub use users::Users;
pub use whole_cluster::restore_files;

/// How to restore.
#[derive(Clone)]
pub struct Options {
    /// The formats that can be read.
    pub formats: Formats,
    /// Decrypts the source, and encrypts temporary files.
    pub keys: Option<Keyring>,
    /// Added to revisions and zxids. Without it they rise with the clock, and so they do with 0 for a destination or one keyspace.
    pub bump_revision: Option<i64>,
    /// Whether a restore over a keyspace in use brings back Consul sessions, and keys whose lease is alive. That revives released locks.
    pub recreates_leased_keys: bool,
    /// Limits the restore of one keyspace to some of its keys.
    pub prefix: Option<Prefix>,
    /// The port of a keyspace that is restored under another name.
    pub copy_port: Option<u16>,
    /// Whether work that was open goes on at once, and is not held in doubt.
    pub resumes_open_work: bool,
    /// Whether it is an exercise even if the cluster has the id of the one that was backed up. With another id it always counts as one.
    pub is_drill: bool,
    /// For `--restore-from`: all members restart afterwards, which empties the memory-only keyspaces. And no operator can place a
    /// keyspace first, so one gives up its number of replicas and its leader zone if the cluster cannot provide them.
    pub is_first_start: bool,
}

impl Options {
    /// With every choice at its default.
    pub fn new(formats: Formats, keys: Option<Keyring>) -> Options {
        Options {
            formats,
            keys,
            bump_revision: None,
            recreates_leased_keys: false,
            prefix: None,
            copy_port: None,
            resumes_open_work: false,
            is_drill: false,
            is_first_start: false,
        }
    }
}
