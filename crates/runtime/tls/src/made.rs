//! A certificate that the server makes for itself (`--auto-tls`): encryption for those who do not care who answers.

use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, KeyPair};

use crate::{Options, TlsError};

/// A new key on P-256, the one curve that all clients accept by default. Envoy refuses P-384.
///
/// # Errors
/// The system has no randomness.
pub fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

/// Makes a certificate for `hosts` in `directory`, unless there is one, and returns options that show it.
///
/// # Errors
/// [`TlsError::Make`] if it cannot be made or written.
pub fn make_self_signed(
    directory: &Path,
    hosts: &[String],
    valid_for: Duration,
) -> Result<Options, TlsError> {
    let (cert, key) = (directory.join("cert.pem"), directory.join("key.pem"));
    if !(cert.exists() && key.exists()) {
        let failed = |reason: String| TlsError::Make { path: directory.to_owned(), reason };
        let (certificate, private) = make(hosts, valid_for).map_err(|error| failed(error.to_string()))?;
        fs::create_dir_all(directory).map_err(|error| failed(error.to_string()))?;
        // The certificate last: without it both are made anew.
        write(&key, &private)
            .and_then(|()| write(&cert, &certificate))
            .map_err(|error| failed(error.to_string()))?;
    }
    Ok(Options { cert_file: Some(cert), key_file: Some(key), ..Options::default() })
}

fn make(hosts: &[String], valid_for: Duration) -> Result<(String, String), rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::OrganizationName, "Althing");
    // Clocks differ.
    params.not_before = (SystemTime::now() - Duration::from_secs(3600)).into();
    params.not_after = (SystemTime::now() + valid_for).into();
    let key = generate_key()?;
    Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
}

/// Readable by its owner only, and whole or not there.
fn write(path: &PathBuf, text: &str) -> std::io::Result<()> {
    let draft = path.with_extension("new");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&draft)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(draft, path)
}
