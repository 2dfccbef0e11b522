//! Reading files that may be encrypted.

use std::io;
use std::path::Path;

use encryption::{FileReader, KeyError, Keyring};
use report::failure::Failure;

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
