//! `--encryption-key-file`, in `serve` and in every command that reads or writes stored data.

use std::path::{Path, PathBuf};

use encryption::{Keyring, KeyringError};
use report::input;

use crate::failure::Failure;

/// The flag's name.
pub const ENCRYPTION_KEY_FILE: &str = "encryption-key-file";

const FILE_BYTES_MAX: u64 = 64 << 10;
const HOW_TO_CREATE: &str =
    "name the file with this data's key; to create a new key: openssl rand -base64 32 > althing.key";

/// The flag, for commands other than `serve`.
#[derive(Clone, Debug, clap::Args)]
pub struct KeyFileArg {
    /// File with keys for encryption at rest: the first encrypts what is written, and any of them decrypts
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl KeyFileArg {
    /// The keys, if the flag is given.
    ///
    /// # Errors
    /// As for [`read`].
    pub fn keys(&self) -> Result<Option<Keyring>, Failure> {
        self.encryption_key_file
            .as_deref()
            .map(|path| read(path, &format!("--{ENCRYPTION_KEY_FILE}")))
            .transpose()
    }

    /// The flag as it was given, behind a space, for a command that is suggested. Empty if it was not given.
    pub fn repeated(&self) -> String {
        let flag = |path: &PathBuf| {
            format!(" --{ENCRYPTION_KEY_FILE} {}", report::escape::shell_word(path.display()))
        };
        self.encryption_key_file.as_ref().map(flag).unwrap_or_default()
    }
}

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
