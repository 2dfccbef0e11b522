//! An RDB file in memory that has been verified, and what is reported of any.

use std::collections::BTreeSet;
use std::path::Path;

use backup_files::file::magic;
use encryption::Keyring;
use redis_machine::RdbFile;
use serde_json::json;

use client::Client;
use report::failure::{Failure, Outcome};
use report::output;

/// The data of a running Redis.
pub struct Dump(pub(super) RdbFile);

/// What a file holds.
#[derive(Default)]
pub(super) struct Totals {
    /// Including the expired ones.
    pub(super) keys: usize,
    pub(super) expired: usize,
    pub(super) libraries: usize,
    /// Whether it has a checksum.
    pub(super) is_verified: bool,
    /// The module types whose own records were skipped.
    pub(super) modules: BTreeSet<String>,
}

impl Dump {
    /// Whether the file starts like an RDB file.
    ///
    /// # Errors
    /// It cannot be read or decrypted.
    pub fn is_rdb(path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        Ok(magic::<6>(path, keys)?.is_some_and(|start| RdbFile::has_magic(&start)))
    }

    pub(super) fn parse(bytes: Vec<u8>, name: &str) -> Result<Dump, Failure> {
        RdbFile::parse(bytes.into())
            .map(Dump)
            .map_err(|error| Failure::new(format_args!("cannot use {name}: {error}")))
    }

    pub(super) fn totals(&self) -> Totals {
        let mut totals = Totals { is_verified: self.0.is_verified, ..Totals::default() };
        totals.add(&self.0);
        totals
    }
}

impl Totals {
    pub(super) fn add(&mut self, piece: &RdbFile) {
        let now_ms = redis_store::unix_ms();
        self.keys += piece.keys.len();
        self.expired += piece.keys.iter().filter(|key| key.expires_ms.is_some_and(|ms| ms < now_ms)).count();
        self.libraries += piece.libraries.len();
        self.modules.extend(piece.skipped_modules.iter().cloned());
    }

    /// A warning of what it has, and a keyspace does not get.
    pub(super) fn skipped(&self) -> Option<String> {
        let names = Vec::from_iter(self.modules.iter().map(String::as_str)).join(", ");
        (!names.is_empty()).then(|| {
            format!("what modules keep apart from keys, such as search indexes, is not copied: {names}")
        })
    }

    /// Says what it holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
    ///
    /// # Errors
    /// Standard output cannot be written.
    pub(super) fn print(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        let Totals { keys, expired, libraries, is_verified, .. } = *self;
        self.skipped().iter().for_each(output::warning);
        let keys = keys - expired;
        if client.json {
            let mut fields =
                json!({ "keys": keys, "expired": expired, "libraries": libraries, "verified": is_verified });
            if let Some(keyspace) = keyspace {
                fields["keyspace"] = keyspace.into();
            }
            return output::json(&fields);
        }
        let omitted = if expired > 0 { format!("; {expired} more keys have expired") } else { String::new() };
        output::line(format_args!("{what}: {}{omitted}", super::describe_contents(keys, libraries)))?;
        if !is_verified {
            output::line("unverified: the file has no checksum, so damage to its values cannot be detected")?;
        }
        Ok(())
    }
}
