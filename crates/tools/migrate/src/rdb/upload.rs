//! Sends a verified file to a keyspace. The member that takes it finds the shard of each key.

use indicatif::ProgressBar;
use redis_machine::{RdbFile, RdbKey};
use redis_store::{check_databases, import_batches, key_batches};
use report::failure::Failure;
use report::output;
use types::Wire;

use super::dump::Dump;
use super::pieces::DumpFile;
use super::{Target, verify};

/// Writes the file's libraries, keys and settings.
///
/// # Errors
/// The file does not fit the keyspace, or that refuses something or does not answer.
pub async fn upload(target: &Target, Dump(file): &Dump) -> Result<(), Failure> {
    check_databases(file, target.contents.cluster).map_err(unfit)?;
    let bar = output::progress_bar(file.keys.len() as u64, "keys");
    send(target, file, &bar).await?;
    bar.finish_and_clear();
    Ok(())
}

/// The same for a file on disk, with the idle times and access frequencies of its keys.
pub(super) async fn upload_file(target: &Target, dump: &DumpFile) -> Result<(), Failure> {
    check_fits(target, dump)?;
    let (bar, mut pieces) = (output::progress_bar(dump.totals.keys as u64, "keys"), dump.pieces());
    let mut takes_uses = true;
    while let Some(piece) = pieces.next_piece()? {
        send(target, piece, &bar).await?;
        takes_uses = takes_uses && upload_uses(target, piece).await;
    }
    bar.finish_and_clear();
    Ok(())
}

/// Writes the keys' idle times and access frequencies. If that fails, it warns and returns `false`.
pub(super) async fn upload_uses(target: &Target, file: &RdbFile) -> bool {
    let times = file.keys.iter().filter(|key| key.has_uses()).map(|key| file.times(key));
    let uses: Vec<_> = times.filter(|times| times.used_ms.is_some() || times.frequency.is_some()).collect();
    let Err(failure) = verify::adjust(target, &uses).await else { return true };
    output::warning(format_args!(
        "the keys have lost their idle times and access frequencies: {}",
        failure.what()
    ));
    false
}

async fn send(target: &Target, file: &RdbFile, bar: &ProgressBar) -> Result<(), Failure> {
    for batch in import_batches(file) {
        let bodies: Vec<_> = batch.iter().map(Wire::to_bytes).collect();
        target.post("import", &bodies).await.map_err(|failure| with_hint(failure.into()))?;
        let parts = batch.iter().flat_map(|import| import.parts.iter());
        bar.inc(parts.filter(|part| part.is_last).count() as u64);
    }
    Ok(())
}

pub(super) fn check_fits(target: &Target, dump: &DumpFile) -> Result<(), Failure> {
    dump.unfit_for_shards.clone().filter(|_| target.contents.cluster).map_or(Ok(()), |why| Err(unfit(why)))
}

fn unfit(why: String) -> Failure {
    Failure::new(why).next("use a keyspace that was created with one shard")
}

/// Writes some of the file's keys again.
pub(super) async fn upload_keys(target: &Target, file: &RdbFile, keys: &[&RdbKey]) -> Result<(), Failure> {
    for batch in key_batches(file, keys.iter().copied()) {
        target
            .post("import", &Vec::from_iter(batch.iter().map(Wire::to_bytes)))
            .await
            .map_err(|failure| with_hint(failure.into()))?;
    }
    Ok(())
}

/// Adds to a lack of memory how to raise the limit that it names.
pub(super) fn with_hint(failure: Failure) -> Failure {
    match failure.what() {
        what if !what.starts_with("OOM") => failure,
        what if what.contains("maxmemory") => {
            failure.next("raise it with CONFIG SET maxmemory on the keyspace, and run the import again")
        }
        what if !what.contains("quota") && what.contains("member's memory") => failure.next(
            "give the keyspace's smallest member more memory; with --replace it holds the old data too, unless you FLUSHALL first",
        ),
        _ => failure.next(
            "althing keyspace update NAME --quota SIZE; the members need that much memory, and with --replace they hold the old data too, unless you FLUSHALL first",
        ),
    }
}
