//! An RDB file that has been verified.

use std::path::Path;
use std::process::ExitCode;

use encryption::{FileReader, Keyring};
use redis::RdbFile;
use serde_json::json;

use crate::file::{magic, unreadable};
use client::Client;
use report::failure::{Failure, Outcome};
use report::output;

/// It is held in memory, as its data will be.
pub struct Dump(pub(super) RdbFile);

impl Dump {
    /// Whether the file starts like an RDB file.
    ///
    /// # Errors
    /// It cannot be read or decrypted.
    pub fn is_rdb(path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        Ok(magic::<6>(path, keys)?.is_some_and(|start| RdbFile::has_magic(&start)))
    }

    /// Reads and verifies a file.
    ///
    /// # Errors
    /// It cannot be read, is damaged, or holds something that no keyspace takes.
    pub fn read(path: &Path, keys: Option<&Keyring>) -> Result<Dump, Failure> {
        let name = path.display().to_string();
        Dump::parse(FileReader::read_all(path, keys).map_err(|error| unreadable(&name, error))?, &name)
    }

    pub(super) fn parse(bytes: Vec<u8>, name: &str) -> Result<Dump, Failure> {
        RdbFile::parse(bytes.into())
            .map(Dump)
            .map_err(|error| Failure::new(format_args!("cannot use {name}: {error}")))
    }

    /// Whether it has a checksum.
    pub fn is_verified(&self) -> bool {
        self.0.is_verified
    }

    /// Says what it holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub fn print(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        let (file, now_ms) = (&self.0, redis_store::unix_ms());
        let expired = file.keys.iter().filter(|key| key.expires_ms.is_some_and(|ms| ms < now_ms)).count();
        let (keys, libraries) = (file.keys.len() - expired, file.libraries.len());
        if client.json {
            let mut fields = json!({ "keys": keys, "expired": expired, "libraries": libraries, "verified": file.is_verified });
            if let Some(keyspace) = keyspace {
                fields["keyspace"] = keyspace.into();
            }
            return output::json(&fields);
        }
        output::line(format_args!(
            "{what}: {keys} keys and {libraries} function libraries; {expired} more keys have expired"
        ))?;
        if !file.is_verified {
            output::line("unverified: the file has no checksum, so damage to its values cannot be detected")?;
        }
        Ok(ExitCode::SUCCESS)
    }
}
