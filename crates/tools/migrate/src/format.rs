//! The table of file formats. Each holds one keyspace.

use std::path::Path;

use client::Client;
use encryption::Keyring;
use report::failure::{Failure, Outcome};
use tonic::async_trait;

use crate::ImportOptions;
use crate::bump::Bump;
use crate::etcd::{Auth, EtcdFormat, Overwrite};
use crate::eventual::EventualFormat;
use crate::generic::GenericFormat;
use crate::rdb::RdbFormat;
use crate::znode_image::ImageFormat;

/// In the order in which a keyspace is asked for its format. An eventual one comes first, because it answers without a quorum.
/// etcd's files have no magic bytes, so that format comes last and takes whatever is left.
const FORMATS: [&dyn Format; 5] = [&EventualFormat, &RdbFormat, &ImageFormat, &GenericFormat, &EtcdFormat];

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

    /// Restores a file into the client's keyspace, and says what it held.
    async fn import(&self, client: &Client, path: &Path, options: &ImportOptions) -> Outcome {
        let file = self.read(path, options.keys.as_ref())?;
        file.restore(client, Restore { resumes: false, bump: Bump::given(options.bump_revision) }).await?;
        file.report(client, "imported", None)
    }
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
    fn in_place(&self) -> Option<Overwrite<'_>> {
        None
    }

    /// The users and roles that it holds.
    fn auth(&self) -> Option<&Auth> {
        None
    }
}

/// The format in which a model's keyspaces are saved.
pub fn of_model(model: &str) -> &'static dyn Format {
    FORMATS.into_iter().find(|format| format.model() == Some(model)).unwrap_or(&GenericFormat)
}

/// The format of a file.
pub fn of_file(path: &Path, keys: Option<&Keyring>) -> Result<&'static dyn Format, Failure> {
    for format in FORMATS {
        if format.matches_file(path, keys)? {
            return Ok(format);
        }
    }
    Ok(&EtcdFormat)
}

/// The format in which the client's keyspace is saved. That of `default` is known without asking.
pub async fn of_keyspace(client: &Client) -> Result<&'static dyn Format, Failure> {
    if client.keyspace().is_some_and(|name| name != keyspaces::DEFAULT) {
        for format in FORMATS {
            if format.matches_keyspace(client).await? {
                return Ok(format);
            }
        }
    }
    Ok(&EtcdFormat)
}
