//! `--cipher-suites`: Go's names, and Go's rule that the list governs TLS 1.2 only.

use rustls::SupportedCipherSuite;
use rustls::crypto::{CryptoProvider, aws_lc_rs};

use crate::{Options, TlsError, Version};

/// Go implements these and rustls does not: they lack forward secrecy or authenticated encryption.
const OBSOLETE: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];

/// Returns the cryptography with every suite of TLS 1.3, and those of TLS 1.2 that `options` list.
pub(crate) fn provider(options: &Options) -> Result<CryptoProvider, TlsError> {
    let mut provider = aws_lc_rs::default_provider();
    if options.cipher_suites.is_empty() {
        return Ok(provider);
    }
    let known: Vec<String> = provider.cipher_suites.iter().map(name).collect();
    let (obsolete, wanted): (Vec<_>, Vec<_>) = options
        .cipher_suites
        .iter()
        .map(|name| full_name(name))
        .partition(|name| OBSOLETE.contains(&&**name));
    if let Some(unknown) = wanted.iter().find(|wanted| !known.contains(wanted)) {
        return Err(TlsError::CipherSuite { name: unknown.clone(), known: known.join(", ") });
    }
    if !obsolete.is_empty() {
        tracing::warn!(suites = obsolete.join(","), "these cipher suites are obsolete and are not offered");
    }
    provider.cipher_suites.retain(|suite| suite.tls13().is_some() || wanted.contains(&name(suite)));
    if provider.cipher_suites.iter().all(|suite| suite.tls13().is_some()) {
        if options.max_version == Some(Version::Tls12) {
            return Err(TlsError::NoCipherSuite);
        }
        tracing::warn!("no listed cipher suite is offered for TLS 1.2, so only TLS 1.3 is spoken");
    }
    Ok(provider)
}

/// The IANA name, which rustls starts with `TLS13_` for the suites of TLS 1.3.
fn name(suite: &SupportedCipherSuite) -> String {
    format!("{:?}", suite.suite()).replace("TLS13_", "TLS_")
}

/// Go also knows the ChaCha20 suites of TLS 1.2 without their hash.
fn full_name(name: &str) -> String {
    if name.ends_with("_WITH_CHACHA20_POLY1305") { format!("{name}_SHA256") } else { name.to_owned() }
}
