//! Saves a Redis keyspace as an RDB file.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use encryption::{FileWriter, Keyring};
use http::Method;
use http_body_util::BodyExt;
use indicatif::{ProgressBar, ProgressStyle};
use tempfile::NamedTempFile;
use tonic::body::Body;

use super::dump::Dump;
use super::target::Target;
use report::failure::Failure;

/// The longest silence in a download.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Saves the keyspace, with everything that was acknowledged before this call.
///
/// # Errors
/// The member refuses, or as for [`save_body`].
pub async fn save(keyspace: &Target, path: &Path, keys: Option<&Keyring>) -> Result<Dump, Failure> {
    save_body(keyspace.call(Method::GET, "rdb", Bytes::new()).await?.into_body(), path, keys, Dump::read)
        .await
}

/// The file gets its name only once it is verified and durable, so a failure leaves an older backup in place.
///
/// # Errors
/// The download breaks off, `verify` refuses it, or the file cannot be written.
pub async fn save_body<T>(
    mut body: Body,
    path: &Path,
    keys: Option<&Keyring>,
    verify: fn(&Path, Option<&Keyring>) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let cannot = |error| Failure::new(format_args!("cannot write {}: {error}", path.display()));
    let broke_off = |why: &str| Failure::new(format_args!("the download broke off: {why}")).next("try again");
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut file = NamedTempFile::new_in(directory).map_err(cannot)?;

    let mut writer = FileWriter::new(&mut file, keys).map_err(cannot)?;
    let bar = bytes_bar();
    while let Some(frame) = tokio::time::timeout(SILENCE_MAX, body.frame())
        .await
        .map_err(|_| broke_off("the member is silent"))?
    {
        let chunk = frame.map_err(|status| broke_off(status.message()))?.into_data().unwrap_or_default();
        writer.write_all(&chunk).map_err(cannot)?;
        bar.inc(chunk.len() as u64);
    }
    writer.finish().map_err(cannot)?;
    bar.finish_and_clear();

    let verified = verify(file.path(), keys)?;
    file.as_file().sync_all().map_err(cannot)?;
    file.persist(path).map_err(|error| cannot(error.error))?;
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(cannot)?;
    Ok(verified)
}

/// For a download whose length may be unknown.
pub(super) fn bytes_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{elapsed:>4} {bytes} fetched, {bytes_per_sec}");
    ProgressBar::no_length().with_style(style.expect("the template is valid"))
}
