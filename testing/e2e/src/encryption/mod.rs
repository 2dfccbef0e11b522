//! Encryption at rest, judged by what is in the files of real members and of their backups.

mod backups;
pub(crate) mod front_ends;
pub(crate) mod members;
mod protocols;
mod rolling;
pub(crate) mod search;
mod small_disk;
mod smoke;
mod zookeeper;

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use cluster::tools::Althing;

/// How much is checked.
#[derive(clap::Args)]
pub struct EncryptionOptions {
    /// Also restore backups, and change keys under load with kills, under every protocol, and on a full disk (needs root)
    #[arg(long)]
    all: bool,
}

/// Runs the checks and prints what held.
///
/// # Errors
/// Plaintext is found, data is lost, or a refusal is unclear or changes a file.
pub fn run(althing: &Althing, options: &EncryptionOptions) -> anyhow::Result<()> {
    smoke::run(althing, options.all)?;
    if options.all {
        rolling::run(althing)?;
        protocols::run(althing)?;
        small_disk::run(althing)?;
    }
    Ok(())
}

/// Writes a key file into `directory`, and returns the flag that names it. Each letter stands for one key.
///
/// # Errors
/// The file cannot be written.
pub fn key_flag(directory: &Path, letters: &str) -> anyhow::Result<String> {
    let path = directory.join(format!("{letters}.key"));
    // A member that has just been started may be reading it.
    if !path.exists() {
        let lines = letters.bytes().map(|letter| STANDARD.encode([letter; 32]) + "\n");
        std::fs::write(&path, lines.collect::<String>())?;
    }
    Ok(format!("--encryption-key-file={}", path.display()))
}
