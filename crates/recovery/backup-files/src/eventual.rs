//! The backup of an eventual keyspace: every key with its siblings and versions, merged from all members.
//!
//! ```text
//!   file := "ALTHEVT1"  page*  0:u32  sha256 of all before        page := length:u32  rows
//! ```
//!
//! Pages are read one after the other, so the file holds all that was acknowledged before it was begun, and is not of one instant.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use api_types::eventual::RowPage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encryption::{FileReader, FileWriter, Keyring};
use eventual_store::Row;
use serde_json::json;
use sha2::{Digest, Sha256};
use tonic::async_trait;
use types::Wire;

use crate::file::{magic, replace, unreadable, unwritable};
use crate::format::{BackupFile, Format, Restore, Verified};
use crate::retry::{ATTEMPTS, RETRY_DELAY};
use api_types::backup::EVENTUAL_MAGIC as MAGIC;
use client::Client;
use client::eventual::Target;
use report::failure::{Failure, Outcome};
use report::output;

/// A file that has been verified.
pub struct Backup {
    path: PathBuf,
    encryption: Option<Keyring>,
    keys: u64,
}

/// Reads a file page by page.
struct Pages {
    file: FileReader,
    digest: Sha256,
}

/// The keys and versions of an eventual keyspace.
pub struct EventualFormat;

#[async_trait(?Send)]
impl Format for EventualFormat {
    fn model(&self) -> Option<&'static str> {
        Some(keyspaces::EVENTUAL)
    }

    fn matches_file(&self, path: &Path, keys: Option<&Keyring>) -> Result<bool, Failure> {
        Ok(magic(path, keys)? == Some(MAGIC))
    }

    async fn matches_keyspace(&self, client: &Client) -> Result<bool, Failure> {
        Ok(Target::find(client).await?.is_some())
    }

    async fn save(&self, client: &Client, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        let target = Target::open(client).await?;
        let verified = replace(path, async |file| {
            Backup::write(&target, file.as_file_mut(), path, keys).await?;
            Backup::read(file.path(), keys)
        });
        Ok(Box::new(Backup { path: path.to_owned(), ..verified.await? }))
    }

    fn read(&self, path: &Path, keys: Option<&Keyring>) -> Result<Verified, Failure> {
        Ok(Box::new(Backup::read(path, keys)?))
    }
}

#[async_trait(?Send)]
impl BackupFile for Backup {
    fn model(&self) -> &str {
        keyspaces::EVENTUAL
    }

    fn report(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        self.print(client, what, keyspace)
    }

    async fn check_target(&self, client: &Client) -> Result<(), Failure> {
        Backup::empty_target(client).await.map(drop)
    }

    async fn restore(&self, client: &Client, how: Restore) -> Result<(), Failure> {
        self.upload(&if how.resumes {
            Target::open(client).await?
        } else {
            Backup::empty_target(client).await?
        })
        .await
    }
}

impl Backup {
    async fn write(
        target: &Target,
        file: &mut File,
        path: &Path,
        keys: Option<&Keyring>,
    ) -> Result<(), Failure> {
        let cannot = |error| unwritable(path, &error);
        let (mut writer, mut digest) = (FileWriter::new(file, keys).map_err(cannot)?, Sha256::new());
        let mut write = |bytes: &[u8]| {
            digest.update(bytes);
            writer.write_all(bytes).map_err(cannot)
        };
        write(&MAGIC)?;
        let mut cursor = Some(0.to_string());
        while let Some(start) = cursor {
            let RowPage { rows, next } = target.export(&start).await?;
            let rows = STANDARD
                .decode(rows)
                .map_err(|error| Failure::new(format_args!("a page is damaged: {error}")))?;
            write(&(rows.len() as u32).to_le_bytes())?;
            write(&rows)?;
            cursor = next;
        }
        write(&0_u32.to_le_bytes())?;
        writer.write_all(&digest.finalize()).and_then(|()| writer.finish()).map_err(cannot)
    }

    /// Verifies a file.
    ///
    /// # Errors
    /// It cannot be read, or is damaged.
    pub fn read(path: &Path, keys: Option<&Keyring>) -> Result<Backup, Failure> {
        let count_keys = || {
            let (mut pages, mut count) = (Pages::open(path, keys)?, 0);
            while let Some(page) = pages.next()? {
                let rows = Vec::<Row>::from_bytes(page.into()).map_err(|_| damaged())?;
                count += rows.iter().filter(|row| !row.record.is_empty()).count() as u64;
            }
            Ok(count)
        };
        let count = count_keys().map_err(|error| unreadable(path.display(), error))?;
        Ok(Backup { path: path.to_owned(), encryption: keys.cloned(), keys: count })
    }

    /// The client's keyspace, if it is eventual and has no key on any member. A tombstone counts: it would delete the restored value.
    ///
    /// # Errors
    /// It is not, it has one, or a member does not answer.
    pub async fn empty_target(client: &Client) -> Result<Target, Failure> {
        let (target, no_rows) = (Target::open(client).await?, STANDARD.encode(Vec::<Row>::new().to_bytes()));
        let mut cursor = Some(0.to_string());
        while let Some(start) = cursor {
            let RowPage { rows, next } = target.export(&start).await?;
            if rows != no_rows {
                let refusal = Failure::new(format_args!(
                    "keyspace {} is not empty, or still remembers deleted keys",
                    target.ring.keyspace
                ));
                return Err(refusal.next("restore into a new keyspace"));
            }
            cursor = next;
        }
        Ok(target)
    }

    /// Merges every key into a keyspace. Repeating that changes nothing.
    async fn upload(&self, target: &Target) -> Result<(), Failure> {
        let bar = output::progress_bar(self.keys, "keys");
        let cannot = |error| unreadable(self.path.display(), error);
        let mut pages = Pages::open(&self.path, self.encryption.as_ref()).map_err(cannot)?;
        while let Some(page) = pages.next().map_err(cannot)? {
            let rows = page.first_chunk().map_or(0, |count| u32::from_le_bytes(*count));
            let page = RowPage { rows: STANDARD.encode(page), next: None };
            let mut retries = 1..ATTEMPTS;
            while let Err(failure) = target.import(&page).await {
                retries.next().ok_or(failure)?;
                tokio::time::sleep(RETRY_DELAY).await;
            }
            bar.inc(rows.into());
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Says what it holds. `what` heads the line for people; JSON names the `keyspace` of a backup that has several.
    ///
    /// # Errors
    /// Standard output cannot be written.
    fn print(&self, client: &Client, what: &str, keyspace: Option<&str>) -> Outcome {
        if !client.json {
            return output::line(format_args!("{what}: {} keys of an eventual keyspace", self.keys));
        }
        let mut fields = json!({ "keys": self.keys });
        if let Some(keyspace) = keyspace {
            fields["keyspace"] = keyspace.into();
        }
        output::json(&fields)
    }
}

impl Pages {
    fn open(path: &Path, keys: Option<&Keyring>) -> io::Result<Pages> {
        let mut pages = Pages { file: FileReader::open(path, keys)?, digest: Sha256::new() };
        if pages.take(MAGIC.len() as u64)? == MAGIC { Ok(pages) } else { Err(damaged()) }
    }

    /// The next page's rows. After the last, it checks the digest.
    fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let length = u32::from_bytes(self.take(4)?.into()).map_err(|_| damaged())?;
        if length > 0 {
            return self.take(length.into()).map(Some);
        }
        let (computed, mut rest) = (self.digest.finalize_reset(), Vec::new());
        (&mut self.file).take(computed.len() as u64 + 1).read_to_end(&mut rest)?;
        if rest == computed[..] { Ok(None) } else { Err(damaged()) }
    }

    /// It takes no more memory than the file is long.
    fn take(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        (&mut self.file).take(length).read_to_end(&mut bytes)?;
        self.digest.update(&bytes);
        if bytes.len() as u64 == length { Ok(bytes) } else { Err(damaged()) }
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged or truncated")
}
