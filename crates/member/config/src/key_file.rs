//! The file that `--encryption-key-file` names.

use std::path::Path;

use encryption::{Keyring, KeyringError};
use report::failure::Failure;
use report::input;

/// The flag's name.
pub const ENCRYPTION_KEY_FILE: &str = "encryption-key-file";

const FILE_BYTES_MAX: u64 = 64 << 10;
const HOW_TO_CREATE: &str =
    "name the file with this data's key; to create a new key: openssl rand -base64 32 > althing.key";

/// Reads a key file. `cited` says where it was named.
///
/// # Errors
/// It cannot be read, or has something else than keys. No message quotes it.
pub fn read(path: &Path, cited: &str) -> Result<Keyring, Failure> {
    let wrong =
        |why: String| Failure::new(format_args!("{cited} {}: {why}", path.display())).next(HOW_TO_CREATE);
    let text = input::read_text_file(path, FILE_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
    text.parse().map_err(|error: KeyringError| wrong(error.to_string()))
}
