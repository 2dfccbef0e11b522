//! Opens files. A small one is kept in memory, and each use costs one `stat`, so a change shows at once. Of a large one, only the
//! check of its path is kept, since resolving links costs a system call for each segment.

use std::ffi::OsStr;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use gateway_control::unix_seconds;
use gateway_routes::FileKind;
use gateway_routes::path::has_dot_segment;
use http::{HeaderValue, StatusCode};
use quick_cache::Weighter;

use super::{AllowedPaths, Links};
use crate::memory::{Pool, guarded};
use crate::message::Refusal;

const CACHED_BYTES_MAX: u64 = 1 << 20;
const CAPACITY_BYTES: u64 = 64 << 20;
/// For the files that slow clients hold after their eviction, and for the pieces of larger ones. Beyond it, files are streamed.
const SPARE_BYTES: usize = 16 << 20;
/// What is read at a time while memory is short.
pub(super) const SMALL_READ_BYTES: u64 = 16 << 10;
const ESTIMATED_FILES: usize = 4_096;
/// Few, so that each has room for the largest files.
const SHARDS: usize = 8;
const ENTRY_OVERHEAD: u64 = 512;
/// A file that changed this recently is not cached: it could change again within the resolution of its timestamps.
const SETTLING_SECONDS: i64 = 2;
/// The last second that an HTTP date can name.
const SECONDS_MAX: i64 = 253_402_300_799;

pub(crate) struct FileStore {
    pub(crate) allowed: Arc<AllowedPaths>,
    pub(crate) memory: Arc<Pool>,
    cache: quick_cache::sync::Cache<Vec<u8>, Arc<StaticFile>, BySize>,
    /// The large files. None is kept open, so a deleted one frees its space.
    checked: quick_cache::sync::Cache<Vec<u8>, Arc<Checked>>,
}

pub(crate) enum Found {
    File(Arc<StaticFile>),
    Directory,
    /// Also what lies outside the boundary.
    Missing,
}

pub(crate) struct StaticFile {
    data: Data,
    pub(crate) length: u64,
    pub(super) modified: SystemTime,
    pub(super) last_modified: HeaderValue,
    /// As nginx makes it, so that browsers' caches outlast a move from there.
    pub(super) etag: HeaderValue,
    checked: Arc<Checked>,
}

/// A file that a path has been allowed to lead to.
struct Checked {
    stamp: Stamp,
    /// What it was found to be within.
    boundary: PathBuf,
    /// What has let a link lead out of that, if one does.
    followed: Option<Links>,
}

enum Data {
    Memory(Bytes),
    Disk(File),
}

/// Differs if a path leads to another file, or the file has changed.
type Stamp = (u64, u64, u64, [i64; 4]);

#[derive(Clone)]
struct BySize;

impl Weighter<Vec<u8>, Arc<StaticFile>> for BySize {
    fn weight(&self, name: &Vec<u8>, file: &Arc<StaticFile>) -> u64 {
        ENTRY_OVERHEAD + name.len() as u64 + file.length
    }
}

impl FileStore {
    pub(crate) fn new(allowed: Arc<AllowedPaths>) -> FileStore {
        let mut options = quick_cache::OptionsBuilder::new();
        options.estimated_items_capacity(ESTIMATED_FILES).weight_capacity(CAPACITY_BYTES).shards(SHARDS);
        let options = options.build().expect("both capacities are set");
        let cache =
            quick_cache::sync::Cache::with_options(options, BySize, Default::default(), Default::default());
        FileStore {
            allowed,
            memory: Pool::new(CAPACITY_BYTES as usize + SPARE_BYTES),
            cache,
            checked: quick_cache::sync::Cache::new(ESTIMATED_FILES),
        }
    }

    /// Looks up `name`, whose real path must be within `boundary`, or where `links` may lead (AllowedFilesOnly).
    pub(crate) fn find(&self, boundary: &Path, links: Links, name: &[u8]) -> Result<Found, Refusal> {
        let path = Path::new(OsStr::from_bytes(name));
        if let Some(file) = self.cache.get(name).filter(|file| file.checked.holds(boundary, links, path)) {
            return Ok(Found::File(file));
        }
        // If it cannot be opened again, the full lookup tells why.
        if let Some(checked) = self.checked.get(name).filter(|checked| checked.holds(boundary, links, path))
            && budget::descriptors::admit_outbound().is_ok()
            && let Ok(file) = File::open(path)
            && let Ok(metadata) = file.metadata()
            && stamp(&metadata) == checked.stamp
        {
            return Ok(Found::File(Arc::new(StaticFile::new(Data::Disk(file), &metadata, checked))));
        }
        if !self.allowed.may_name(boundary) {
            return Err(Refusal::PathNotAllowed);
        }
        if name.split(|byte| *byte == b'/').any(|segment| segment == b"..") || !path.starts_with(boundary) {
            return Ok(Found::Missing);
        }
        match self.open(boundary, links, path) {
            Ok(found) => found,
            Err(error) => match error.kind() {
                ErrorKind::NotFound
                | ErrorKind::NotADirectory
                | ErrorKind::InvalidFilename
                | ErrorKind::InvalidInput => Ok(Found::Missing),
                ErrorKind::PermissionDenied => Err(Refusal::Status(StatusCode::FORBIDDEN)),
                _ => Err(Refusal::Status(StatusCode::INTERNAL_SERVER_ERROR)),
            },
        }
    }

    /// Whether there is such a thing at `name`. Links are followed wherever they lead, since the answer may be a guard.
    pub(crate) fn exists(&self, boundary: &Path, name: &[u8], wanted: FileKind) -> Result<bool, Refusal> {
        if !self.allowed.may_name(boundary) {
            return Err(Refusal::PathNotAllowed);
        }
        if has_dot_segment(name) {
            return Err(Refusal::BadRequest("the name of a file has a '.' or '..' segment"));
        }
        Ok(fs::metadata(OsStr::from_bytes(name)).is_ok_and(|found| match wanted {
            FileKind::File => found.is_file(),
            FileKind::Directory => found.is_dir(),
            FileKind::Either => found.is_file() || found.is_dir(),
        }))
    }

    fn open(&self, boundary: &Path, links: Links, path: &Path) -> io::Result<Result<Found, Refusal>> {
        let kind = fs::metadata(path)?.file_type();
        let Some(root) = self.allowed.resolve(boundary)? else { return Ok(Err(Refusal::PathNotAllowed)) };
        let real = path.canonicalize()?;
        let followed = (!real.starts_with(&root)).then_some(links);
        if followed.is_some_and(|links| !self.allowed.may_link(links, &root, &real))
            || !(kind.is_dir() || kind.is_file())
        {
            return Ok(Ok(Found::Missing));
        }
        if kind.is_dir() {
            return Ok(Ok(Found::Directory));
        }
        let file = File::open(&real)?;
        let metadata = file.metadata()?;
        // A link may have been put into the path since it was resolved.
        if real.canonicalize()? != real || fs::symlink_metadata(&real)?.ino() != metadata.ino() {
            return Ok(Ok(Found::Missing));
        }
        let reservation = match metadata.len() {
            length @ ..=SMALL_READ_BYTES => Some(self.memory.reserve(length as usize)),
            length @ ..=CACHED_BYTES_MAX => self.memory.try_reserve(length as usize),
            _ => None,
        };
        let data = match reservation {
            Some(reservation) => Data::Memory(guarded(read(&file, 0..metadata.len())?, reservation)),
            None if budget::descriptors::admit_outbound().is_err() => return Ok(Err(Refusal::Overloaded)),
            None => Data::Disk(file),
        };
        let checked = Arc::new(Checked { stamp: stamp(&metadata), boundary: boundary.to_owned(), followed });
        let file = Arc::new(StaticFile::new(data, &metadata, checked));
        if metadata.ctime() + SETTLING_SECONDS < unix_seconds().cast_signed() {
            let name = path.as_os_str().as_bytes().to_vec();
            if file.in_memory().is_some() {
                self.cache.insert(name, file.clone());
            } else if file.length > CACHED_BYTES_MAX {
                self.checked.insert(name, file.checked.clone());
            }
        }
        Ok(Ok(Found::File(file)))
    }
}

impl Checked {
    /// Whether the check was made by the same rules, and `path` still leads to the same, unchanged file.
    fn holds(&self, boundary: &Path, links: Links, path: &Path) -> bool {
        self.boundary.as_os_str() == boundary.as_os_str()
            && self.followed.is_none_or(|followed| followed == links)
            && fs::metadata(path).is_ok_and(|now| stamp(&now) == self.stamp)
    }
}

impl StaticFile {
    fn new(data: Data, metadata: &Metadata, checked: Arc<Checked>) -> StaticFile {
        let seconds = metadata.mtime().clamp(0, SECONDS_MAX).unsigned_abs();
        let modified = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let value = |text: String| HeaderValue::try_from(text).expect("made of printable text");
        StaticFile {
            data,
            length: metadata.len(),
            modified,
            last_modified: value(httpdate::fmt_http_date(modified)),
            etag: value(format!("\"{seconds:x}-{:x}\"", metadata.len())),
            checked,
        }
    }

    pub(super) fn in_memory(&self) -> Option<&Bytes> {
        match &self.data {
            Data::Memory(bytes) => Some(bytes),
            Data::Disk(_) => None,
        }
    }

    /// `range` must be within its length.
    pub(crate) fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        match &self.data {
            Data::Memory(bytes) => Ok(bytes.slice(range.start as usize..range.end as usize)),
            Data::Disk(file) => read(file, range),
        }
    }
}

fn read(file: &File, range: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes.into())
}

fn stamp(file: &Metadata) -> Stamp {
    (file.dev(), file.ino(), file.len(), [file.mtime(), file.mtime_nsec(), file.ctime(), file.ctime_nsec()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_of_a_large_file_does_not_cover_a_link_that_takes_its_place() {
        let (root, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let (path, secret) = (root.path().join("large"), outside.path().join("secret"));
        for file in [&path, &secret] {
            File::create(file).unwrap().set_len(CACHED_BYTES_MAX + 1).unwrap();
        }
        let store = FileStore::new(Arc::new(AllowedPaths::new(&[root.path().into()])));
        let name = path.as_os_str().as_bytes();
        let find = || store.find(root.path(), Links::Nowhere, name);
        let Ok(Found::File(first)) = find() else { panic!("the file is not found") };
        // It is too new to have been remembered.
        store.checked.insert(name.to_vec(), first.checked.clone());
        assert!(matches!(find(), Ok(Found::File(again)) if Arc::ptr_eq(&again.checked, &first.checked)));
        fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&secret, &path).unwrap();
        assert!(matches!(find(), Ok(Found::Missing)));
    }

    #[test]
    fn files_that_responses_hold_are_streamed_beyond_the_budget() {
        let root = tempfile::tempdir().unwrap();
        let mut store = FileStore::new(Arc::new(AllowedPaths::new(&[root.path().into()])));
        store.memory = Pool::new(250_000);
        let find = |name: &str| {
            let path = root.path().join(name);
            fs::write(&path, [0; 100_000]).unwrap();
            let Ok(Found::File(file)) = store.find(root.path(), Links::Nowhere, path.as_os_str().as_bytes())
            else {
                panic!("{name}")
            };
            file.in_memory().cloned()
        };
        let held = ["a", "b", "c"].map(find);
        assert_eq!(held.each_ref().map(Option::is_some), [true, true, false]);
        drop(held);
        assert!(find("d").is_some());
    }
}
