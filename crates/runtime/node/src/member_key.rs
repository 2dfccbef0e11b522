//! `member/key`: a member's secret signing key under BFT.
//!
//! It is generated once, at the first start: the other members learn the public key at bootstrap and accept no other. Its bytes
//! are specified in `docs/internals/state-format.md`.

use std::fs;
use std::io;
use std::path::Path;

use crate::config::{Config, Storage};
use crate::errors::StartError;
use crate::identify::holds_log;
use crate::member_file::replace;

const NAME: &str = "key";
const MAGIC: [u8; 8] = *b"ALTHKEY1";

/// Reads this member's secret key, or generates one at the first start.
///
/// # Errors
/// [`StartError::Key`] if there was one that is gone or damaged, or none can be written.
pub(crate) fn secret(config: &Config) -> Result<[u8; 32], StartError> {
    let Storage::Directory(directory) = &config.storage else { return Ok(rand::random()) };
    let directory = directory.join("member");
    let is_new = !holds_log(&directory.join("log"));
    let path = directory.join(NAME);
    let refused = |reason: String| StartError::Key { path: path.display().to_string(), reason };
    match fs::read(&path) {
        Ok(bytes) => unseal(&bytes).ok_or_else(|| refused("it is damaged".to_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound && is_new => {
            let secret = rand::random();
            write(&directory, &path, &secret).map_err(|error| refused(error.to_string()))?;
            Ok(secret)
        }
        Err(error) => Err(refused(error.to_string())),
    }
}

fn write(directory: &Path, path: &Path, secret: &[u8; 32]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    replace(directory, path, &seal(secret))
}

fn seal(secret: &[u8; 32]) -> Vec<u8> {
    let mut bytes = [&MAGIC[..], secret].concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn unseal(bytes: &[u8]) -> Option<[u8; 32]> {
    let secret: [u8; 32] = bytes.get(MAGIC.len()..MAGIC.len() + 32)?.try_into().ok()?;
    (seal(&secret) == bytes).then_some(secret)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::Cluster;

    #[test]
    fn a_secret_is_made_once_and_is_nobody_elses_to_read() {
        let directory = tempfile::tempdir().unwrap();
        let cluster = Cluster::parse("a=http://h:1", "t").unwrap();
        let config = Config::new("a", cluster, Storage::Directory(directory.path().to_owned()));
        let first = secret(&config).unwrap();
        assert_eq!(secret(&config).unwrap(), first, "although the start before was cut short");
        let path = directory.path().join("member/key");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        fs::remove_file(&path).unwrap();
        fs::create_dir(directory.path().join("member/log")).unwrap();
        fs::write(directory.path().join("member/log/log-0000000000000001"), "").unwrap();
        let refused = secret(&config).unwrap_err().to_string();
        assert!(refused.contains("member/key"), "{refused}");
    }

    #[test]
    fn no_flipped_bit_is_taken_for_a_secret() {
        let good = seal(&[7; 32]);
        assert_eq!(unseal(&good), Some([7; 32]));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(unseal(&bad), None, "bit {bit}");
        }
    }
}
