//! Certificates, keys and revocation lists, read from files as tools and editors save them.

use std::fs;
use std::path::Path;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, PrivatePkcs8KeyDer};

use crate::TlsError;
use crate::revocation::Revocations;

/// The tag of a sequence: the first byte of every certificate, key and list in DER.
const DER_SEQUENCE: u8 = 0x30;

/// Returns the certificates of a PEM file: at least one.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    certificates_in(path, &read(path)?)
}

/// The same for the contents of a file. `path` names them in errors.
pub(crate) fn certificates_in(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Vec<_> = sections(path, &clean_pem(bytes))?;
    if all.is_empty() { Err(missing(path, bytes, "certificate")) } else { Ok(all) }
}

/// Returns the first private key of a PEM file. As in Go, its content tells PKCS #1, PKCS #8 and SEC 1 apart, whatever its label says.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let bytes = read(path)?;
    let text = clean_pem(&bytes);
    if text.contains("-----BEGIN ENCRYPTED PRIVATE KEY-----") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(unusable(path, "the key is encrypted: remove its passphrase with `openssl pkey`"));
    }
    let relabel = |line| match str::split_once(line, ' ') {
        Some((edge @ ("-----BEGIN" | "-----END"), label)) if label.ends_with("PRIVATE KEY-----") => {
            format!("{edge} PRIVATE KEY-----\n")
        }
        _ => format!("{line}\n"),
    };
    let keys: Vec<PrivatePkcs8KeyDer<'_>> = sections(path, &text.lines().map(relabel).collect::<String>())?;
    let key = keys.first().ok_or_else(|| missing(path, &bytes, "private key"))?;
    PrivateKeyDer::try_from(key.secret_pkcs8_der().to_vec())
        .map_err(|_| unusable(path, "the key is not in PKCS #1, PKCS #8 or SEC 1 format"))
}

/// Returns the revocation lists of a file in PEM or DER.
pub(crate) fn revocations(path: &Path) -> Result<Revocations, TlsError> {
    let bytes = read(path)?;
    let from_pem = || {
        let lists: Vec<CertificateRevocationListDer<'_>> = sections(path, &clean_pem(&bytes))?;
        let der: Vec<u8> = lists.iter().flat_map(|list| list.iter().copied()).collect();
        Revocations::parse(&der).ok_or_else(|| unusable(path, "it is not a revocation list in PEM or DER"))
    };
    Revocations::parse(&bytes).map_or_else(from_pem, Ok)
}

/// Returns PEM without what editors and `cat` add: UTF-16, byte order marks, indentation, and a missing line end between two files.
pub fn clean_pem(bytes: &[u8]) -> String {
    // Text around the blocks may be in any encoding. UTF-32 gives no text, so the caller reports that the file has no PEM.
    let text = text_encoding::decode_lossy(bytes).unwrap_or_default();
    let text = text.replace('\u{feff}', "").replace("----------BEGIN ", "-----\n-----BEGIN ");
    text.split(['\r', '\n'])
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .flat_map(|line| [line, "\n"])
        .collect()
}

/// The parser's own message is left out, because it may quote a private key.
fn sections<T: PemObject>(path: &Path, text: &str) -> Result<Vec<T>, TlsError> {
    let all: Result<_, _> = T::pem_slice_iter(text.as_bytes()).collect();
    all.map_err(|_| unusable(path, "a PEM block in it is cut off or damaged"))
}

fn missing(path: &Path, bytes: &[u8], what: &'static str) -> TlsError {
    if bytes.first() == Some(&DER_SEQUENCE) && str::from_utf8(bytes).is_err() {
        return unusable(path, "it is binary (DER or PKCS #12): convert it to PEM with openssl");
    }
    TlsError::Missing { path: path.to_owned(), what }
}

fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    os::watched(path, fs::read).map_err(|source| TlsError::Read { path: path.to_owned(), source })
}

pub(crate) fn unusable(path: &Path, reason: impl ToString) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), reason: reason.to_string() }
}
