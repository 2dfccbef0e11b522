//! Reading and writing files that may be encrypted.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use encryption::{FileReader, FileWriter, KeyError, Keyring};
use futures_util::{StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use indicatif::{ProgressBar, ProgressStyle};
use keyspaces::export::Chunks;
use report::failure::Failure;
use tempfile::NamedTempFile;
use tonic::body::Body;

/// The longest silence in a download.
pub const SILENCE_MAX: Duration = Duration::from_secs(60);
/// An etcd keyspace is read once for its layout before its first byte is sent.
const EXPORT_SILENCE_MAX: Duration = Duration::from_secs(300);

/// Why the file called `name`, which may be encrypted, cannot be read.
pub fn unreadable(name: impl std::fmt::Display, error: io::Error) -> Failure {
    match error.downcast::<KeyError>() {
        Ok(key) => Failure::new(key),
        Err(error) => Failure::new(format_args!("cannot read {name}: {error}")),
    }
}

/// The first bytes of a file's contents, by which its format is known. `None` if `path` is no file, or is shorter.
///
/// # Errors
/// It cannot be read or decrypted.
pub fn magic<const LEN: usize>(path: &Path, keys: Option<&Keyring>) -> Result<Option<[u8; LEN]>, Failure> {
    if !path.is_file() {
        return Ok(None);
    }
    let read = || {
        let (file, mut start) = (FileReader::open(path, keys)?, [0; LEN]);
        (file.size() >= LEN as u64).then(|| file.read_exact_at(&mut start, 0).map(|()| start)).transpose()
    };
    read().map_err(|error| unreadable(path.display(), error))
}

/// Has `write` fill and verify a temporary file, which gets the name `path` once it is durable. A failure leaves an older file in place.
///
/// # Errors
/// Those of `write`, or the file cannot be written.
pub async fn replace<T>(
    path: &Path,
    write: impl AsyncFnOnce(&mut NamedTempFile) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let cannot = |error| unwritable(path, &error);
    let mut file = NamedTempFile::new_in(parent(path)).map_err(cannot)?;
    let verified = write(&mut file).await?;
    file.as_file().sync_all().map_err(cannot)?;
    file.persist(path).map_err(|error| cannot(error.error))?;
    File::open(parent(path)).and_then(|directory| directory.sync_all()).map_err(cannot)?;
    Ok(verified)
}

/// The bytes of a response.
pub fn chunks_of(body: Body) -> Chunks {
    body.into_data_stream().map_err(|status| io::Error::other(status.message().to_owned())).boxed()
}

/// Saves a download by [`replace`].
///
/// # Errors
/// The download breaks off, `verify` refuses it, or the file cannot be written.
pub async fn save_chunks<T>(
    mut chunks: Chunks,
    path: &Path,
    keys: Option<&Keyring>,
    verify: impl FnOnce(&Path, Option<&Keyring>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let cannot = |error| unwritable(path, &error);
    let broke_off = |why: &str| Failure::new(format_args!("the download broke off: {why}")).next("try again");
    replace(path, async |file| {
        let (mut writer, bar) = (FileWriter::new(file.as_file_mut(), keys).map_err(cannot)?, bytes_bar());
        while let Some(chunk) = tokio::time::timeout(EXPORT_SILENCE_MAX, chunks.next())
            .await
            .map_err(|_| broke_off("the member is silent"))?
        {
            let chunk = chunk.map_err(|error| broke_off(&error.to_string()))?;
            writer.write_all(&chunk).map_err(cannot)?;
            bar.inc(chunk.len() as u64);
        }
        writer.finish().map_err(cannot)?;
        bar.finish_and_clear();
        verify(file.path(), keys)
    })
    .await
}

/// Why `path` cannot be written.
pub fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::new(format_args!("cannot write {}: {error}", path.display()))
}

/// The directory that holds `path`.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// For a download whose length may be unknown.
pub fn bytes_bar() -> ProgressBar {
    counter("fetched")
}

/// Counts the bytes that were `done`, of an unknown total.
pub fn counter(done: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(&format!("{{elapsed:>4}} {{bytes}} {done}, {{bytes_per_sec}}"));
    ProgressBar::no_length().with_style(style.expect("the template is valid"))
}
