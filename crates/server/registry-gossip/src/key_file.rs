//! `--gossip-key-file`.

use std::net::IpAddr;
use std::path::Path;

use gossip::Keyring;
use report::input;

use report::failure::Failure;

/// The flag, in `althing serve` and `althing agent`.
pub const KEY_FLAG: &str = "gossip-key-file";

const FILE_BYTES_MAX: u64 = 64 << 10;
const HOW_TO_CREATE: &str =
    "openssl rand -base64 32 > gossip.key, and give every machine --gossip-key-file gossip.key";

/// The keys for a gossip socket that is bound to `ip`. Only loopback may go without a file.
///
/// # Errors
/// The file is needed and not named, or cannot be read.
pub fn keyring(file: Option<&Path>, ip: IpAddr) -> Result<Keyring, Failure> {
    let Some(path) = file else {
        if ip.is_loopback() {
            return Ok(Keyring::public());
        }
        let what = format!("gossip on {ip} needs --{KEY_FLAG}; only loopback works without a key");
        return Err(Failure::new(what).next(HOW_TO_CREATE));
    };
    let wrong = |why: String| {
        Failure::new(format_args!("--{KEY_FLAG} {}: {why}", path.display())).next(HOW_TO_CREATE)
    };
    let text = input::read_text_file(path, FILE_BYTES_MAX).map_err(|error| wrong(error.to_string()))?;
    text.parse().map_err(|error: gossip::KeyringError| wrong(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_works_without_a_key() {
        assert!(keyring(None, [127, 0, 0, 1].into()).is_ok());
        assert!(keyring(None, [0, 0, 0, 0].into()).unwrap_err().what().contains("needs --gossip-key-file"));
    }
}
