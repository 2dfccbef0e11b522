//! The file that lists the runs of a tree, newest first. It is written beside its place and renamed.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use storage::EngineError;
use types::Wire;

use super::run::{RUNS, Run, RunFiles, RunInfo};
use crate::engine::failure::{damaged, failed};
use crate::engine::verify::at;

const NAME: &str = "manifest";
const NAME_UNFINISHED: &str = "manifest.new";
const FORMAT: u8 = 1;

/// Whether `directory` holds an encrypted tree.
pub(in crate::engine) fn is_in(directory: &Path) -> bool {
    directory.join(RUNS).exists()
}

/// Opens the listed runs and removes all others, or creates an empty tree.
pub(super) fn recover(files: &Arc<RunFiles>) -> Result<Vec<Arc<Run>>, EngineError> {
    let (path, runs_path) = (files.directory.join(NAME), files.directory.join(RUNS));
    fs::create_dir_all(&runs_path).map_err(failed("open"))?;
    fs::remove_file(files.directory.join(NAME_UNFINISHED)).ok(); // a hard-linked copy may share it
    let mut unlisted = list(&runs_path).map_err(failed("open"))?;
    let sealed = match fs::read(&path) {
        // With runs, a missing manifest is damage.
        Err(error) if error.kind() == io::ErrorKind::NotFound && unlisted.is_empty() => {
            return write(files, &[]).map(|()| Vec::new());
        }
        sealed => sealed.map_err(|error| at(&path, failed("read")(error)))?,
    };
    let listed = decode(files, sealed).map_err(|error| at(&path, error))?;
    let runs: Vec<_> = listed.into_iter().map(|info| Run::open(files, info)).collect::<Result<_, _>>()?;
    // A killed process may have renamed the manifest without syncing.
    File::open(&files.directory).and_then(|directory| directory.sync_all()).map_err(failed("open"))?;
    for run in &runs {
        unlisted.remove(&files.path(run.info.id));
    }
    unlisted.iter().try_for_each(fs::remove_file).map_err(failed("open"))?;
    Ok(runs)
}

/// Durably replaces the manifest.
pub(super) fn write(files: &RunFiles, runs: &[Arc<Run>]) -> Result<(), EngineError> {
    let mut plaintext = vec![FORMAT];
    runs.iter().map(|run| run.info.clone()).collect::<Vec<_>>().encode(&mut plaintext);
    replace(&files.directory, &files.cipher.seal(NAME.as_bytes(), &plaintext)).map_err(failed("write"))
}

fn decode(files: &RunFiles, sealed: Vec<u8>) -> Result<Vec<RunInfo>, EngineError> {
    let plaintext = files.cipher.open(NAME.as_bytes(), sealed).map_err(|error| damaged(error.to_string()))?;
    let listed =
        (plaintext.first() == Some(&FORMAT)).then(|| Vec::from_bytes(plaintext.slice(1..)).ok()).flatten();
    listed
        .ok_or_else(|| EngineError { operation: "open", reason: "a newer version has written it".to_owned() })
}

fn replace(directory: &Path, bytes: &[u8]) -> io::Result<()> {
    let unfinished = directory.join(NAME_UNFINISHED);
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&unfinished, directory.join(NAME))?;
    File::open(directory)?.sync_all()
}

fn list(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}
