//! A backup of every keyspace: a directory with one file for each, and a manifest.
//!
//! The files are from one moment if the manifest names one.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use api_types::backup::manifest::{Entry, Manifest};
use client::Client;
use destination::{MANIFEST_BYTES_MAX, Source, file_name};
use encryption::{FileReader, Keyring};
use futures_util::future::LocalBoxFuture;
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::json;
use sha2::{Digest, Sha256};

use crate::file::{parent, unreadable, unwritable};
use crate::format::{Formats, Verified};
use crate::source;

/// What a command ends with if it did its work on a backup that has gaps.
const PARTIAL_EXIT_CODE: u8 = 3;
/// Every format ends with a checksum within this many bytes.
const TAIL_BYTES: u64 = 32;

/// The keyspaces of a backup.
pub type Files = Vec<(Entry, Verified)>;

/// Whether `path` is a directory from [`save`].
pub fn is_backup(path: &Path) -> bool {
    path.join(Manifest::FILE).exists()
}

/// Refuses to save or restore one keyspace only.
pub fn check_all_keyspaces(client: &Client) -> Result<(), Failure> {
    let refusal = || {
        Failure::new("this backup is of the whole cluster")
            .next("omit --keyspace; `althing snapshot restore --keyspace NAME` takes one keyspace out of it")
    };
    client.keyspace().map_or(Ok(()), |_| Err(refusal()))
}

/// Refuses a name that is taken, and a client that names a keyspace.
pub fn check_new(client: &Client, directory: &Path) -> Result<(), Failure> {
    if directory.exists() {
        return Err(
            Failure::new(format_args!("{} exists already", directory.display())).next("name a new directory")
        );
    }
    check_all_keyspaces(client)
}

/// Saves every keyspace that can be read. The directory gets its name only once its files are verified and durable.
///
/// # Errors
/// The directory exists or cannot be written, no keyspace can be read, or the backup that was written is partial.
pub fn save<'a>(
    formats: Formats,
    client: &'a Client,
    from: &'a dyn Source,
    directory: &'a Path,
    keys: Option<&'a Keyring>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        check_new(client, directory)?;
        let (cannot, parent) = (|error| unwritable(directory, &error), parent(directory));
        let unfinished = tempfile::tempdir_in(parent).map_err(cannot)?;
        let (manifest, files) = save_files(formats, client, from, unfinished.path(), keys).await?;
        let mut file = File::create(unfinished.path().join(Manifest::FILE)).map_err(cannot)?;
        let text = destination::sealed_text(&manifest, keys);
        file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).map_err(cannot)?;
        sync(unfinished.path())
            .and_then(|()| fs::rename(unfinished.path(), directory))
            .and_then(|()| sync(parent))
            .map_err(cannot)?;
        report(client, &manifest, &files, "the backup was saved, but is partial")
    })
}

/// Writes and verifies the file of every keyspace that can be read. The manifest names the others, and is not written yet.
pub(crate) async fn save_files(
    formats: Formats,
    client: &Client,
    from: &dyn Source,
    directory: &Path,
    keys: Option<&Keyring>,
) -> Result<(Manifest, Files), Failure> {
    let (mut manifest, mut files) = (from.manifest(), Files::new());
    for entry in &mut manifest.keyspaces {
        let saved = async {
            let (export, path) = (from.export(entry).await?, directory.join(file_name(entry)?));
            let gaps = export.as_ref().map(|export| export.gaps.clone()).unwrap_or_default();
            files.push((entry.clone(), source::save(formats, client, entry, export, &path, keys).await?));
            Ok(gaps)
        };
        let saved = saved.await.map_err(|failure: Failure| failure.what().to_owned());
        entry.record(saved);
    }
    if files.is_empty() {
        return Err(Failure::new(manifest.gaps().join("\n")));
    }
    Ok((manifest, files))
}

/// Verifies every file of a backup.
///
/// # Errors
/// One is missing or damaged, or the backup is partial.
pub fn status(formats: Formats, client: &Client, directory: &Path, keys: Option<&Keyring>) -> Outcome {
    let (manifest, files) = read(formats, directory, keys, None)?;
    report(client, &manifest, &files, "the backup is intact, but partial")
}

/// Tells the backup from others, by the checksums of its files.
///
/// # Errors
/// A file cannot be read.
pub fn fingerprint(directory: &Path, files: &Files, keys: Option<&Keyring>) -> Result<String, Failure> {
    let mut digest = Sha256::new();
    for (entry, _) in files {
        let path = directory.join(file_name(entry)?);
        digest.update(tail(&path, keys).map_err(|error| unreadable(path.display(), error))?);
    }
    Ok(digest.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Ends a command that has done its work. `verdict` heads the list of gaps, if there are any.
pub fn conclude(client: &Client, verdict: &str, gaps: &[String]) -> Outcome {
    if gaps.is_empty() {
        return Ok(());
    }
    if client.json {
        output::json(&json!({ "gaps": gaps }))?;
    }
    Err(Failure::new(format_args!("{verdict}:\n  {}", gaps.join("\n  "))).exit_code(PARTIAL_EXIT_CODE))
}

/// Verifies all keyspaces, or `only` one.
pub fn read(
    formats: Formats,
    directory: &Path,
    keys: Option<&Keyring>,
    only: Option<&str>,
) -> Result<(Manifest, Files), Failure> {
    let path = directory.join(Manifest::FILE);
    let refuse =
        |why: &dyn std::fmt::Display| Failure::new(format_args!("cannot read {}: {why}", path.display()));
    let text = report::input::read_text_file(&path, MANIFEST_BYTES_MAX).map_err(|error| refuse(&error))?;
    let mut manifest: Manifest = serde_json::from_str(&text).map_err(|error| refuse(&error))?;
    manifest.keyspaces.retain(|entry| only.is_none_or(|name| name == entry.name));
    if !matches!(manifest.format, Manifest::COMPLETE | Manifest::PARTIAL) {
        return Err(refuse(&format_args!(
            "it has format {}, and this program reads up to {}",
            manifest.format,
            Manifest::PARTIAL
        )));
    }
    destination::unseal(&mut manifest, keys, &path).map_err(|error| refuse(&error))?;
    let verified = |entry: &Entry| {
        let path = directory.join(file_name(entry)?);
        let (file, name) = (formats.of_model(&entry.model).read(&path, keys)?, path.display().to_string());
        file.require_checksum(&name)?;
        if file.model() != entry.model {
            let (found, listed) = (file.model(), &entry.model);
            return Err(Failure::new(format_args!(
                "{name} has the model {found}, and the manifest says {listed}"
            )));
        }
        Ok((entry.clone(), file))
    };
    let files =
        manifest.keyspaces.iter().filter(|entry| !entry.missing).map(verified).collect::<Result<_, _>>()?;
    Ok((manifest, files))
}

/// Says what each file holds, and [concludes](conclude).
pub fn report(client: &Client, manifest: &Manifest, files: &Files, verdict: &str) -> Outcome {
    files
        .iter()
        .try_for_each(|(entry, file)| file.report(client, &entry.name, Some(&entry.name)).map(drop))?;
    conclude(client, verdict, &manifest.gaps())
}

fn tail(path: &Path, keys: Option<&Keyring>) -> io::Result<Vec<u8>> {
    let file = FileReader::open(path, keys)?;
    let mut bytes = vec![0; file.size().min(TAIL_BYTES) as usize];
    file.read_exact_at(&mut bytes, file.size().saturating_sub(TAIL_BYTES)).map(|()| bytes)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
