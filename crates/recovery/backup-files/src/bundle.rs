//! A backup of every keyspace in one file, which is also etcd's snapshot of `default`.
//!
//! ```text
//!   │ default.db without its digest │ the other files │ manifest.json │ index │ zeros │ footer │ SHA-256 of all before │
//! ```
//!
//! etcd checks the digest, and reads only the pages of the database. So its tools take the file, whatever other keyspaces it holds.
//! The index is JSON: the name and size of each part, in order. The footer has the index's offset and size, and [`MAGIC`].
//! With a key, all of this is the contents of one encrypted file.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use api_types::backup::manifest::Manifest;
use destination::MANIFEST_BYTES_MAX;
use encryption::{FileReader, FileWriter, Keyring};
use report::failure::Failure;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use crate::file::{unreadable, unwritable};

const MAGIC: [u8; 8] = *b"ALTHALL1";
const FOOTER_LEN: u64 = 24;
const DIGEST_LEN: u64 = 32;
/// etcd looks for a digest only behind whole sectors, and maps whole pages.
const ALIGNMENT: u64 = 4096;
const CHUNK_BYTES: u64 = 1 << 20;
/// The part that shares its digest with the whole. With a digest of its own, a file that is cut off there would pass for a whole one.
const FIRST: &str = "default.db";

/// A part's name in a backup directory, and its size in the bundle.
type Part = (String, u64);

/// A file that ends like a bundle. Only [`unpack`](Bundle::unpack) compares its digest.
pub struct Bundle<'a> {
    path: &'a Path,
    keys: Option<&'a Keyring>,
    file: FileReader,
    parts: Vec<Part>,
}

impl<'a> Bundle<'a> {
    /// `None` if `path` is anything else.
    ///
    /// # Errors
    /// It cannot be read or decrypted, or its index is damaged.
    pub fn open(path: &'a Path, keys: Option<&'a Keyring>) -> Result<Option<Bundle<'a>>, Failure> {
        if !path.is_file() {
            return Ok(None);
        }
        let cannot = |error| unreadable(path.display(), error);
        let file = FileReader::open(path, keys).map_err(cannot)?;
        let parts = read_index(&file).map_err(cannot)?;
        Ok(parts.map(|parts| Bundle { path, keys, file, parts }))
    }

    /// Whether a reader of etcd's snapshots gets all of its data.
    pub fn has_only_default(&self) -> bool {
        self.parts.iter().all(|(name, _)| name == FIRST || name == Manifest::FILE)
    }

    /// Writes a temporary backup directory with all keyspaces, or with `only` one. With a key, their files are encrypted.
    ///
    /// # Errors
    /// The bundle is damaged, or `TMPDIR` has no room.
    pub fn unpack(&self, only: Option<&str>) -> Result<TempDir, Failure> {
        let directory = destination::private_directory(&std::env::temp_dir())?;
        let mut reader = Reader { bundle: self, offset: 0, digest: Sha256::new() };
        for (name, size) in &self.parts {
            let keyspace = name.rsplit_once('.').map(|(keyspace, _)| keyspace);
            if name == Manifest::FILE || only.is_none() || only == keyspace {
                reader.extract(name, *size, &directory.path().join(name))?;
            } else {
                reader.read(*size, &mut |_| Ok(()))?;
            }
        }
        reader.finish()?;
        Ok(directory)
    }
}

/// One pass over a bundle.
struct Reader<'a> {
    bundle: &'a Bundle<'a>,
    offset: u64,
    digest: Sha256,
}

impl Reader<'_> {
    fn extract(&mut self, name: &str, size: u64, path: &Path) -> Result<(), Failure> {
        let cannot = |error| unwritable(path, &error).next("TMPDIR sets the directory for temporary files");
        // A manifest encrypts its secrets by itself.
        let keys = self.bundle.keys.filter(|_| name != Manifest::FILE);
        let mut out = FileWriter::new(File::create_new(path).map_err(cannot)?, keys).map_err(cannot)?;
        self.read(size, &mut |chunk| out.write_all(chunk).map_err(cannot))?;
        if name == FIRST {
            out.write_all(&self.digest.clone().finalize()).map_err(cannot)?;
        }
        out.finish().map_err(cannot)
    }

    fn read(&mut self, size: u64, take: &mut dyn FnMut(&[u8]) -> Result<(), Failure>) -> Result<(), Failure> {
        let end = self.offset + size;
        while self.offset < end {
            let chunk = read_at(&self.bundle.file, self.offset, CHUNK_BYTES.min(end - self.offset))
                .map_err(|error| unreadable(self.bundle.path.display(), error))?;
            self.digest.update(&chunk);
            self.offset += chunk.len() as u64;
            take(&chunk)?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<(), Failure> {
        let Bundle { path, file, .. } = self.bundle;
        self.read(file.size() - DIGEST_LEN - self.offset, &mut |_| Ok(()))?;
        let stored =
            read_at(file, self.offset, DIGEST_LEN).map_err(|error| unreadable(path.display(), error))?;
        if self.digest.finalize()[..] != stored[..] {
            return Err(Failure::new(format_args!(
                "{} is damaged: its digest does not match",
                path.display()
            )));
        }
        Ok(())
    }
}

/// Moves the `files` of `directory` into a bundle with this `manifest`. Each is deleted once it is copied, to free its space.
pub(crate) fn pack(
    directory: &Path,
    files: &[String],
    manifest: &str,
    out: impl Write,
    keys: Option<&Keyring>,
) -> io::Result<()> {
    let mut writer = Writer { out: FileWriter::new(out, keys)?, offset: 0, digest: Sha256::new() };
    let mut parts = Vec::<Part>::new();
    let (first, others): (Vec<_>, Vec<_>) = files.iter().partition(|name| *name == FIRST);
    for name in first.into_iter().chain(others) {
        let path = directory.join(name);
        let file = FileReader::open(&path, keys)?;
        let size = if name == FIRST { file.size().saturating_sub(DIGEST_LEN) } else { file.size() };
        for offset in (0..size).step_by(CHUNK_BYTES as usize) {
            writer.write(&read_at(&file, offset, CHUNK_BYTES.min(size - offset))?)?;
        }
        fs::remove_file(path)?;
        parts.push((name.clone(), size));
    }
    writer.write(manifest.as_bytes())?;
    parts.push((Manifest::FILE.to_owned(), manifest.len() as u64));
    writer.finish(&parts)
}

struct Writer<W> {
    out: FileWriter<W>,
    offset: u64,
    digest: Sha256,
}

impl<W: Write> Writer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.digest.update(bytes);
        self.offset += bytes.len() as u64;
        self.out.write_all(bytes)
    }

    fn finish(mut self, parts: &[Part]) -> io::Result<()> {
        let index = serde_json::to_vec(parts)?;
        let footer = [self.offset.to_be_bytes(), (index.len() as u64).to_be_bytes(), MAGIC].concat();
        self.write(&index)?;
        let unpadded = self.offset + FOOTER_LEN;
        self.write(&vec![0; (unpadded.next_multiple_of(ALIGNMENT) - unpadded) as usize])?;
        self.write(&footer)?;
        self.out.write_all(&self.digest.finalize())?;
        self.out.finish()
    }
}

/// `None` if the file has no footer. The parts that it returns lie within the file, and their names within a directory.
fn read_index(file: &FileReader) -> io::Result<Option<Vec<Part>>> {
    let Some(footer_offset) = file.size().checked_sub(FOOTER_LEN + DIGEST_LEN) else { return Ok(None) };
    let footer = read_at(file, footer_offset, FOOTER_LEN)?;
    let ([offset, size, MAGIC], []) = footer.as_chunks::<8>() else { return Ok(None) };
    let (offset, size) = (u64::from_be_bytes(*offset), u64::from_be_bytes(*size));
    let damaged = || io::Error::new(ErrorKind::InvalidData, "its index is damaged");
    if size > MANIFEST_BYTES_MAX || offset.saturating_add(size) > footer_offset {
        return Err(damaged());
    }
    let parts: Vec<Part> = serde_json::from_slice(&read_at(file, offset, size)?).map_err(|_| damaged())?;
    let total = parts.iter().map(|(_, size)| *size).fold(0, u64::saturating_add);
    let is_plain = |name: &str| Path::new(name).file_name().is_some_and(|last| last == name);
    if total != offset || !parts.iter().all(|(name, _)| is_plain(name)) {
        return Err(damaged());
    }
    Ok(Some(parts))
}

fn read_at(file: &FileReader, offset: u64, size: u64) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; size as usize];
    file.read_exact_at(&mut bytes, offset).map(|()| bytes)
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::prelude::BASE64_STANDARD;
    use tempfile::NamedTempFile;

    use super::*;

    const DATABASE: [u8; 8192] = [7; 8192];
    const MANIFEST: &str = "{}";

    #[test]
    fn every_file_comes_back_with_or_without_a_key() {
        let key: Keyring = BASE64_STANDARD.encode([1; 32]).parse().unwrap();
        for keys in [None, Some(&key)] {
            let bundle = packed(&files(), keys);
            let directory = Bundle::open(bundle.path(), keys).unwrap().unwrap().unpack(None).unwrap();
            for (name, bytes) in files() {
                let path = directory.path().join(name);
                assert!(FileReader::read_all(&path, keys).unwrap() == bytes, "{name}");
                assert_eq!(FileReader::open(&path, keys).unwrap().key().is_some(), keys.is_some());
            }
            assert_eq!(fs::read_to_string(directory.path().join(Manifest::FILE)).unwrap(), MANIFEST);
        }
    }

    #[test]
    fn it_has_the_form_of_a_snapshot_of_default() {
        let bytes = fs::read(packed(&files(), None).path()).unwrap();
        let (body, digest) = bytes.split_last_chunk::<32>().unwrap();
        assert!(body.starts_with(&DATABASE) && body.len() % 512 == 0);
        assert_eq!(Sha256::digest(body)[..], digest[..]);
    }

    #[test]
    fn one_keyspace_is_unpacked_alone() {
        let file = packed(&files(), None);
        let bundle = Bundle::open(file.path(), None).unwrap().unwrap();
        let directory = bundle.unpack(Some("jobs")).unwrap();
        let is_there =
            ["default.db", "jobs.rdb", Manifest::FILE].map(|it| directory.path().join(it).exists());
        assert_eq!((is_there, bundle.has_only_default()), ([false, true, true], false));
    }

    #[test]
    fn a_changed_byte_is_found_in_every_section() {
        let file = packed(&files(), None);
        let bytes = fs::read(file.path()).unwrap();
        let manifest = files().iter().map(|(_, bytes)| bytes.len()).sum::<usize>() - 32;
        let ends = [1, 41, 49, 60].map(|from_end| bytes.len() - from_end);
        for at in [0, DATABASE.len(), manifest, manifest + MANIFEST.len() + 4].into_iter().chain(ends) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            fs::write(file.path(), changed).unwrap();
            let unpacked = Bundle::open(file.path(), None).and_then(|it| it.unwrap().unpack(None));
            assert!(unpacked.unwrap_err().what().contains("damaged"), "byte {at}");
        }
    }

    #[test]
    fn a_name_that_leaves_the_directory_is_refused() {
        for name in ["../jobs.rdb", "/jobs.rdb", "..", ""] {
            let file = NamedTempFile::new().unwrap();
            let out = FileWriter::new(file.as_file(), None).unwrap();
            Writer { out, offset: 0, digest: Sha256::new() }.finish(&[(name.to_owned(), 0)]).unwrap();
            assert!(Bundle::open(file.path(), None).is_err(), "{name}");
        }
    }

    #[test]
    fn a_snapshot_of_one_keyspace_is_no_bundle() {
        let file = NamedTempFile::new().unwrap();
        for bytes in [Vec::new(), snapshot()] {
            fs::write(file.path(), bytes).unwrap();
            assert!(Bundle::open(file.path(), None).unwrap().is_none());
        }
    }

    fn snapshot() -> Vec<u8> {
        [&DATABASE[..], &Sha256::digest(DATABASE)].concat()
    }

    fn files() -> Vec<(&'static str, Vec<u8>)> {
        vec![("jobs.rdb", vec![9; CHUNK_BYTES as usize + 5]), (FIRST, snapshot())]
    }

    fn packed(files: &[(&str, Vec<u8>)], keys: Option<&Keyring>) -> NamedTempFile {
        let (directory, bundle) = (tempfile::tempdir().unwrap(), NamedTempFile::new().unwrap());
        for (name, bytes) in files {
            let mut out = FileWriter::new(File::create(directory.path().join(name)).unwrap(), keys).unwrap();
            out.write_all(bytes).and_then(|()| out.finish()).unwrap();
        }
        let names = Vec::from_iter(files.iter().map(|(name, _)| (*name).to_owned()));
        pack(directory.path(), &names, MANIFEST, bundle.as_file(), keys).unwrap();
        bundle
    }
}
