//! `--encryption-key-file`, in `serve` and in every command that reads or writes stored data.

use std::path::PathBuf;

use config::key_file::{ENCRYPTION_KEY_FILE, read};
use encryption::Keyring;

use crate::failure::Failure;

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
