//! Verifies the checksums that the LSM tree writes but never checks: those of whole manifests and whole tables.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use lsm_tree::Table;
use lsm_tree::checksum::ChecksummedWriter;
use storage::EngineError;

use super::failure::{damaged, failed};

/// Bytes of a table that are read between two pauses.
const PIECE_BYTES: u64 = 256 << 10;

/// fjall's list of its keyspaces.
const CATALOGUE: &str = "keyspaces/0";

/// Checks the manifests of the closed database in `path`, if there is one.
///
/// This must come before the tree opens it: the tree deletes every table that its manifest does not list, and all of them if the
/// manifest is missing.
pub(super) fn manifests(path: &Path) -> Result<(), EngineError> {
    for keyspace in keyspaces_with_rows(path) {
        read(&path.join("version"))?;
        manifest(&path.join(CATALOGUE))?;
        manifest(&keyspace)?;
    }
    Ok(())
}

/// The directories in which the database in `path` has something to lose.
pub(super) fn keyspaces_with_rows(path: &Path) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(path.join("keyspaces")).into_iter().flatten().flatten().map(|entry| entry.path());
    all.filter(|keyspace| !keyspace.ends_with(CATALOGUE) && has_tables(keyspace))
}

fn has_tables(keyspace: &Path) -> bool {
    fs::read_dir(keyspace.join("tables")).is_ok_and(|mut tables| tables.next().is_some())
}

/// The file `current` holds the number of the manifest and its checksum, both little-endian.
fn manifest(keyspace: &Path) -> Result<(), EngineError> {
    let path = keyspace.join("current");
    let current = read(&path)?;
    let fields = current.split_first_chunk().and_then(|(number, rest)| Some((number, rest.first_chunk()?)));
    let (number, expected) = fields.ok_or_else(|| damaged(format!("{} is truncated", path.display())))?;
    let path = keyspace.join(format!("v{}", u64::from_le_bytes(*number)));
    let mut digest = ChecksummedWriter::new(io::sink());
    digest.write_all(&read(&path)?).map_err(failed("open"))?;
    compare(&path, digest.checksum().into_u128(), u128::from_le_bytes(*expected))
}

/// Reads a table from the disk itself. `go_on` is told the size of each piece, and ends the check by returning `false`.
/// Returns whether the check was completed.
pub(super) fn table(table: &Table, go_on: &mut impl FnMut(u64) -> bool) -> Result<bool, EngineError> {
    let unreadable = |error| at(&table.path, failed("read")(error));
    let file = File::open(&*table.path).map_err(unreadable)?;
    let mut digest = ChecksummedWriter::new(io::sink());
    for offset in (0..).map(|piece| piece * PIECE_BYTES) {
        os::evict(&file, offset, PIECE_BYTES);
        match io::copy(&mut (&file).take(PIECE_BYTES), &mut digest).map_err(unreadable)? {
            0 => break,
            bytes if !go_on(bytes) => return Ok(false),
            _ => {}
        }
    }
    compare(&table.path, digest.checksum().into_u128(), table.checksum().into_u128()).map(|()| true)
}

fn read(path: &Path) -> Result<Vec<u8>, EngineError> {
    fs::read(path).map_err(|error| at(path, failed("open")(error)))
}

fn compare(path: &Path, found: u128, expected: u128) -> Result<(), EngineError> {
    if found == expected {
        return Ok(());
    }
    Err(damaged(format!("the checksum of {} does not match", path.display())))
}

/// Adds the file's name to an error.
pub(super) fn at(path: &Path, error: EngineError) -> EngineError {
    EngineError { reason: format!("{}: {}", path.display(), error.reason), ..error }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use storage::{Engine, Space, View, WriteBatch};

    use super::super::{StateEngine, is_damage};
    use super::*;

    const ROWS: u32 = 100;

    /// Whatever happens to one file, the engine reports damage or still has every row, and it deletes no table.
    #[test]
    fn damage_to_any_file_is_found_or_harmless() {
        type Harm = fn(&Path);
        let harms: [(&str, Harm); 5] = [
            ("removed", |file| fs::remove_file(file).unwrap()),
            ("emptied", |file| fs::write(file, []).unwrap()),
            ("halved", |file| change(file, |bytes| bytes.truncate(bytes.len() / 2))),
            ("flipped early", |file| change(file, |bytes| flip(bytes, 20))),
            ("flipped late", |file| change(file, |bytes| flip(bytes, 90))),
        ];
        let original = tempfile::tempdir().unwrap();
        drop(filled(original.path()));
        drop(StateEngine::open(original.path()).unwrap()); // which truncates the empty journal
        let files = files(original.path());
        assert!(files.len() >= 8, "{files:?}");
        for (target, (name, harm)) in files.iter().flat_map(|file| harms.map(|harm| (file, harm))) {
            let copy = tempfile::tempdir().unwrap();
            let moved = |file: &Path| copy.path().join(file.strip_prefix(original.path()).unwrap());
            for file in &files {
                fs::create_dir_all(moved(file).parent().unwrap()).unwrap();
                fs::copy(file, moved(file)).unwrap();
            }
            harm(&moved(target));
            let what = format!("{} {name}", target.display());
            match StateEngine::open(copy.path()) {
                Err(error) => assert!(is_damage(&error), "{what}: {error}"),
                Ok(engine) => {
                    engine.scrub(|_| true);
                    let is_whole = || (0..ROWS).all(|row| matches!(get(&engine, row), Ok(Some(_))));
                    assert!(engine.damage().is_some() || is_whole(), "{what}");
                }
            }
            let is_table = |file: &&PathBuf| *file != target && file.parent().unwrap().ends_with("1/tables");
            assert!(files.iter().filter(is_table).all(|table| moved(table).exists()), "{what}");
        }
    }

    #[test]
    fn a_read_that_meets_damage_records_it() {
        let directory = tempfile::tempdir().unwrap();
        let engine = filled(directory.path());
        let mut scrubbed = 0;
        engine.scrub(|bytes| {
            scrubbed += bytes;
            true
        });
        assert!(scrubbed > 100_000 && engine.damage().is_none());
        for table in files(&directory.path().join("keyspaces/1/tables")) {
            change(&table, |bytes| flip(bytes, 50));
        }
        drop(engine);
        let engine = StateEngine::open(directory.path()).unwrap();
        assert!(engine.damage().is_none());
        assert!((0..ROWS).any(|row| get(&engine, row).is_err()));
        assert!(engine.damage().is_some());
    }

    fn filled(path: &Path) -> StateEngine {
        let engine = StateEngine::open(path).unwrap();
        let mut batch = WriteBatch::default();
        for row in 0..ROWS {
            batch.put(Space(1), Bytes::copy_from_slice(&row.to_be_bytes()), vec![row as u8; 1000].into());
        }
        engine.write(batch).unwrap();
        engine.persist().unwrap();
        engine
    }

    fn get(engine: &StateEngine, row: u32) -> Result<Option<Bytes>, EngineError> {
        engine.view().get(Space(1), &row.to_be_bytes())
    }

    fn files(directory: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
        entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
    }

    fn change(file: &Path, how: impl FnOnce(&mut Vec<u8>)) {
        let mut bytes = fs::read(file).unwrap();
        how(&mut bytes);
        fs::write(file, bytes).unwrap();
    }

    fn flip(bytes: &mut [u8], percent: usize) {
        if let Some(byte) = bytes.get_mut(bytes.len() * percent / 100) {
            *byte ^= 1;
        }
    }
}
