//! The table of file formats. Each holds one keyspace.

use std::path::Path;

use bytes::Bytes;
use client::Client;
use encryption::Keyring;
use etcd_proto::authpb::{Role, User};
use recovery_core::restore::Bump;
use report::failure::{Failure, Outcome};
use tonic::async_trait;

use crate::generic::GenericFormat;
use crate::prefix::ByPrefix;

/// The formats of a program, in the order in which a file or a keyspace is tried against them.
#[derive(Clone, Copy)]
pub struct Formats(pub &'static [&'static dyn Format]);

/// A file that has been read whole and found sound.
pub type Verified = Box<dyn BackupFile>;

/// How a file is restored.
#[derive(Clone, Copy)]
pub struct Restore {
    /// Whether the keyspace may hold a part of the same file.
    pub resumes: bool,
    /// Raises the revision or zxid.
    pub bump: Bump,
}

/// Users and roles.
#[derive(Default)]
pub struct Auth {
    /// Whether authentication is on.
    pub is_enabled: bool,
    /// Grows with every change of a user or a role.
    pub revision: u64,
    /// The roles, as etcd has them.
    pub roles: Vec<Role>,
    /// The users, likewise.
    pub users: Vec<User>,
    /// The same as Althing stores them, with all that etcd lacks.
    pub stored: Option<Bytes>,
}

/// A kind of backup file.
#[async_trait(?Send)]
pub trait Format {
    /// The model whose keyspaces it holds; `None` for every model without a format of its own.
    fn model(&self) -> Option<&'static str>;

    /// Whether a file starts like one of this format.
    fn matches_file(&self, path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure>;

    /// Whether the client's keyspace is saved in this format.
    async fn matches_keyspace(&self, client: &Client) -> Result<bool, Failure>;

    /// Saves the client's keyspace by its model's own API, which members of every release have. The file gets its name only once it is verified and durable.
    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure>;

    /// The same, with every write that was acknowledged before this call. Only etcd's `save` promises less, to work without a quorum.
    async fn save_latest(
        &self,
        client: &Client,
        path: &Path,
        keys: Option<&Keyring>,
    ) -> Result<Verified, Failure> {
        self.save(client, path, keys).await
    }

    /// Reads a file whole, and compares its checksum if it has one.
    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure>;
}

/// One keyspace's backup.
#[async_trait(?Send)]
pub trait BackupFile {
    /// The model of the keyspace.
    fn model(&self) -> &str;

    /// Refuses a file without a checksum, which some formats allow. `name` is the file's.
    fn require_checksum(&self, _name: &str) -> Result<(), Failure> {
        Ok(())
    }

    /// Says what it holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome;

    /// The same without users and roles, which the restore of one keyspace leaves alone.
    fn report_data(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        self.report(client, what, keyspace)
    }

    /// Refuses the client's keyspace unless it is empty.
    async fn check_target(&self, client: &Client) -> Result<(), Failure>;

    /// Writes the data into the client's keyspace, which must be empty unless an earlier attempt is resumed.
    async fn restore(&self, client: &Client, how: Restore) -> Result<(), Failure>;

    /// Writes what starts to expire, once the data of all keyspaces is there. It may be repeated.
    async fn finish(&self, _client: &Client, _how: Restore) -> Result<(), Failure> {
        Ok(())
    }

    /// Removes all that would expire, for a copy that is only looked at.
    fn keep_forever(&mut self) {}

    /// Prepares it to take the place of the client's keyspace, and returns a bump that takes it past that keyspace.
    async fn succeed(&mut self, _client: &Client) -> Result<i64, Failure> {
        Ok(0)
    }

    /// What can be written over a keyspace that is in use; `None` if the keyspace must be exchanged for another.
    fn in_place(&self) -> Option<Box<dyn InPlace + '_>> {
        None
    }

    /// What brings back the keys of one prefix; `None` if the model cannot.
    fn by_prefix(&self) -> Option<&dyn ByPrefix> {
        None
    }

    /// The users and roles that it holds.
    fn auth(&self) -> Option<&Auth> {
        None
    }
}

/// A backup that ordinary writes can put over a keyspace.
#[async_trait(?Send)]
pub trait InPlace {
    /// Whether the client's keyspace, which is `system`, holds nothing that a client has put there.
    async fn is_unused(&self, client: &Client) -> Result<bool, Failure>;

    /// For a keyspace in use. It is not atomic, and may be repeated.
    async fn replace(&self, client: &Client, recreates_claims: bool) -> Result<(), Failure>;

    /// For an unused `system` of a new cluster: it also gets the backup's leases, and goes on past its revision.
    async fn adopt(&self, client: &Client, bump: Bump) -> Result<(), Failure>;
}

impl Formats {
    /// The format in which a model's keyspaces are saved.
    pub(crate) fn of_model(self, model: &str) -> &'static dyn Format {
        self.0.iter().copied().find(|format| format.model() == Some(model)).unwrap_or(&GenericFormat)
    }

    /// The format of a file.
    pub fn of_file(self, path: &Path, keys: Option<&Keyring>) -> Result<&'static dyn Format, Failure> {
        for &format in self.0 {
            if format.matches_file(path, keys)? {
                return Ok(format);
            }
        }
        Ok(self.of_model(keyspaces::ETCD))
    }

    /// The format in which the client's keyspace is saved. That of `default` is known without asking.
    pub(crate) async fn of_keyspace(self, client: &Client) -> Result<&'static dyn Format, Failure> {
        if client.keyspace().is_some_and(|name| name != keyspaces::DEFAULT) {
            for &format in self.0 {
                if format.matches_keyspace(client).await? {
                    return Ok(format);
                }
            }
        }
        Ok(self.of_model(keyspaces::ETCD))
    }
}
